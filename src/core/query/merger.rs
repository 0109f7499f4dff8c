//! The second phase of a query, on the node that was asked: partial results in, the result out.

use super::{Batch, Partial, Plan, groups::MergedGroups, sorter::Sorter};
use crate::expr::{Source, StepBudget, TURN_STEPS};
use embergrid_base::types::Result;

/// Merges the partial results of one query. Call [`merge`](Self::merge) for each of them, then [`drain`](Self::drain) until it
/// [is empty](Self::is_empty).
#[derive(Debug)]
pub struct Merger {
    plan: Plan,
    groups: MergedGroups,
    sorted: Sorter,
    rows_wanted: u64,
}

impl Merger {
    /// A merger that has seen no rows.
    pub fn new(plan: Plan) -> Self {
        Merger {
            groups: plan.select().grouping.as_ref().map(MergedGroups::new).unwrap_or_default(),
            sorted: Sorter::default(),
            rows_wanted: plan.select().limit.unwrap_or(u64::MAX),
            plan,
        }
    }

    /// The number of rows that [`merge`](Self::merge) may still return. At 0, the scan can stop.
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
        self.sorted.merge(sorted, self.plan.select().limit);
        rows.truncate(self.rows_wanted, self.plan.select().outputs.len())?;
        self.rows_wanted -= rows.rows();
        Ok(rows)
    }

    /// Returns the next rows, of about `max_bytes`. While groups are still being finished, a turn at a time, there are none.
    ///
    /// # Errors
    /// `invalid` if a sum overflows, or an expression on a group fails.
    pub fn drain(&mut self, max_bytes: usize) -> Result<Batch> {
        self.finish_groups()?;
        let mut batch = Batch::default();
        while self.groups.is_empty()
            && batch.bytes() < max_bytes
            && let Some(row) = self.sorted.pop()
        {
            batch.push(&row);
        }
        Ok(batch)
    }

    /// Moves groups to the sorter for one turn. Without `ORDER BY` all rows tie there.
    fn finish_groups(&mut self) -> Result<()> {
        let (select, turn) = (self.plan.select(), StepBudget::new(TURN_STEPS));
        let Some(grouping) = &select.grouping else { return Ok(()) };
        while !turn.is_exhausted()
            && let Some(group) = self.groups.pop()
        {
            let (values, steps) = (group.values(grouping)?, StepBudget::for_row());
            let source = Source::group(&values, &steps);
            if grouping.having.as_ref().map_or(Ok(true), |having| having.matches(&source))? {
                self.sorted.add(select, &source)?;
            }
            turn.spend(steps.spent() + group.bytes() as u64);
        }
        Ok(())
    }
}
