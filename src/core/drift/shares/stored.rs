//! The shares of stored rows, by the decisions that were served.

use std::collections::{BTreeMap, BTreeSet};

use embergrid_api::{report::drift::VariableKind, resource::decision::FALLBACK_SUFFIX};
use embergrid_base::row::{RowRef, Scalar};
use embergrid_catalog::Frequency;

use super::{SharePlan, ShareTraffic, label_of, label_shares, labels::has_room, rule_name};

/// Counts stored rows for a [`SharePlan`].
#[derive(Debug)]
pub struct StoredShares<'a> {
    plan: &'a SharePlan,
    rows: u64,
    decided: u64,
    /// The hits of each share of the plan, and of the classes of labels. Other texts are not kept.
    hits: BTreeMap<VariableKind, BTreeMap<String, u64>>,
    revisions: BTreeMap<u32, Revision>,
    /// The labels that are null in some row, and so may yet arrive.
    awaited: BTreeSet<&'a str>,
}

/// The rows that one revision has decided.
#[derive(Debug, Default)]
struct Revision {
    rows: u64,
    /// The rules of the plan that they name.
    rules: BTreeSet<String>,
}

impl<'a> StoredShares<'a> {
    /// No rows.
    pub fn new(plan: &'a SharePlan) -> Self {
        let mut hits = BTreeMap::<_, BTreeMap<_, _>>::new();
        for (kind, name, _) in plan.count(&[]).iter() {
            hits.entry(kind).or_default().insert(name.to_owned(), 0);
        }
        StoredShares { plan, rows: 0, decided: 0, hits, revisions: BTreeMap::new(), awaited: BTreeSet::new() }
    }

    /// Counts a row of the schema that the plan was made for.
    pub fn add(&mut self, row: RowRef<'_>) {
        let plan = self.plan;
        self.rows += 1;
        plan.labels.iter().for_each(|(label, column)| self.add_label(label, row.value(*column)));
        let Some(decider) = plan.decider() else { return };
        let rule = decider.rule_column.and_then(|column| row.value(column).as_str());
        let is_time_only = rule.is_some_and(|rule| plan.time_only.contains(rule_name(rule)));
        if let Some(outcome) = row.value(decider.column).as_str().filter(|_| !is_time_only) {
            self.decided += 1;
            self.hit(VariableKind::Outcome, outcome);
            rule.into_iter().for_each(|rule| self.add_rule(rule));
        }
    }

    fn add_label(&mut self, label: &'a str, value: Scalar<'_>) {
        if matches!(value, Scalar::Null) {
            self.awaited.insert(label);
        }
        let hits = self.hits.entry(VariableKind::Label).or_default();
        for share in label_shares(label, value) {
            if hits.contains_key(&share) || has_room(&share, hits.keys().map(String::as_str)) {
                *hits.entry(share).or_default() += 1;
            }
        }
    }

    fn add_rule(&mut self, stored: &str) {
        let Some((name, revision)) = stored.trim_end_matches(FALLBACK_SUFFIX).split_once('@') else { return };
        let Ok(revision) = revision.parse() else { return };
        let is_hit = !stored.ends_with(FALLBACK_SUFFIX) && self.hit(VariableKind::Rule, name);
        let revision = self.revisions.entry(revision).or_default();
        revision.rows += 1;
        if is_hit && !revision.rules.contains(name) {
            revision.rules.insert(name.to_owned());
        }
    }

    /// Returns whether the plan has this share.
    fn hit(&mut self, kind: VariableKind, name: &str) -> bool {
        self.hits.get_mut(&kind).and_then(|names| names.get_mut(name)).map(|hits| *hits += 1).is_some()
    }

    /// The counts so far.
    pub fn counts(&self) -> ShareTraffic {
        let mut counts = ShareTraffic::default();
        for (kind, names) in &self.hits {
            for (name, hits) in names {
                let frequency = Frequency { hits: *hits, rows: self.rows_of(*kind, name) };
                counts.present.add(*kind, name, frequency);
                if *kind == VariableKind::Label && !self.awaited.contains(label_of(name)) {
                    counts.settled.add(*kind, name, frequency);
                }
            }
        }
        counts
    }

    /// The rows that could have had a share. Another revision is known to have a rule only if a row names it.
    fn rows_of(&self, kind: VariableKind, name: &str) -> u64 {
        let Some(decider) = self.plan.decider().filter(|_| kind != VariableKind::Label) else {
            return self.rows;
        };
        if kind == VariableKind::Rule {
            let with_rule =
                self.revisions.iter().filter(|(at, it)| **at == decider.revision || it.rules.contains(name));
            return with_rule.map(|(_, revision)| revision.rows).sum();
        }
        // Only the rule's column tells the decisions of time-only rules from the others.
        if decider.rule_column.is_some() || self.plan.time_only.is_empty() { self.decided } else { 0 }
    }
}
