//! Drift of the *shares* of outcomes, rules and labels: the fraction of rows that are declined, that a
//! certain rule decides, or that turn out to be fraud.
//!
//! These need no model and no histogram, and every write is counted. A [`SharePlan`] lists the shares of a
//! *binding*, which attaches a model and decision rules to a map. [`ShareWindows`] keeps their counts for
//! live writes, and [`StoredShares`] counts them in stored rows. Each share is compared with a reference that
//! the user has set, or else with the days before.
//!
//! Labels need care, because they arrive days after their rows. Until they have had time to arrive, their
//! rate is only a lower bound.

mod labels;
mod stored;
mod windows;

use std::{collections::BTreeSet, sync::Arc};

use embergrid_api::report::drift::{ShareDrift, VariableKind};
use embergrid_catalog::{Frequency, Map, ShareCounts};
use embergrid_definitions::expr::Periodicity;

pub use self::{
    labels::{label_of, label_shares},
    stored::StoredShares,
    windows::{ShareTraffic, ShareWindows},
};
use super::{
    MIN_ROWS,
    fold_change::{BURST_ROWS, Proportion, fold_change},
    statistics::psi,
};
use crate::binding::Decider;

/// The outcomes, rules and labels of one revision of a binding.
#[derive(Debug)]
pub struct SharePlan {
    /// The binding's rules, if it has any.
    decider: Option<Arc<Decider>>,
    /// The names of the rules that are periodic functions of time, such as a test of the weekday. Their share
    /// changes by design, so their decisions count in no share of an outcome or rule.
    time_only: BTreeSet<String>,
    /// The names and columns of the map's labels.
    labels: Vec<(String, usize)>,
}

impl SharePlan {
    /// The plan for a binding of `map` with these rules.
    pub fn new(map: &Map, decider: Option<&Arc<Decider>>, periodicity: &Periodicity) -> Self {
        let mut time_only = BTreeSet::new();
        if let Some(decider) = decider {
            for decision in decider.periodic_decisions(periodicity) {
                time_only.insert(rule_name(&decision.rule).to_owned());
            }
        }

        let with_column = |name: &String| Some((name.clone(), map.schema()?.column(name)?));
        let labels = map.enrichment.labels.iter().filter_map(with_column).collect();
        SharePlan { decider: decider.cloned(), time_only, labels }
    }

    /// Whether there are neither rules nor labels.
    pub fn is_empty(&self) -> bool {
        self.decider.is_none() && self.labels.is_empty()
    }

    /// The rules.
    pub fn decider(&self) -> Option<&Decider> {
        self.decider.as_deref()
    }

    /// The rules that are periodic functions of time.
    pub fn time_only(&self) -> &BTreeSet<String> {
        &self.time_only
    }

    /// Turns numbers of writes into shares. `writes` has a number for each of the [`Decider::decisions`], or
    /// a single one if there are no rules.
    ///
    /// A share is a number of *hits* divided by a number of rows. Every share of the plan gets an entry, even
    /// without writes. Those of labels get only rows, because their hits come later.
    pub fn count(&self, writes: &[u64]) -> ShareCounts {
        let mut counts = ShareCounts::default();
        if let Some(decider) = &self.decider {
            self.count_decisions(decider, writes, &mut counts);
        }

        let rows = writes.iter().sum();
        for (label, _) in &self.labels {
            counts.add(VariableKind::Label, label, Frequency { hits: 0, rows });
        }
        counts
    }

    fn count_decisions(&self, decider: &Decider, writes: &[u64], counts: &mut ShareCounts) {
        let mut shares = BTreeSet::new();
        let mut rows = 0;
        for (index, decision) in decider.decisions.iter().enumerate() {
            let rule = rule_name(&decision.rule);
            if self.time_only.contains(rule) {
                continue;
            }

            let hits = writes.get(index).copied().unwrap_or_default();
            rows += hits;
            counts.add(VariableKind::Outcome, &decision.outcome, Frequency { hits, rows: 0 });
            shares.insert((VariableKind::Outcome, decision.outcome.as_str()));

            // A rule that has fallen back could not be evaluated, so that is no hit of the rule.
            if !decision.is_fallback {
                counts.add(VariableKind::Rule, rule, Frequency { hits, rows: 0 });
                shares.insert((VariableKind::Rule, rule));
            }
        }

        // Several rules may have the same outcome, but each share must get the rows only once.
        for (kind, name) in shares {
            counts.add(kind, name, Frequency { hits: 0, rows });
        }
    }

    /// The drift of each share: against the reference, or against the days before where the reference lacks
    /// that share.
    pub fn compare(&self, reference: Option<&ShareCounts>, traffic: &ShareTraffic) -> Vec<ShareDrift> {
        // Counting no writes lists the shares of the plan.
        let planned = self.count(&[]);
        let mut drifts = Vec::new();
        for (kind, name, _) in planned.iter() {
            drifts.push(compare_share(kind, name, reference, traffic));
        }

        // The classes of a label with texts, such as `verdict = fraud`, are known only from the counts.
        for (label, _) in &self.labels {
            let all_counts = [&traffic.present, &traffic.past].into_iter().chain(reference);
            for class in labels::classes(label, all_counts) {
                drifts.push(compare_share(VariableKind::Label, class, reference, traffic));
            }
        }
        drifts
    }
}

fn compare_share(
    kind: VariableKind,
    name: &str,
    reference: Option<&ShareCounts>,
    traffic: &ShareTraffic,
) -> ShareDrift {
    let before = reference
        .and_then(|reference| expected_proportion(reference, kind, name))
        .or_else(|| expected_proportion(&traffic.past, kind, name));
    let settled = proportion(&traffic.settled, kind, name);
    let now = settled.or_else(|| proportion(&traffic.present, kind, name));

    let mut drift = ShareDrift {
        name: name.to_owned(),
        kind,
        share: now.map(Proportion::share),
        reference_share: before.map(Proportion::share),
        psi: None,
        fold_change: None,
    };
    let Some(before) = before else { return drift };
    let Some(now) = now else { return drift };

    // The rate of a label whose values have not had time to arrive (to settle) is a lower bound. So it can
    // show a rise, but not a fall.
    let may_rise = kind == VariableKind::Label && settled.is_none();
    if may_rise && now.share() < before.share() {
        return drift;
    }

    // The two bins of the population stability index (PSI) are the rows with and without a hit.
    let bins = [(before.hits, now.hits), (before.rows - before.hits, now.rows - now.hits)];
    drift.psi = Some(psi(bins.into_iter()));
    drift.fold_change = Some(fold_change(before, now, 1, BURST_ROWS));
    drift
}

/// One share in these counts, or `None` if it has too few rows.
fn proportion(counts: &ShareCounts, kind: VariableKind, name: &str) -> Option<Proportion> {
    // A class such as `verdict = fraud` has the rows of its label, `verdict`.
    let whole = if kind == VariableKind::Label { label_of(name) } else { name };
    let rows = counts.get(kind, whole).rows;
    if rows < MIN_ROWS as u64 {
        return None;
    }

    // The labels that arrive in a window are those of earlier rows, and may outnumber the rows of the window.
    let hits = counts.get(kind, name).hits.min(rows);
    Some(Proportion { hits: hits as f64, rows: rows as f64 })
}

/// One share in these counts, or `None` if they cannot serve as its reference.
fn expected_proportion(counts: &ShareCounts, kind: VariableKind, name: &str) -> Option<Proportion> {
    // If no row has a label at all, the labels had not arrived yet when the rows were counted.
    if kind == VariableKind::Label && counts.get(kind, label_of(name)).hits == 0 {
        return None;
    }
    proportion(counts, kind, name)
}

/// The name of a rule without its revision: the `high` of `high@7`.
fn rule_name(stored: &str) -> &str {
    stored.split_once('@').map_or(stored, |(name, _)| name)
}
