//! Drift on the demo's payments, model and rules, in simulated time. Frauds come in attacks and owners go on
//! sprees, so the rows are not independent.

use std::collections::HashMap;

use embergrid_api::report::drift::{DriftReport, MAJOR_FOLD_CHANGE, MAJOR_PSI};
use embergrid_catalog::ShareCounts;
use embergrid_client::Client;
use embergrid_core::{
    binding::Observation,
    drift::{DriftBaseline, Reference, SharePlan, ShareWindows, Windows},
    partition::MapView,
};

use super::{bundle, check::Scorer, nodes::Nodes, serve::reference_week};
use crate::payments::{Inputs, Ledger, Population, Simulator, renewals::with_renewals};

const HOUR_MS: i64 = 3_600_000;
const DAY: usize = 24;
const WEEK: usize = 7 * DAY;

/// A scored payment.
struct Served {
    observations: Vec<Observation>,
    /// The index among the decisions of `cluster/payments.binding.toml`.
    decision: usize,
}

impl Served {
    fn new((inputs, score): (&Inputs<'_>, f32)) -> Self {
        let small = inputs.iter().find(|(name, _)| *name == "small_1h").unwrap().1.as_f32().unwrap();
        let rules = [score > 0.9, score > 0.5 && small >= 3.0, score > 0.5, true];
        let numbers = inputs.iter().map(|(_, input)| input.as_f32().unwrap()).chain([score]);
        Served {
            observations: numbers.map(Observation::Number).collect(),
            decision: 2 * rules.iter().position(|is_true| *is_true).unwrap(),
        }
    }

    fn is_declined(&self) -> bool {
        self.decision < 4
    }
}

/// By the hour: a tenth of the third week's payments, and all of the fourth. The first two weeks fill the
/// cards' windows.
fn two_weeks() -> Vec<Vec<Served>> {
    let mut ledgers = HashMap::<String, Ledger>::new();
    let mut hours = vec![Vec::new(); 4 * WEEK];
    let mut start = None;
    for payment in Simulator::new(1) {
        let hour = ((payment.time - *start.get_or_insert(payment.time)) / HOUR_MS) as usize;
        let Some(inputs) = hours.get_mut(hour) else { break };
        let ledger = ledgers.entry(payment.card.clone()).or_default();
        if hour >= 3 * WEEK || (hour >= 2 * WEEK && payment.id % 10 == 0) {
            inputs.push(payment.inputs(ledger.features(&payment)));
        }
        ledger.add(payment);
    }
    let scorer = Scorer::load().unwrap();
    let serve = |inputs: &Vec<Inputs<'_>>| {
        inputs.iter().zip(scorer.score(inputs).unwrap()).map(Served::new).collect()
    };
    hours[2 * WEEK..].iter().map(serve).collect()
}

/// The drift monitoring of one node, on a clock that counts hours.
struct Monitor {
    baseline: DriftBaseline,
    plan: SharePlan,
    reference: ShareCounts,
    windows: Windows,
    shares: ShareWindows,
    now_us: u64,
}

impl Monitor {
    fn new(map: &MapView, rows: &[&Served]) -> Self {
        let binding = &map.bindings[0];
        let times = map.periodicity(map.map.schema().unwrap());
        let observations: Vec<_> = rows.iter().map(|row| row.observations.clone()).collect();
        let histograms = Reference::fit(binding, &observations, None);
        let plan = SharePlan::new(&map.map, map.deciders.first(), &times);
        Monitor {
            baseline: DriftBaseline::new(&histograms, binding, map.map.schema().unwrap(), &times).unwrap(),
            reference: count(&plan, rows),
            plan,
            windows: Windows::default(),
            shares: ShareWindows::default(),
            now_us: 0,
        }
    }

    /// Adds an hour, in which each declined payment comes `declines` times.
    fn add(&mut self, hour: &[Served], declines: usize) {
        let repeated = hour.iter().flat_map(|row| vec![row; if row.is_declined() { declines } else { 1 }]);
        let rows: Vec<_> = repeated.collect();
        self.now_us += 1_000 * HOUR_MS.unsigned_abs();
        let summary = self.baseline.summarize(rows.iter().map(|row| row.observations.clone()), 1.0);
        self.windows.add(self.now_us, &summary);
        self.shares.add(self.now_us, &count(&self.plan, &rows));
    }

    /// The alerts. Shares are compared twice: with the reference, and with the days before.
    fn alerts(&mut self) -> Vec<String> {
        let variables = self.baseline.compare(&self.windows.traffic(self.now_us));
        assert_eq!(variables.iter().filter_map(|variable| variable.fold_change).count(), 31);
        let traffic = self.shares.traffic(self.now_us);
        let shares =
            [Some(&self.reference), None].map(|reference| self.plan.compare(reference, &traffic)).concat();
        DriftReport { variables, shares, ..DriftReport::default() }.drifted()
    }
}

fn count(plan: &SharePlan, rows: &[&Served]) -> ShareCounts {
    let mut writes = vec![0; plan.decider().unwrap().decisions.len()];
    rows.iter().for_each(|row| writes[row.decision] += 1);
    plan.count(&writes)
}

#[tokio::test(flavor = "multi_thread")]
async fn an_ordinary_week_raises_no_alert_but_no_or_tenfold_declines_do() {
    let nodes = Nodes::start(1, 0).await.unwrap();
    bundle::deploy(&Client::connect(&nodes.addresses()).await.unwrap()).await.unwrap();
    let view = nodes.first().view();
    let hours = two_weeks();
    let (reference, week) = hours.split_at(WEEK);
    assert!(week.iter().flatten().count() > 90_000);
    let mut monitor =
        Monitor::new(view.maps.values().next().unwrap(), &Vec::from_iter(reference.iter().flatten()));
    for (at, hour) in week.iter().enumerate() {
        monitor.add(hour, 1);
        // Clients write the local hour, of which a part of a day is no fair sample.
        if at + 1 >= DAY {
            assert_eq!(monitor.alerts(), [""; 0], "hour {at}");
        }
    }
    for declines in [0, 10] {
        week[..DAY].iter().for_each(|hour| monitor.add(hour, declines));
        let alerts = monitor.alerts();
        let times = |name| alerts.iter().filter(|alert| *alert == name).count();
        assert_eq!(["score fraud", "outcome decline", "rule high_risk"].map(times), [1, 2, 2], "{alerts:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_payments_of_a_serving_demo_raise_no_alert_at_first_or_weeks_later() {
    let nodes = Nodes::start(1, 0).await.unwrap();
    bundle::deploy(&Client::connect(&nodes.addresses()).await.unwrap()).await.unwrap();
    let population = Population::FULL;
    let days = |first: u64, count: u64| {
        population.payments_in_days(first)..population.payments_in_days(first + count)
    };
    let periods = [reference_week(population), days(24, 4), days(35, 1)];
    let mut ledgers = HashMap::<String, Ledger>::new();
    let mut inputs = vec![Vec::new(); periods.len()];
    for payment in with_renewals(population, 1).take(periods[2].end as usize) {
        let ledger = ledgers.entry(payment.card.clone()).or_default();
        let period = periods.iter().position(|period| period.contains(&payment.id.unsigned_abs()));
        if let Some(at) = period.filter(|at| *at > 0 || payment.id % 10 == 0) {
            inputs[at].push(payment.inputs(ledger.features(&payment)));
        }
        ledger.add(payment);
    }
    let scorer = Scorer::load().unwrap();
    let mut served = inputs
        .iter()
        .map(|inputs| Vec::from_iter(inputs.iter().zip(scorer.score(inputs).unwrap()).map(Served::new)));
    let view = nodes.first().view();
    let reference = served.next().unwrap();
    let mut monitor = Monitor::new(view.maps.values().next().unwrap(), &Vec::from_iter(&reference));
    for (at, period) in served.enumerate() {
        monitor.add(&period, 1);
        assert_eq!(monitor.alerts(), [""; 0], "period {at}");
    }
}

#[test]
fn the_alert_has_the_thresholds_of_the_report() {
    let rules = include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../cluster/chart/alerts.yml"));
    assert!(rules.contains(&format!("(embergrid_drift_psi) > {MAJOR_PSI}\n")));
    assert!(rules.contains(&format!("(embergrid_drift_fold_change) > {MAJOR_FOLD_CHANGE}\n")));
}
