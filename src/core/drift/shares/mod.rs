//! Drift of the shares of outcomes, rules and labels.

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
    decider: Option<Arc<Decider>>,
    /// The rules that are periodic functions of time. Their decisions count in no share of an outcome or
    /// rule.
    time_only: BTreeSet<String>,
    /// The names and columns of the map's labels.
    labels: Vec<(String, usize)>,
}

impl SharePlan {
    /// The plan for a binding of `map` with these rules.
    pub fn new(map: &Map, decider: Option<&Arc<Decider>>, periodicity: &Periodicity) -> Self {
        let time_only = decider.iter().flat_map(|decider| decider.periodic_decisions(periodicity));
        let label = |name: &String| Some((name.clone(), map.schema()?.column(name)?));
        SharePlan {
            decider: decider.cloned(),
            time_only: time_only.map(|decision| rule_name(&decision.rule).to_owned()).collect(),
            labels: map.enrichment.labels.iter().filter_map(label).collect(),
        }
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

    /// Counts writes, given their number for each of the [`Decider::decisions`], or one number without rules.
    /// Every share of the plan has an entry. Those of labels get only rows.
    pub fn count(&self, writes: &[u64]) -> ShareCounts {
        let decisions = self.decider.iter().flat_map(|decider| decider.decisions.iter().enumerate());
        let mut counts = ShareCounts::default();
        let mut names = BTreeSet::new();
        let mut rows = 0;
        for (at, decision) in decisions.filter(|(_, it)| !self.time_only.contains(rule_name(&it.rule))) {
            let hits = writes.get(at).copied().unwrap_or_default();
            let rule = (!decision.is_fallback).then(|| (VariableKind::Rule, rule_name(&decision.rule)));
            for (kind, name) in rule.into_iter().chain([(VariableKind::Outcome, decision.outcome.as_str())]) {
                counts.add(kind, name, Frequency { hits, rows: 0 });
                names.insert((kind, name));
            }
            rows += hits;
        }
        names.into_iter().for_each(|(kind, name)| counts.add(kind, name, Frequency { hits: 0, rows }));
        for (label, _) in &self.labels {
            counts.add(VariableKind::Label, label, Frequency { hits: 0, rows: writes.iter().sum() });
        }
        counts
    }

    /// The drift of each share: against the reference, or against the days before where that lacks it.
    pub fn compare(&self, reference: Option<&ShareCounts>, traffic: &ShareTraffic) -> Vec<ShareDrift> {
        let compare = |(kind, name): (VariableKind, &str)| {
            let is_label = kind == VariableKind::Label;
            // A class has the rows of its label.
            let whole = if is_label { label_of(name) } else { name };
            let share = |counts: &ShareCounts| {
                proportion(Frequency {
                    hits: counts.get(kind, name).hits,
                    rows: counts.get(kind, whole).rows,
                })
            };
            // Rows without any label have not got theirs yet.
            let usable = |counts: &ShareCounts| {
                share(counts).filter(|_| !is_label || counts.get(kind, whole).hits > 0)
            };
            let before = reference.and_then(usable).or_else(|| usable(&traffic.past));
            let settled = share(&traffic.settled);
            let now = settled.or_else(|| share(&traffic.present));
            let may_rise = is_label && settled.is_none();
            let both = before.zip(now).filter(|(before, now)| !may_rise || now.share() >= before.share());
            ShareDrift {
                name: name.to_owned(),
                kind,
                share: now.map(Proportion::share),
                reference_share: before.map(Proportion::share),
                psi: both
                    .map(|(p, q)| psi([(p.hits, q.hits), (p.rows - p.hits, q.rows - q.hits)].into_iter())),
                fold_change: both.map(|(before, now)| fold_change(before, now, 1, BURST_ROWS)),
            }
        };
        let planned = self.count(&[]);
        let sides = [&traffic.present, &traffic.past];
        let classes = self
            .labels
            .iter()
            .flat_map(|(label, _)| labels::classes(label, sides.into_iter().chain(reference)));
        let names = planned.iter().map(|(kind, name, _)| (kind, name));
        names.chain(classes.map(|name| (VariableKind::Label, name))).map(compare).collect()
    }
}

/// None for too few rows. Labels of earlier rows may outnumber the rows of a window.
fn proportion(Frequency { hits, rows }: Frequency) -> Option<Proportion> {
    (rows >= MIN_ROWS as u64).then(|| Proportion { hits: hits.min(rows) as f64, rows: rows as f64 })
}

/// The `high` of `high@7`.
fn rule_name(stored: &str) -> &str {
    stored.split_once('@').map_or(stored, |(name, _)| name)
}
