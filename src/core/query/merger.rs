//! The second phase of a query, on the node that the client has asked: combines the partial results of the
//! primaries into the result.
//!
//! The rows of a query without groups and order are passed on as they arrive. Sorted rows and groups are held
//! until the last partial result is in. The groups are then finished, filtered by `HAVING` and moved to the
//! sorter, from which the result is drained.

use std::sync::Arc;

use embergrid_base::row::tuple;
use embergrid_definitions::expr::{RowInput, SLICE_STEPS, StepBudget};
use embergrid_types::Result;

use super::{
    Batch, Partial, Plan,
    groups::MergedGroups,
    sorter::{Sorter, TieBreak},
};

/// Merges the partial results of one query. Call [`merge`](Self::merge) for each of them, then
/// [`drain`](Self::drain) until it [is empty](Self::is_empty).
#[derive(Debug)]
pub struct Merger {
    plan: Arc<Plan>,
    groups: MergedGroups,
    sorted: Sorter,
    /// The number of rows up to the end of `LIMIT` that have not arrived yet, including those that `OFFSET`
    /// skips.
    rows_wanted: u64,
    /// The number of rows that `OFFSET` has yet to skip.
    rows_to_skip: u64,
}

impl Merger {
    /// A merger that has seen no rows.
    pub fn new(plan: Arc<Plan>) -> Self {
        let select = plan.select();
        let groups = select.grouping.as_ref().map(MergedGroups::new).unwrap_or_default();
        let rows_wanted = select.rows_needed().unwrap_or(u64::MAX);
        let rows_to_skip = select.offset;
        Merger { plan, groups, sorted: Sorter::default(), rows_wanted, rows_to_skip }
    }

    /// The result of a `SELECT` without `FROM`: one row at most.
    ///
    /// # Errors
    /// `invalid` if an expression fails.
    pub fn without_map(plan: Plan) -> Result<Batch> {
        let partial = plan.without_map()?;
        let mut merger = Merger::new(Arc::new(plan));
        let rows = merger.merge(partial)?;
        if merger.is_empty() { Ok(rows) } else { merger.drain(usize::MAX) }
    }

    /// The number of rows that [`merge`](Self::merge) may still take. At 0, the scan can stop.
    pub fn rows_wanted(&self) -> u64 {
        self.rows_wanted
    }

    /// An estimate of its memory, in bytes.
    pub fn bytes(&self) -> usize {
        self.groups.bytes() + self.sorted.bytes()
    }

    /// Whether it holds neither groups nor rows.
    pub fn is_empty(&self) -> bool {
        self.groups.is_empty() && self.sorted.is_empty()
    }

    /// Takes a partial result, and returns the rows that need not wait for the others.
    ///
    /// # Errors
    /// `internal` if the partial result is of another plan.
    pub fn merge(&mut self, partial: Partial) -> Result<Batch> {
        let Partial { mut rows, sorted, groups } = partial;
        self.groups.merge(groups)?;
        self.sorted.merge(sorted, self.plan.select().rows_needed());

        // Drop the rows beyond `LIMIT`, and then those before `OFFSET`.
        let columns = self.plan.select().outputs.len();
        let mut wanted = rows.split_to(self.rows_wanted, columns)?;
        self.rows_wanted -= wanted.rows();
        let skipped = wanted.split_to(self.rows_to_skip, columns)?;
        self.rows_to_skip -= skipped.rows();
        Ok(wanted)
    }

    /// Returns the next rows, of about `max_bytes`.
    ///
    /// A call does a bounded amount of work, so the batch may be empty although more rows follow. That
    /// happens while groups are still being finished, and while `OFFSET` skips rows.
    ///
    /// # Errors
    /// `invalid` if a sum overflows, a joined text is too long, or an expression on a group fails.
    pub fn drain(&mut self, max_bytes: usize) -> Result<Batch> {
        // No row can be returned before all groups are in the sorter, since any of them may come first.
        self.finish_groups()?;
        if !self.groups.is_empty() {
            return Ok(Batch::default());
        }

        let mut batch = Batch::default();
        let mut bytes = 0;
        while bytes < max_bytes
            && let Some(row) = self.sorted.pop()
        {
            bytes += row.len();
            if self.rows_to_skip > 0 {
                self.rows_to_skip -= 1;
            } else {
                batch.push(&row);
            }
        }
        Ok(batch)
    }

    /// Finishes groups and moves them to the sorter, until it has done the work of one time slice, which is
    /// counted in steps. Without `ORDER BY` the groups go there too, and all tie.
    fn finish_groups(&mut self) -> Result<()> {
        let select = self.plan.select();
        let Some(grouping) = &select.grouping else { return Ok(()) };

        let slice = StepBudget::new(SLICE_STEPS);
        while !slice.is_exhausted()
            && let Some(group) = self.groups.pop()
        {
            // The work of finishing a group grows with its size, as for the values of a median.
            slice.spend(group.bytes() as u64);
            let finished = group.finish(grouping)?;
            let values = tuple::values(&finished)?;

            let steps = StepBudget::for_row();
            let row_input = RowInput::group(&values, &steps);
            let is_selected = match &grouping.having {
                Some(having) => having.matches(&row_input)?,
                None => true,
            };
            if is_selected {
                // The values of `GROUP BY` precede those of the aggregates.
                let keys = values.get(..grouping.keys.len()).unwrap_or(&values);
                self.sorted.add(select, &row_input, TieBreak::Group(keys))?;
            }
            slice.spend(steps.spent());
        }
        Ok(())
    }
}
