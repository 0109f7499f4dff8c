//! The summary of a comparison: counts and histograms. Its two *sides* are revisions of a model and its rules
//! that are run on the same rows: the *baseline*, and the *candidate* that may replace it.
//!
//! [`Summary::add`] takes the results of both sides for one row. Summaries can be merged, so each batch and
//! each node keeps its own. Their sum becomes the report for the user, or the counts that the *guards* of a
//! rollout check: limits by which a candidate is advanced or rolled back.
//!
//! Every array of two has the baseline first, and the candidate second.

use std::{collections::BTreeMap, ops::AddAssign, time::Duration};

use embergrid_api::report::comparison::CanaryTraffic;
use embergrid_catalog::{GuardCounts, PairedLosses};
use embergrid_definitions::expr::Value;
use embergrid_types::{Error, Result};
use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

use super::{Case, Evaluated, Pairing, changed_rows::ChangedRows, histogram::Histogram};
use crate::partition::ServedBy;

/// The results of both sides on some rows. Columns go by name, because their indices change with the schema.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Summary {
    /// All rows, compared or not.
    pub(super) traffic: Traffic,
    /// The rows that were left out, by cause.
    pub(super) excluded: BTreeMap<Exclusion, u64>,
    pub(super) sides: [SideCounts; 2],
    /// The rows on which neither side fails. The fields below describe these.
    pub(super) paired: LabelCounts,
    /// The rows for which the sides differ in an outcome.
    pub(super) changed: u64,
    /// Examples of the changed rows.
    pub(super) changed_rows: ChangedRows,
    /// The rows that lack a stored decision, if the baseline is read from the rows.
    pub(super) undecided: u64,
    /// For each outcome, the rows that get it only from the candidate.
    added: BTreeMap<String, u64>,
    /// The distributions of each score column.
    pub(super) scores: BTreeMap<String, [Histogram; 2]>,
    /// The counts of each decision column.
    pub(super) decisions: BTreeMap<String, DecisionCounts>,
    /// The losses on the rows whose label is a number or a class.
    pub(super) losses: PairedLosses,
    /// The rows that were run again because their labels have arrived. They count only in `losses` and in the
    /// cost.
    pub(super) late_labels: u64,
}

/// Counts of all rows, including the live writes that there was no time to compare.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Traffic {
    pub(super) rows: u64,
    /// The writes that were assigned to the candidate, while it serves a part of them as a canary.
    pub(super) canary: CanaryTraffic,
}

/// The reason why a comparison skips a row.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum Exclusion {
    /// A model may have been trained on it.
    Trained,
    /// It was loaded as history, and a backfill job has yet to compute its features.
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

/// The failures and the cost of one side.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct SideCounts {
    pub(super) failed: u64,
    /// The message of one failure, as an example.
    pub(super) error: Option<String>,
    /// The CPU time for all rows.
    pub(super) cost: Duration,
}

/// A number of rows, broken down by their label.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct LabelCounts {
    pub(super) rows: u64,
    /// The rows whose label is known.
    pub(super) labelled: u64,
    /// The rows whose label is true.
    pub(super) positives: u64,
    /// The sum of the rows' [summands](Pairing::summand).
    pub(super) sum: i128,
}

/// The counts of one decision column.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct DecisionCounts {
    /// A contingency table: the rows by the baseline's outcome, and then by the candidate's.
    outcomes: BTreeMap<String, BTreeMap<String, LabelCounts>>,
    /// The rows that each rule has decided under each side. The key is the rule as rows store it, with its
    /// revision: `high@7`.
    pub(super) rules: BTreeMap<String, [u64; 2]>,
}

impl Summary {
    /// Adds the results of the baseline and the candidate for one row. Returns false if the row is left out.
    pub fn add(&mut self, pairing: &Pairing, case: &Case, results: &[Result<Evaluated<'_>>; 2]) -> bool {
        let lacking_input = pairing.lacking_input(case, results);
        if lacking_input.is_none()
            && let [Ok(baseline), Ok(candidate)] = results
            && let Some(losses) = pairing.losses(case, [baseline, candidate])
        {
            self.losses.add(case.record.key(), losses.sides);
            self.losses.unknown_classes += u64::from(losses.is_unknown_class);
        }
        if case.is_late_label {
            self.late_labels += 1;
            return false;
        }

        if let Some(column) = lacking_input {
            let cause = Exclusion::Missing(pairing.column_name(column).to_owned());
            *self.excluded.entry(cause).or_default() += 1;
            return false;
        }

        match results {
            // A row on which both sides fail counts only for the baseline. So the failures of the candidate
            // are those that it would add.
            [Err(error), _] => self.sides[0].fail(error),
            [_, Err(error)] => self.sides[1].fail(error),
            [Ok(baseline), Ok(candidate)] => {
                let counts = LabelCounts::of_row(case.label.as_ref(), pairing.summand(case));
                self.paired += counts;
                self.add_scores(pairing, [baseline, candidate]);
                self.add_decisions(pairing, case, [baseline, candidate], counts);
            }
        }
        true
    }

    /// Adds the CPU time of the baseline and the candidate.
    pub fn add_cost(&mut self, costs: [Duration; 2]) {
        for (side, cost) in self.sides.iter_mut().zip(costs) {
            side.cost += cost;
        }
    }

    fn add_scores(&mut self, pairing: &Pairing, results: [&Evaluated<'_>; 2]) {
        for column in pairing.scores() {
            update(&mut self.scores, pairing.column_name(column), |histograms| {
                for (histogram, result) in histograms.iter_mut().zip(results) {
                    if let Some(score) = result.score(&pairing.schema, column) {
                        histogram.add(score);
                    }
                }
            });
        }
    }

    /// Adds the decisions of one row. It has several if the rules of other bindings also read the scores
    /// under test.
    fn add_decisions(
        &mut self,
        pairing: &Pairing,
        case: &Case,
        results: [&Evaluated<'_>; 2],
        row_counts: LabelCounts,
    ) {
        // The distinct outcomes that the row gets only from the candidate.
        let mut added = SmallVec::<&str, 2>::new();
        let mut is_undecided = false;
        for decider in &pairing.candidate.deciders {
            let decisions = results.map(|result| result.decision(&pairing.schema, decider));
            let [Some((old_outcome, old_rule)), Some((new_outcome, new_rule))] = decisions else {
                is_undecided = true;
                continue;
            };

            let column = pairing.column_name(decider.column);
            let outcomes = [old_outcome, new_outcome];
            update(&mut self.decisions, column, |counts| {
                counts.add_cell(outcomes, row_counts);
                counts.add_hits(old_rule, [1, 0]);
                counts.add_hits(new_rule, [0, 1]);
            });
            if old_outcome == new_outcome {
                continue;
            }

            // As an example, a row is shown with the first of its decisions that changes.
            if added.is_empty() {
                self.changed_rows.offer(pairing.erasures(), case.record.key(), column, outcomes);
            }
            if !added.contains(&new_outcome) {
                added.push(new_outcome);
            }
        }

        if is_undecided {
            self.undecided += 1;
        }
        if !added.is_empty() {
            self.changed += 1;
        }
        for outcome in added {
            update(&mut self.added, outcome, |rows| *rows += 1);
        }
    }

    /// Adds the summary of other rows.
    pub fn merge(&mut self, other: &Summary) {
        self.traffic += other.traffic;
        self.paired += other.paired;
        self.changed += other.changed;
        self.changed_rows.merge(&other.changed_rows);
        self.undecided += other.undecided;
        self.losses.merge(&other.losses);
        self.late_labels += other.late_labels;

        for (side, other_side) in self.sides.iter_mut().zip(&other.sides) {
            side.merge(other_side);
        }
        for (cause, rows) in &other.excluded {
            *self.excluded.entry(cause.clone()).or_default() += rows;
        }
        for (outcome, rows) in &other.added {
            update(&mut self.added, outcome, |sum| *sum += rows);
        }
        for (column, [baseline, candidate]) in &other.scores {
            update(&mut self.scores, column, |sums| {
                sums[0].merge(baseline);
                sums[1].merge(candidate);
            });
        }
        for (column, counts) in &other.decisions {
            update(&mut self.decisions, column, |sum| sum.merge(counts));
        }
    }

    /// The number of rows on which the baseline does not fail.
    pub(super) fn compared(&self) -> u64 {
        self.paired.rows + self.sides[1].failed
    }

    /// The counts that the guards of a rollout judge.
    pub fn guard_counts(&self) -> GuardCounts {
        let canary = self.traffic.canary;
        let mut counts = GuardCounts {
            compared: self.compared(),
            failed: self.sides[1].failed,
            changed: self.changed,
            added: self.added.clone(),
            served: canary.rows,
            served_failed: canary.failed,
            late: canary.late,
            outcomes: BTreeMap::new(),
            losses: self.losses.clone(),
        };

        for (column, decisions) in &self.decisions {
            for (outcomes, cell) in decisions.cells() {
                counts.add_decisions(column, outcomes, cell.rows);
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
        if by != ServedBy::Stable {
            self.canary.rows += 1;
        }
        match by {
            ServedBy::Stable | ServedBy::Candidate => {}
            ServedBy::CandidateFailed => self.canary.failed += 1,
            ServedBy::CandidateLate => self.canary.late += 1,
        }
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
        if self.error.is_none() {
            self.error.clone_from(&other.error);
        }
    }
}

impl LabelCounts {
    /// The counts of a single row.
    fn of_row(label: Option<&Value<'_>>, sum: i128) -> Self {
        LabelCounts {
            rows: 1,
            labelled: label.is_some().into(),
            positives: (label == Some(&Value::Bool(true))).into(),
            sum,
        }
    }

    pub(super) fn has_both_classes(self) -> bool {
        0 < self.positives && self.positives < self.labelled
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
        update(&mut self.rules, rule, |sums| {
            sums[0] += hits[0];
            sums[1] += hits[1];
        });
    }

    fn merge(&mut self, other: &DecisionCounts) {
        for (outcomes, counts) in other.cells() {
            self.add_cell(outcomes, counts);
        }
        for (rule, hits) in &other.rules {
            self.add_hits(rule, *hits);
        }
    }
}

/// Changes an entry, which begins as the default. Unlike `BTreeMap::entry`, this allocates the key only if it
/// is new.
fn update<V: Default>(map: &mut BTreeMap<String, V>, key: &str, change: impl FnOnce(&mut V)) {
    match map.get_mut(key) {
        Some(value) => change(value),
        None => change(map.entry(key.to_owned()).or_default()),
    }
}
