//! The second phase of a query, on the node that was asked: partial results in, the result out.

use std::sync::Arc;

use embergrid_base::row::tuple;
use embergrid_definitions::expr::{Source, StepBudget, TURN_STEPS};
use embergrid_types::Result;

use super::{Batch, Partial, Plan, groups::MergedGroups, sorter::Sorter};

/// Merges the partial results of one query. Call [`merge`](Self::merge) for each of them, then
/// [`drain`](Self::drain) until it [is empty](Self::is_empty).
#[derive(Debug)]
pub struct Merger {
    plan: Arc<Plan>,
    groups: MergedGroups,
    sorted: Sorter,
    rows_wanted: u64,
    /// The rest of `OFFSET`.
    rows_to_skip: u64,
}

impl Merger {
    /// A merger that has seen no rows.
    pub fn new(plan: Arc<Plan>) -> Self {
        Merger {
            groups: plan.select().grouping.as_ref().map(MergedGroups::new).unwrap_or_default(),
            sorted: Sorter::default(),
            rows_wanted: plan.select().rows_needed().unwrap_or(u64::MAX),
            rows_to_skip: plan.select().offset,
            plan,
        }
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
    /// `internal` if it is of another plan.
    pub fn merge(&mut self, Partial { mut rows, sorted, groups }: Partial) -> Result<Batch> {
        self.groups.merge(groups)?;
        self.sorted.merge(sorted, self.plan.select().rows_needed());
        let columns = self.plan.select().outputs.len();
        let mut rows = rows.split_to(self.rows_wanted, columns)?;
        self.rows_wanted -= rows.rows();
        self.rows_to_skip -= rows.split_to(self.rows_to_skip, columns)?.rows();
        Ok(rows)
    }

    /// Returns the next rows, of about `max_bytes`. While groups are still being finished, a turn at a time,
    /// or rows are skipped, there are none.
    ///
    /// # Errors
    /// `invalid` if a sum overflows, a joined text is too long, or an expression on a group fails.
    pub fn drain(&mut self, max_bytes: usize) -> Result<Batch> {
        self.finish_groups()?;
        let mut batch = Batch::default();
        let mut bytes = 0;
        while self.groups.is_empty()
            && bytes < max_bytes
            && let Some(row) = self.sorted.pop()
        {
            bytes += row.len();
            match self.rows_to_skip.checked_sub(1) {
                Some(rest) => self.rows_to_skip = rest,
                None => batch.push(&row),
            }
        }
        Ok(batch)
    }

    /// Moves groups to the sorter for one turn. Without `ORDER BY` all rows tie there.
    fn finish_groups(&mut self) -> Result<()> {
        let select = self.plan.select();
        let turn = StepBudget::new(TURN_STEPS);
        let Some(grouping) = &select.grouping else { return Ok(()) };
        while !turn.is_exhausted()
            && let Some(group) = self.groups.pop()
        {
            turn.spend(group.bytes() as u64);
            let finished = group.finish(grouping)?;
            let values = tuple::values(&finished)?;
            let steps = StepBudget::for_row();
            let source = Source::group(&values, &steps);
            if grouping.having.as_ref().map_or(Ok(true), |having| having.matches(&source))? {
                self.sorted.add(select, &source)?;
            }
            turn.spend(steps.spent());
        }
        Ok(())
    }
}
