//! Runs one batch of rows through both sides of a comparison: the baseline and the candidate revision of a
//! binding, the definition that scores a map with a model.
//!
//! Shadows (on live writes) and backtests (on stored rows) share this code. A *case* is one row to compare.
//! These runs do not count in the metrics of the models.

use std::{borrow::Cow, time::Duration};

use embergrid_base::row::RowRef;
use embergrid_core::{
    binding::Scores,
    comparison::{Case, Contender, Evaluated, Pairing, Summary},
};
use embergrid_types::{Error, KeyRef, Result};

use crate::{
    runtime::clock::thread_cpu_time,
    scoring::{Models, score_rows},
};

const MAX_ROWS: u128 = 256;

/// Adaptive batch size: the rows that take about a target time, judging by the batch before. It starts at
/// one.
#[derive(Clone, Copy, Debug)]
pub(super) struct BatchSize(usize);

impl Default for BatchSize {
    fn default() -> Self {
        BatchSize(1)
    }
}

impl BatchSize {
    /// The number of rows: 1 to 256.
    pub(super) fn rows(self) -> usize {
        self.0
    }

    /// The size after `rows` rows have taken `cost`.
    pub(super) fn after(rows: usize, cost: Duration, target: Duration) -> Self {
        BatchSize(
            (rows as u128 * target.as_nanos()).div_ceil(cost.as_nanos().max(1)).clamp(1, MAX_ROWS) as usize
        )
    }
}

/// The result of `work`, and its CPU time.
pub(super) fn measured<T>(work: impl FnOnce() -> T) -> (T, Duration) {
    let start = thread_cpu_time();
    (work(), thread_cpu_time().saturating_sub(start))
}

/// Runs both sides on the cases and adds the results to the summary. `observe` is called with the baseline's
/// and the candidate's result for each case that the summary counts.
pub(super) fn compare(
    models: &Models,
    pairing: &Pairing,
    cases: &[Case],
    summary: &mut Summary,
    mut observe: impl FnMut(&Case, &[Result<Evaluated<'_>>; 2]),
) {
    let cases = &with_earlier_scores(models, pairing, cases)[..];
    // A comparison without a baseline takes the results that were served to the rows.
    let run = |side: Option<&Contender>| -> Vec<_> {
        let Some(side) = side else { return cases.iter().map(|case| pairing.served(case)).collect() };
        let scored = cases.iter().zip(score(models, pairing, side, cases));
        scored.map(|(case, scores)| pairing.evaluate(side, case, &scores?)).collect()
    };

    // The sides run in random order, because the first one pays for cold caches.
    let mut sides = [pairing.baseline.as_ref(), Some(&pairing.candidate)];
    let first = fastrand::usize(..2);
    sides.swap(0, first);
    let mut runs = sides.map(|side| measured(|| run(side)));
    runs.swap(0, first);
    let [(baseline, baseline_cost), (candidate, candidate_cost)] = runs;

    summary.add_cost([baseline_cost, candidate_cost]);
    for (case, results) in cases.iter().zip(baseline.into_iter().zip(candidate).map(<[_; 2]>::from)) {
        if summary.add(pairing, case, &results) {
            observe(case, &results);
        }
    }
}

/// Completes the cases with the scores of earlier bindings in a chain of models, which the sides read as
/// inputs. These scores are computed once for both sides.
fn with_earlier_scores<'c>(models: &Models, pairing: &Pairing, cases: &'c [Case]) -> Cow<'c, [Case]> {
    let mut cases = Cow::Borrowed(cases);
    for binding in pairing.earlier() {
        let waiting: Vec<_> =
            cases.to_mut().iter_mut().filter(|case| pairing.awaits(case, binding)).collect();
        let rows = waiting.iter().map(|case| case.record.unpack(&pairing.schema));
        let results = score_rows(models, binding, rows).unwrap_or_default();
        for (case, scores) in waiting.into_iter().zip(results) {
            pairing.complete(case, &scores.unwrap_or_default());
        }
    }
    cases
}

/// The scores of each case by all models of a side; empty ones if it has none.
fn score(models: &Models, pairing: &Pairing, side: &Contender, cases: &[Case]) -> Vec<Result<Scores>> {
    side.models().fold(vec![Ok(Scores::new()); cases.len()], |earlier, binding| {
        let rows =
            cases.iter().zip(&earlier).map(|(case, scores)| pairing.with_scores(case, &scores.clone()?));
        let rows: Vec<_> = rows.collect();

        let inputs = rows.iter().zip(cases).map(|(row, case)| {
            let row = RowRef::trusted(&pairing.schema, row.as_ref().map_err(Error::clone)?)?;
            Ok((row, KeyRef::from_packed(case.record.key())?))
        });
        let own = score_rows(models, binding, inputs).unwrap_or_else(|error| vec![Err(error); cases.len()]);

        earlier
            .into_iter()
            .zip(own)
            .map(|(earlier, own)| Ok(earlier?.into_iter().chain(own?).collect()))
            .collect()
    })
}
