//! The mergeable summary of a comparison: counts and histograms.

use std::{collections::BTreeMap, ops::AddAssign, time::Duration};

use embergrid_api::report::comparison::CanaryTraffic;
use embergrid_catalog::GuardCounts;
use embergrid_types::{Error, Result};
use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

use super::{Case, Evaluated, Pairing, changed_rows::ChangedRows, histogram::Histogram};
use crate::partition::ServedBy;

/// The results of both sides on some rows. Columns go by name, because their indices change with the schema.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Summary {
    /// All rows, compared or not.
    pub(super) traffic: Traffic,
    /// The rows that were left out, by cause.
    pub(super) excluded: BTreeMap<Exclusion, u64>,
    pub(super) sides: [SideCounts; 2],
    /// The rows on which both sides work. The fields below describe these.
    pub(super) paired: LabelCounts,
    pub(super) changed: u64,
    pub(super) changed_rows: ChangedRows,
    /// The served rows that lack a decision.
    pub(super) undecided: u64,
    /// By outcome, the rows for which only the candidate gives it.
    added: BTreeMap<String, u64>,
    pub(super) scores: BTreeMap<String, [Histogram; 2]>,
    pub(super) decisions: BTreeMap<String, DecisionCounts>,
}

/// Counts of rows before any sampling.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Traffic {
    pub(super) rows: u64,
    pub(super) canary: CanaryTraffic,
}

/// The reason why a comparison skips a row.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum Exclusion {
    /// A model may have been trained on it.
    Trained,
    /// It awaits its context from a backfill.
    Pending,
    /// No write has scored or decided it.
    Unserved,
    /// The candidate has served it, and would be compared with itself.
    Canary,
    /// Its inputs have changed since its decision.
    Stale,
    /// It was decided without a score that it has by now.
    Late,
    /// It lacks the value of this column.
    Missing(String),
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct SideCounts {
    pub(super) failed: u64,
    pub(super) error: Option<String>,
    pub(super) cost: Duration,
}

/// Rows by their label.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct LabelCounts {
    pub(super) rows: u64,
    pub(super) labelled: u64,
    pub(super) positives: u64,
    /// The sum of their [summands](Pairing::summand).
    pub(super) sum: i128,
}

/// The counts of one decision column.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct DecisionCounts {
    /// By the baseline's outcome, and then the candidate's.
    outcomes: BTreeMap<String, BTreeMap<String, LabelCounts>>,
    /// By the rule as rows store it, with its revision.
    pub(super) rules: BTreeMap<String, [u64; 2]>,
}

impl Summary {
    /// Adds the results of the baseline and the candidate for one row. Returns false if the row is left out.
    pub fn add(&mut self, pairing: &Pairing, case: &Case, results: &[Result<Evaluated<'_>>; 2]) -> bool {
        if let Some(column) = pairing.lacking_input(case, results) {
            *self.excluded.entry(Exclusion::Missing(pairing.column_name(column).to_owned())).or_default() +=
                1;
            return false;
        }
        match results {
            [Err(error), _] => self.sides[0].fail(error),
            [_, Err(error)] => self.sides[1].fail(error),
            [Ok(baseline), Ok(candidate)] => {
                let counts = LabelCounts::of(case.label, pairing.summand(case));
                self.paired += counts;
                self.add_scores(pairing, [baseline, candidate]);
                self.add_decisions(pairing, case, [baseline, candidate], counts);
            }
        }
        true
    }

    /// Adds the CPU time of the baseline and the candidate.
    pub fn add_cost(&mut self, costs: [Duration; 2]) {
        self.sides.iter_mut().zip(costs).for_each(|(side, cost)| side.cost += cost);
    }

    fn add_scores(&mut self, pairing: &Pairing, rows: [&Evaluated<'_>; 2]) {
        for column in pairing.scores() {
            update(&mut self.scores, pairing.column_name(column), |histograms| {
                for (histogram, row) in histograms.iter_mut().zip(rows) {
                    row.score(&pairing.schema, column).into_iter().for_each(|score| histogram.add(score));
                }
            });
        }
    }

    fn add_decisions(&mut self, pairing: &Pairing, case: &Case, rows: [&Evaluated<'_>; 2], row: LabelCounts) {
        let mut added = SmallVec::<[&str; 2]>::new();
        let mut is_undecided = false;
        for decider in &pairing.candidate.deciders {
            let [Some((before, old_rule)), Some((after, new_rule))] =
                rows.map(|row| row.decision(&pairing.schema, decider))
            else {
                is_undecided = true;
                continue;
            };
            update(&mut self.decisions, pairing.column_name(decider.column), |counts| {
                counts.add_cell([before, after], row);
                counts.add_hits(old_rule, [1, 0]);
                counts.add_hits(new_rule, [0, 1]);
            });
            if before != after && added.is_empty() {
                let column = pairing.column_name(decider.column);
                self.changed_rows.offer(pairing.erasures(), case.record.key(), column, [before, after]);
            }
            if before != after && !added.contains(&after) {
                added.push(after);
            }
        }
        self.undecided += u64::from(is_undecided);
        self.changed += u64::from(!added.is_empty());
        added.into_iter().for_each(|outcome| update(&mut self.added, outcome, |rows| *rows += 1));
    }

    /// Adds the summary of other rows.
    pub fn merge(&mut self, other: &Summary) {
        self.traffic += other.traffic;
        self.paired += other.paired;
        self.changed += other.changed;
        self.changed_rows.merge(&other.changed_rows);
        self.undecided += other.undecided;
        self.sides.iter_mut().zip(&other.sides).for_each(|(side, other)| side.merge(other));
        for (cause, rows) in &other.excluded {
            *self.excluded.entry(cause.clone()).or_default() += rows;
        }
        for (outcome, rows) in &other.added {
            update(&mut self.added, outcome, |sum| *sum += rows);
        }
        for (column, more) in &other.scores {
            update(&mut self.scores, column, |sums| {
                sums.iter_mut().zip(more).for_each(|(sum, more)| sum.merge(more))
            });
        }
        for (column, more) in &other.decisions {
            update(&mut self.decisions, column, |sum| sum.merge(more));
        }
    }

    /// The rows on which the baseline works.
    pub(super) fn compared(&self) -> u64 {
        self.paired.rows + self.sides[1].failed
    }

    /// The counts that the guards of a rollout judge.
    pub fn guard_counts(&self) -> GuardCounts {
        let CanaryTraffic { rows: served, failed: served_failed, late } = self.traffic.canary;
        let failed = self.sides[1].failed;
        let added = self.added.clone();
        let mut counts = GuardCounts {
            compared: self.compared(),
            failed,
            changed: self.changed,
            added,
            served,
            served_failed,
            late,
            outcomes: BTreeMap::new(),
        };
        for (column, decisions) in &self.decisions {
            for ([before, after], cell) in decisions.cells() {
                counts.add_decisions(column, [before, after], cell.rows);
            }
        }
        counts
    }
}

impl From<Traffic> for Summary {
    fn from(traffic: Traffic) -> Self {
        Summary { traffic, ..Summary::default() }
    }
}

impl Traffic {
    /// Counts a live write.
    #[inline]
    pub fn count(&mut self, by: ServedBy) {
        self.rows += 1;
        self.canary.rows += u64::from(by != ServedBy::Stable);
        self.canary.failed += u64::from(by == ServedBy::CandidateFailed);
        self.canary.late += u64::from(by == ServedBy::CandidateLate);
    }
}

impl AddAssign for Traffic {
    fn add_assign(&mut self, other: Self) {
        self.rows += other.rows;
        self.canary.rows += other.canary.rows;
        self.canary.failed += other.canary.failed;
        self.canary.late += other.canary.late;
    }
}

impl SideCounts {
    fn fail(&mut self, error: &Error) {
        self.failed += 1;
        self.error.get_or_insert_with(|| error.message.to_string());
    }

    fn merge(&mut self, other: &SideCounts) {
        self.failed += other.failed;
        self.cost += other.cost;
        self.error = self.error.take().or_else(|| other.error.clone());
    }
}

impl LabelCounts {
    fn of(label: Option<bool>, sum: i128) -> Self {
        LabelCounts {
            rows: 1,
            labelled: label.is_some().into(),
            positives: (label == Some(true)).into(),
            sum,
        }
    }

    pub(super) fn has_both_classes(self) -> bool {
        (1..self.labelled).contains(&self.positives)
    }
}

impl AddAssign for LabelCounts {
    fn add_assign(&mut self, other: Self) {
        self.rows += other.rows;
        self.labelled += other.labelled;
        self.positives += other.positives;
        self.sum = self.sum.saturating_add(other.sum);
    }
}

impl DecisionCounts {
    /// The cells of the contingency table, each with the outcomes of both sides.
    pub(super) fn cells(&self) -> impl Iterator<Item = ([&str; 2], LabelCounts)> {
        self.outcomes.iter().flat_map(|(before, cells)| {
            cells.iter().map(move |(after, counts)| ([before.as_str(), after.as_str()], *counts))
        })
    }

    fn add_cell(&mut self, [before, after]: [&str; 2], counts: LabelCounts) {
        update(&mut self.outcomes, before, |cells| update(cells, after, |cell| *cell += counts));
    }

    pub(super) fn add_hits(&mut self, rule: &str, hits: [u64; 2]) {
        update(&mut self.rules, rule, |sums| *sums = [sums[0] + hits[0], sums[1] + hits[1]]);
    }

    fn merge(&mut self, other: &DecisionCounts) {
        other.cells().for_each(|(outcomes, counts)| self.add_cell(outcomes, counts));
        other.rules.iter().for_each(|(rule, hits)| self.add_hits(rule, *hits));
    }
}

/// Changes an entry, and allocates its key only if it is new.
fn update<V: Default>(map: &mut BTreeMap<String, V>, key: &str, change: impl FnOnce(&mut V)) {
    match map.get_mut(key) {
        Some(value) => change(value),
        None => change(map.entry(key.to_owned()).or_default()),
    }
}
