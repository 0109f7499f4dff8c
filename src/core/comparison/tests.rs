//! A backtest leaves out the rows that it cannot judge.

use embergrid_api::{admin, report::comparison::Comparison};
use embergrid_base::row::Scalar;
use embergrid_types::{Result, Timestamp};

use super::{Backtest, Sample, Summary};
use crate::partition::tests::context::{
    Payments, ROLLING,
    amendments::LISTED,
    decisions::{MODEL, binding},
    payments,
};

impl Payments {
    /// Tests the present rules against what these rows were served. A model gives the stored scores.
    fn backtest(&self, rows: &[&str]) -> Result<Comparison> {
        let request = admin::Backtest { binding: "fraud".into(), ..Default::default() };
        let backtest = Backtest::compile(self.catalog(), &request, Timestamp(0))?;
        let pairing = &backtest.pairing;
        let mut summary = Summary::default();
        for row in rows {
            if let Some(case) = backtest.select(self.record(row).unwrap(), &mut summary)? {
                summary.add(
                    pairing,
                    &case,
                    &[pairing.served(&case), pairing.evaluate(&pairing.candidate, &case, &[])],
                );
            }
        }
        backtest.report(&summary, Sample::new(1))
    }
}

#[test]
fn a_row_is_left_out_if_a_rule_needs_a_lookup_that_is_newer() {
    for when in ["amount > 5 and listed", "amount > 5 and points > 0"] {
        let mut map = Payments::deciding(&[], "", &["amount > 100"]);
        map.pay("a1", &[]);
        map.pay("a2", &[("amount", Scalar::I64(6))]);
        map.apply(payments(&[
            "computed = [{ name = 'points', expr = 'case when listed then 1 else 0 end' }]\n",
            LISTED,
        ]));
        map.update("a2", "SET loss = 1");
        map.apply(binding("fraud", "", &[when]));
        let report = map.backtest(&["a1", "a2"]).unwrap();
        assert_eq!((report.compared, report.skipped, report.changed), (1, 1, 0), "{when}");
        assert!(report.warnings.concat().contains("` is missing in them"), "{report:?}");
        assert_eq!(map.backtest(&["a2"]).unwrap_err().message, "the backtest has no rows");
    }
}

#[test]
fn a_row_is_left_out_if_an_input_of_the_model_is_newer() {
    let mut map = Payments::deciding(&[], MODEL, &["risk > 0.9"]);
    map.begin("a1");
    map.score(1, Ok(0.5));
    assert_eq!(map.backtest(&["a1"]).unwrap().compared, 1);
    map.apply(payments(&[ROLLING]));
    map.apply(binding(
        "fraud",
        &format!("{MODEL}\nfeatures = {{ amount = 'coalesce(n, 0)' }}"),
        &["risk > 0.9"],
    ));
    assert!(map.backtest(&["a1"]).unwrap_err().to_string().contains("`n` is missing"));
}

#[test]
fn a_computed_column_that_fails_is_evidence_and_an_erased_row_is_not() {
    let mut map =
        Payments::deciding(&["computed = [{ name = 'share', expr = '10 / amount' }]"], "", &["amount > 100"]);
    map.pay("a1", &[("amount", Scalar::I64(0))]);
    map.apply(binding("fraud", "", &["share > 1"]));
    assert_eq!(map.backtest(&["a1"]).unwrap().changed, 1);
    map.run_job("SET amount = NULL", embergrid_catalog::UpdateMode::Plain);
    assert!(map.backtest(&["a1"]).unwrap_err().to_string().contains("their inputs have changed"));
}

#[test]
fn a_row_is_left_out_if_its_score_came_after_its_decision() {
    let mut map = Payments::deciding(&[], MODEL, &["risk > 0.9"]);
    map.begin("a1");
    map.wait_until(60);
    map.score(2, Ok(0.5));
    assert!(map.backtest(&["a1"]).unwrap_err().to_string().contains("came after their decision"));
}

#[test]
fn a_column_that_is_computed_from_scores_is_evaluated_for_the_candidate() {
    let mut map = Payments::deciding(&[], MODEL, &["risk > 0.9"]);
    map.begin("a1");
    map.score(1, Ok(0.5));

    // No backfill has run, so the stored row lacks the column.
    map.apply(payments(&["computed = [{ name = 'percent', expr = '100 * risk' }]\n"]));
    map.apply(binding("fraud", MODEL, &["percent > 40 and amount > 0"]));
    assert_eq!(map.backtest(&["a1"]).unwrap().changed, 1);

    map.apply(binding("fraud", MODEL, &["percent > 60"]));
    assert_eq!(map.backtest(&["a1"]).unwrap().changed, 0);
}
