//! Rule 118: windows over the scores and decisions of earlier events.

use std::future::ready;

use embergrid_api::resource::ResourceFile;
use embergrid_base::row::tuple;
use embergrid_catalog::{ChangeSet, JobStage, JobTask, NewJob};
use embergrid_definitions::{expr::StepBudget, rolling::Horizons};

use super::{
    sources::{batch, open},
    *,
};
use crate::{
    binding::admit,
    job::{Retrieval, RetrievalPage, RetrievalRequest, RetrievedBatch, tests::finish},
    store::TableReader,
};

const DECLINES: &str =
    r#"{ name = 'declines', agg = 'count', where = "decision = 'decline'", over = '10s' },"#;
const RISKS: &str = "{ name = 'risks', agg = 'sum', of = 'risk', over = '10s' },";

/// The map with these features. Its binding declines a high risk.
fn file(features: &[&str]) -> String {
    let features = features.concat();
    format!(
        "[map.payments]
        key = {{ name = 'id', type = 'i64' }}
        columns = [
            {{ name = 'card', type = 'str' }},
            {{ name = 'time', type = 'timestamp' }},
            {{ name = 'amount', type = 'f64' }},
        ]
        scores = [{{ name = 'risk', type = 'f32' }}, {{ name = 'decision', type = 'str' }}]
        [map.payments.rolling]
        entity = 'card'
        time = 'time'
        lateness = '2s'
        features = [{features}]

        [binding.risk]
        map = 'payments'
        model = 'fraud@champion'
        deadline_ms = 5
        outputs = {{ risk = 'p[0]' }}
        [binding.risk.decision]
        column = 'decision'
        rules = [{{ name = 'high', when = 'risk > 0.5', then = 'decline' }}]
        otherwise = 'approve'
        fallback = 'review'
        "
    )
}

fn applying(text: &str) -> Command {
    let source = ResourceFile { place: "payments.toml".into(), text: text.into() };
    Command::Apply(ChangeSet::parse(&[source], None).unwrap())
}

impl Payments {
    fn defined_by(text: &str) -> Self {
        let mut map = Payments { bench: Bench::new() };
        map.apply(applying(text));
        map
    }

    /// A payment whose `nonce`-th score request is answered at once. Returns its reply.
    fn pay_with_risk(&mut self, row: &str, nonce: u64, risk: f32) -> String {
        self.pay(row, 0);
        self.score(nonce, Ok(risk)).remove(0)
    }

    fn decision(&self, row: &str) -> Option<String> {
        let record = self.record(row);
        let row = RowRef::new(self.schema(), record.value()).unwrap();
        row.value(self.schema().require("decision").unwrap()).as_str().map(str::to_owned)
    }
}

/// Three events of a card: the first waits for its score, and the others for the first.
fn burst() -> Payments {
    let mut map = Payments::defined_by(&file(&[DECLINES, RISKS]));
    assert_eq!(map.pay("a1", 0), ["score 1: a1 declines=0 risks=0"]);
    assert_eq!(map.pay("a2", 0), NOTHING);
    assert_eq!(map.pay("a3", 0), NOTHING);
    map
}

#[test]
fn an_event_is_scored_once_the_earlier_ones_of_its_entity_alone_are_decided() {
    let mut map = burst();
    assert_eq!(map.pay("b1", 0), ["score 2: b1 declines=0 risks=0"]);
    assert_eq!(map.score(1, Ok(0.75)), ["a1 declines=0 risks=0 by 1", "score 3: a2 declines=1 risks=0.75"]);
    assert_eq!(map.score(3, Ok(0.25)), ["a2 declines=1 risks=0.75 by 1", "score 4: a3 declines=1 risks=1"]);
    map.score(2, Ok(0.0));
    map.score(4, Ok(1.0));
    assert_eq!(map.bench.core.under_way(), 0);

    // A repeat and a dry run add nothing.
    assert_eq!(map.pay("a3", 0), ["a3 declines=1 risks=1 by 1"]);
    let dry_run = with_mode(PutMode::DryRun, map.payment("a4", 0, 1.0));
    assert_eq!(map.request(dry_run), ["score 5: a4 declines=2 risks=2"]);
    map.score(5, Ok(1.0));
    assert_eq!(map.pay("a5", 0), ["score 6: a5 declines=2 risks=2"]);
}

#[test]
fn a_rule_reads_the_window_over_its_own_decisions_before_they_are_committed() {
    let mut map = Payments { bench: Bench::of(2, Limits::default()) };
    map.apply(applying(&file(&[DECLINES]).replace("risk > 0.5", "risk > 0.5 or declines >= 2")));
    for (row, nonce, risk) in [("a1", 1, 0.75), ("a2", 2, 0.25), ("a3", 3, 0.75), ("a4", 4, 0.25)] {
        map.pay(row, 0);
        assert_eq!(map.score(nonce, Ok(risk)), NOTHING);
    }

    map.acknowledge();
    let decisions = ["a1", "a2", "a3", "a4"].map(|row| map.decision(row).unwrap());
    assert_eq!(decisions, ["decline", "approve", "decline", "decline"]);
}

#[test]
fn the_records_of_a_batch_count_each_others_decisions() {
    let mut map = open(Payments::defined_by(&file(&[DECLINES])));
    let payments = ["a1", "b1", "a2"].map(|row| map.payment(row, 0, 1.0));
    assert_eq!(map.input(batch(0, 3, payments.into())), ["score 1: a1 declines=0", "score 2: b1 declines=0"]);
    assert_eq!(map.score(1, Ok(0.75)), ["score 3: a2 declines=1"]);
    assert_eq!(map.score(3, Ok(0.75)), NOTHING);
    assert_eq!(map.score(2, Ok(0.75)), ["applied"]);
    assert_eq!(map.pay("a3", 0), ["score 4: a3 declines=2"]);
}

#[test]
fn a_late_score_counts_as_null_and_the_next_event_has_its_whole_deadline() {
    let mut map = burst();
    map.pass_until(9);
    assert_eq!(map.decision("a1").as_deref(), Some("review"));

    // The second request is that of `a2`, and the third is the late one of `a1`.
    map.score(3, Ok(1.0));
    assert_eq!(map.row("a1"), "a1 declines=0 risks=0 by 1");
    assert_eq!(map.score(2, Ok(0.75)), ["a2 declines=0 risks=0 by 1", "score 4: a3 declines=1 risks=0.75"]);
    map.score(4, Ok(0.25));

    assert_eq!(map.verify(JobStage::VerifyRows), ["declines 0/3", "risks 0/3"]);
    map.rebuild(&[], false);
    assert_eq!(map.pay("a4", 0), ["score 5: a4 declines=1 risks=1"]);
}

#[test]
fn history_has_no_values_and_adds_none() {
    let mut map = Payments::defined_by(&file(&[COUNT, DECLINES, RISKS]));
    map.correct("a1", 0, 1.0);
    assert_eq!(map.score(1, Ok(0.75)), ["a1 n=0 declines=null risks=null by 1"]);
    assert_eq!(map.decision("a1"), None);
    assert_eq!(map.pay_with_risk("a2", 2, 1.0), "a2 n=1 declines=0 risks=0 by 1");

    map.rebuild(&[], false);
    assert_eq!(map.pay("a3", 0), ["score 3: a3 n=2 declines=1 risks=1"]);
}

#[test]
fn added_features_get_the_values_that_would_have_been_served() {
    let mut map = Payments::defined_by(&file(&[COUNT]));
    map.correct("a1", 0, 1.0);
    map.score(1, Ok(1.0));
    map.pay_with_risk("a2", 2, 0.75);
    map.pay("a3", 0);
    map.pass_until(5);
    map.score(4, Ok(1.0));
    map.pay_with_risk("a4", 5, 0.25);

    map.apply(applying(&file(&[COUNT, DECLINES, RISKS])));
    map.backfill();
    assert_eq!(
        ["a1", "a2", "a3", "a4"].map(|row| map.row(row)),
        [
            "a1 n=0 declines=null risks=null by 1",
            "a2 n=1 declines=0 risks=0 by 1",
            "a3 n=2 declines=1 risks=null by 1",
            "a4 n=3 declines=1 risks=0.75 by 1",
        ]
    );
    assert_eq!(map.pay("a5", 0), ["score 6: a5 n=4 declines=1 risks=1"]);
}

#[test]
fn a_feature_over_scores_that_a_job_has_computed_must_be_forced() {
    let mut catalog = Payments::defined_by(&file(&[COUNT])).bench.catalog.clone();
    let task = JobTask::Score { binding: "risk".into(), includes_decided: false };
    catalog.apply(&Command::StartJob(NewJob::new("payments", task, Timestamp(WALL)))).unwrap();

    // No job replaces decisions.
    admit(&catalog, &applying(&file(&[COUNT, DECLINES]))).unwrap();

    let with_risks = file(&[COUNT, RISKS]);
    let error = admit(&catalog, &applying(&with_risks)).unwrap_err().to_string();
    assert!(error.contains("`risks` reads `risk`, which job 1 has computed"), "{error}");

    let Command::Apply(mut set) = applying(&with_risks) else { panic!("a file is applied as a set") };
    set.force = true;
    catalog.apply(&Command::Apply(set)).unwrap();
    admit(&catalog, &applying(&file(&[COUNT, RISKS, DECLINES]))).unwrap();
}

#[test]
fn a_retrieval_counts_what_was_served_and_knows_nothing_of_the_scores_of_history() {
    let mut map = Payments::defined_by(&file(&[COUNT, DECLINES, RISKS]));
    map.correct("a1", -30_000, 1.0);
    map.score(1, Ok(1.0));
    map.pay("a2", -15_000);
    map.score(2, Ok(0.75));
    map.pay("a3", -3_000);
    map.score(3, Ok(0.75));
    map.pay("a4", -2_000);
    map.pass_until(5);
    map.score(5, Ok(1.0));

    let view = map.view().maps[&PAYMENTS].clone();
    let request = RetrievalRequest {
        entity: None,
        features: ["n", "declines", "risks"].map(str::to_owned).into(),
        is_history: true,
        entities: vec!["a".to_owned(); 2],
        times_ms: vec![WALL - 29_000, WALL],
    };
    let mut retrieval =
        Retrieval::new(&view, request, Timestamp(WALL), usize::MAX, Box::new(Vec::new())).unwrap();
    let scan = finish(retrieval.add_reads()).unwrap().compile(&view).unwrap();
    let mut page = RetrievalPage::default();
    for row in map.bench.core.reader().read_table(PAYMENTS, TableReader::rows, || 0).unwrap() {
        scan.add(&view, &mut page, &row, &StepBudget::for_row()).unwrap();
    }
    finish(retrieval.add_page(page)).unwrap();

    let mut values = Vec::new();
    let take = |batch: RetrievedBatch| {
        values.extend(tuple::values(&batch.values).unwrap().into_iter().map(|value| value.as_f64()));
        ready(Ok(()))
    };
    finish(retrieval.fold(&Horizons::default(), take)).unwrap();
    assert_eq!(values, [Some(1.0), None, None, Some(2.0), Some(1.0), Some(0.75)]);
}

#[test]
fn only_the_scores_that_windows_count_are_fixed_even_after_their_binding_is_replaced() {
    let without_rules = file(&[RISKS]).replace("risk > 0.5", "amount > 5");
    let mut map = Payments::defined_by(&without_rules);
    map.pay_with_risk("a1", 1, 0.25);
    map.pay("a2", 0);
    map.pass_until(5);
    map.score(3, Ok(1.0));

    let fixed = |map: &Payments| {
        let view = map.view().maps[&PAYMENTS].clone();
        ["a1", "a2"].map(|row| view.has_fixed_scores(&view.bindings[0], &map.record(row)))
    };
    assert_eq!(fixed(&map), [true, false]);

    map.apply(Command::delete("binding", "risk"));
    map.rebuild(&[], false);
    assert_eq!(map.pay("a3", 0), ["a3 risks=0.25"]);
    map.apply(applying(&without_rules));
    assert_eq!(fixed(&map), [true, false]);
}

#[test]
fn waiting_events_count_once_through_a_rebuild_and_a_new_model() {
    let mut map = Payments::defined_by(&file(&[COUNT, DECLINES]));
    map.pay_with_risk("a1", 1, 0.75);
    let pass = map.begin_rebuild(&[], false);
    map.pay("a2", 0);
    map.pay("a3", 0);
    map.finish(pass);

    map.bench.deploy(2);
    assert_eq!(map.cut_over(), ["score 3: a2 n=1 declines=1"]);
    assert_eq!(map.score(3, Ok(0.75)), ["a2 n=1 declines=1 by 2", "score 4: a3 n=2 declines=2"]);
}

#[test]
fn waiting_events_begin_the_next_window_state_of_a_forgotten_entity() {
    let mut map = burst();
    map.score(1, Ok(0.75));
    map.forget(&["a1"], None);
    assert_eq!(map.score(2, Ok(1.0))[1], "score 3: a3 declines=1 risks=1");
}

#[test]
fn an_event_counts_those_that_still_wait_after_the_features_over_scores_are_retired() {
    let mut map = Payments::defined_by(&file(&[COUNT, DECLINES]));
    map.pay("a1", 0);
    map.pay("a2", 0);
    assert_eq!(map.apply(applying(&file(&[COUNT]))), NOTHING);
    assert_eq!(map.pay("a3", 0), NOTHING);
    for nonce in 1..=3 {
        map.score(nonce, Ok(0.0));
    }
    assert_eq!(["a1", "a2", "a3"].map(|row| map.integer(row, "n")), [Some(0), Some(1), Some(2)]);

    // From now on, the events of a card are scored together again.
    map.pay("a4", 0);
    assert_eq!(map.pay("a5", 0), ["score 5: a5 n=4 declines=null"]);
}

#[test]
fn a_feature_that_fails_on_a_score_skips_the_event() {
    let odds = "{ name = 'odds', agg = 'sum', of = '4 / cast(4 * risk as bigint)', over = '10s' },";
    let mut map = Payments::defined_by(&file(&[COUNT, odds]));
    assert_eq!(map.pay_with_risk("a1", 1, 0.0), "a1 n=0 odds=0 by 1");
    map.pay_with_risk("a2", 2, 0.25);
    map.rebuild(&[], false);
    assert_eq!(map.pay("a3", 0), ["score 3: a3 n=2 odds=4"]);
}

#[test]
fn definitions_that_windows_could_not_count_are_rejected() {
    let catalog = Bench::new().catalog;
    let good = file(&[DECLINES, RISKS]).replace("risk > 0.5", "amount > 5");
    admit(&catalog, &applying(&good)).unwrap();

    let section = format!(
        "[[map.payments.context.windows]]\nentity = 'cast(amount as bigint)'\nfeatures = [{}]\n[binding.risk]",
        DECLINES.replace("declines", "others")
    );
    let reasons = "[binding.risk.reasons]\ncolumn = 'why'\nwhen = 'risk > 0.5'\n[binding.risk.decision]";
    let with_reasons = good
        .replace("[binding.risk.decision]", reasons)
        .replace("scores = [", "scores = [{ name = 'why', type = 'str' }, ")
        .replace("decision = 'decline'", "why is not null");
    let with_computed = good
        .replace("scores = [", "computed = [{ name = 'twice', expr = '2 * risk' }]\nscores = [")
        .replace("of = 'risk'", "of = 'twice'");
    for (text, expected) in [
        (
            good.replace(", { name = 'decision', type = 'str' }", ""),
            "a binding writes it: to read it here, declare it",
        ),
        (good.replace("deadline_ms = 5", "mode = 'async'"), "because the binding `risk` is async"),
        (good.replace("[binding.risk]", &section), "which only [rolling] can count"),
        (with_computed, "rolling feature `risks`: a feature cannot read the computed column `twice`"),
        (with_reasons, "stores its reasons there after the write"),
    ] {
        let error = admit(&catalog, &applying(&text)).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}
