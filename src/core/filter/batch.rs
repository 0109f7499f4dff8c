//! The fast path of a scan: evaluates a query's condition and expressions on batches of borrowed rows.
//!
//! The rows of a batch are valid only under the lock of their shard, for which a writer may be waiting. So
//! the work for a batch has a small budget, and the fast path takes only the rows that it can *settle* within
//! it: those that do not satisfy the condition, and those that the query can use up at once, as by adding
//! them to a sum. It returns the handles of all other rows. The caller interprets those one by one, without
//! the lock, as if there were no fast path. So all errors, and all limits for a row, are the interpreter's.

use std::sync::Arc;

use embergrid_base::row::{RowRef, Schema};
use embergrid_definitions::expr::{
    BatchRow, Evaluation, Expr, LaneMask, MAX_LANES, Predicate, ScanProgram, StepBudget,
};
use embergrid_types::{KeyRef, Result};
use smallvec::SmallVec;

use crate::store::{Record, TableScan};

/// The budget of the expressions for one batch, in steps of about a nanosecond.
const BATCH_STEPS: u64 = 25_000;
/// The steps for locking a shard, whether or not it has rows.
const LOCK_STEPS: u64 = 100;
/// The steps for finding and settling a row, or for taking its handle.
const ROW_STEPS: u64 = 30;

/// The rows of a batch that satisfy the condition, with their values.
pub struct Matches<'a> {
    /// All rows of the batch, by lane.
    pub rows: &'a [&'a Record],
    /// The lanes of the matching rows, and the values in them.
    pub evaluation: &'a Evaluation<'a>,
}

/// Filters the batches of a [`TableScan`].
#[derive(Debug)]
pub struct BatchFilter {
    /// The program with the schema that reads the rows. Without one, no row is settled.
    program: Option<(ScanProgram, Arc<Schema>)>,
    /// Whether the matching rows are offered to the caller. If not, none of them is settled.
    offers_matches: bool,
    /// The most rows of the next batch. It adapts to the cost of the rows, so that a batch fits its budget.
    max_rows: usize,
}

impl BatchFilter {
    /// A filter by `condition`. With `values`, it computes those for the matching rows, and offers these rows
    /// to its caller. All expressions were compiled for `schema`, which is `None` for a plain map.
    pub fn new(
        schema: Option<&Arc<Schema>>,
        condition: Option<&Predicate>,
        values: Option<&[&Expr]>,
    ) -> Self {
        let program = match schema {
            Some(schema) if condition.is_some() || values.is_some() => {
                let program = ScanProgram::new(schema, condition, values.unwrap_or_default());
                program.map(|program| (program, schema.clone()))
            }
            _ => None,
        };
        BatchFilter { program, offers_matches: values.is_some(), max_rows: MAX_LANES }
    }

    /// Stops evaluating rows: from now on, none is settled.
    pub fn disable(&mut self) {
        self.program = None;
    }

    /// Reads the next batch of `scan`, and appends the rows that are not settled to `unsettled`. Returns the
    /// steps that this has taken.
    ///
    /// `settle` is offered the matching rows, under the lock of their shard. It returns the lanes of those
    /// that it has used up, and must take only some nanoseconds for each value.
    ///
    /// # Errors
    /// Those of `settle`. The rows of the batch are then lost.
    pub fn next_batch(
        &mut self,
        scan: &mut TableScan,
        unsettled: &mut Vec<Record>,
        settle: &mut dyn FnMut(&Matches<'_>) -> Result<LaneMask>,
    ) -> Result<u64> {
        let steps = StepBudget::new(BATCH_STEPS);
        let mut row_count = 0;
        let mut outcome = Ok(());
        scan.next_batch(self.max_rows, &mut |rows| {
            row_count = rows.len();
            outcome = self
                .unsettled_lanes(rows, &steps, settle)
                .map(|lanes| unsettled.extend(lanes.map(|lane| rows[lane].clone())));
        });
        outcome?;

        if steps.is_exhausted() {
            self.max_rows = row_count.div_ceil(2);
        } else if row_count == self.max_rows && steps.spent() < BATCH_STEPS / 4 {
            self.max_rows = MAX_LANES.min(2 * row_count);
        }
        Ok(LOCK_STEPS + ROW_STEPS * row_count as u64 + steps.spent())
    }

    /// Settles the rows that it can, and returns the lanes of the others.
    fn unsettled_lanes(
        &self,
        rows: &[&Record],
        steps: &StepBudget,
        settle: &mut dyn FnMut(&Matches<'_>) -> Result<LaneMask>,
    ) -> Result<LaneMask> {
        let all = LaneMask::all(rows.len());
        let Some((program, schema)) = &self.program else { return Ok(all) };

        let mut batch = SmallVec::<_, MAX_LANES>::new();
        let mut bytes = 0;
        for record in rows {
            // This fails for a row of a later schema, which was written after the query was compiled.
            let Ok(row) = RowRef::trusted(schema, record.value()) else { return Ok(all) };
            let key = if program.reads_key() { KeyRef::from_packed(record.key())? } else { KeyRef::I64(0) };
            batch.push(BatchRow::new(row, key, steps));
            bytes += record.size();
        }

        let Some(evaluation) = program.run(&batch, bytes, steps) else { return Ok(all) };
        let matches = Matches { rows, evaluation: &evaluation };
        let settled = if self.offers_matches { settle(&matches)? } else { LaneMask::default() };
        Ok(evaluation.matching.without(settled).union(evaluation.failed))
    }
}
