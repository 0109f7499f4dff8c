//! Counts the shares of outcomes, rules and labels in stored rows, to make a reference for drift or to
//! compare them with one.
//!
//! The rules are not run again: a row counts with the decision that it has stored. A share is a number of
//! *hits*, divided by the rows that could have had it. The second number needs care, because the rows may
//! have been decided by several revisions of the map's rules.
//!
//! A *time-only* rule tests nothing but the time, such as the weekday. Its share changes by design, so its
//! decisions are not counted.

use std::collections::{BTreeMap, BTreeSet};

use embergrid_api::{report::drift::VariableKind, resource::decision::FALLBACK_SUFFIX};
use embergrid_base::row::{RowRef, Scalar};
use embergrid_catalog::Frequency;

use super::{SharePlan, ShareTraffic, label_of, label_shares, labels::has_room, rule_name};

/// Counts stored rows for a [`SharePlan`].
#[derive(Debug)]
pub struct StoredShares<'a> {
    plan: &'a SharePlan,
    /// The number of all rows.
    rows: u64,
    /// The number of rows with a decision, without those of time-only rules.
    decided: u64,
    /// The hits of each share of the plan, and of the classes of labels. Other texts are not kept.
    hits: BTreeMap<VariableKind, BTreeMap<String, u64>>,
    /// The decided rows by the revision that their rule column names.
    revisions: BTreeMap<u32, Revision>,
    /// The labels that are null in some row, and so may yet arrive.
    awaited: BTreeSet<&'a str>,
}

/// The rows that one revision has decided.
#[derive(Debug, Default)]
struct Revision {
    rows: u64,
    /// The rules of the plan that have matched one of these rows.
    rules: BTreeSet<String>,
}

impl<'a> StoredShares<'a> {
    /// Counts of no rows, with an entry for each share of the plan.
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
        for (label, column) in &plan.labels {
            self.add_label(label, row.value(*column));
        }

        let Some(decider) = plan.decider() else { return };
        let Some(outcome) = row.value(decider.column).as_str() else { return };
        let rule = decider.rule_column.and_then(|column| row.value(column).as_str());

        if rule.is_some_and(|rule| plan.time_only.contains(rule_name(rule))) {
            return;
        }

        self.decided += 1;
        self.hit(VariableKind::Outcome, outcome);
        if let Some(rule) = rule {
            self.add_rule(rule);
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

    /// Counts the text of a rule column, such as `high@7` or `high@7:fallback`.
    fn add_rule(&mut self, stored: &str) {
        let Some((name, revision)) = stored.trim_end_matches(FALLBACK_SUFFIX).split_once('@') else { return };
        let Ok(revision) = revision.parse() else { return };

        // A rule that has fallen back could not be evaluated, so that is no hit of the rule.
        let is_hit = !stored.ends_with(FALLBACK_SUFFIX) && self.hit(VariableKind::Rule, name);

        let revision = self.revisions.entry(revision).or_default();
        revision.rows += 1;
        if is_hit && !revision.rules.contains(name) {
            revision.rules.insert(name.to_owned());
        }
    }

    /// Adds a hit to a share. Returns false if the plan lacks that share, as for a rule that has since been
    /// removed.
    fn hit(&mut self, kind: VariableKind, name: &str) -> bool {
        let Some(hits) = self.hits.get_mut(&kind).and_then(|names| names.get_mut(name)) else { return false };
        *hits += 1;
        true
    }

    /// The counts so far. A label has *settled* if no row still awaits it.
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

    /// The number of rows that could have had a share.
    fn rows_of(&self, kind: VariableKind, name: &str) -> u64 {
        if kind == VariableKind::Label {
            return self.rows;
        }
        let Some(decider) = self.plan.decider() else { return self.rows };

        // A new rule could not match the rows of older revisions. The plan's revision has the rule for sure,
        // but another one is known to have it only if a row names it.
        if kind == VariableKind::Rule {
            let mut rows = 0;
            for (number, revision) in &self.revisions {
                if *number == decider.revision || revision.rules.contains(name) {
                    rows += revision.rows;
                }
            }
            return rows;
        }

        // Without a rule column, the decisions of time-only rules cannot be told from the others. The
        // outcomes then get no rows, and so are not compared.
        if decider.rule_column.is_none() && !self.plan.time_only.is_empty() {
            return 0;
        }
        self.decided
    }
}
