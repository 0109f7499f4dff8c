//! Step budgets, which bound the work of expressions.
//!
//! Expressions come from users and run on threads that also serve other requests. So every operation spends
//! *steps* from a budget, roughly one for each nanosecond that it takes, and fails once the budget is
//! exhausted. Steps are counted, not timed, so the same row costs the same on every machine.

use std::cell::Cell;

/// The most steps that the expressions on one row may take. It is enough to search a row of the greatest size
/// several times.
pub const MAX_ROW_STEPS: u64 = 4_000_000;
/// The length of a time slice: the steps that a thread spends before it lets other work run. They take about
/// a millisecond.
pub const SLICE_STEPS: u64 = 1_000_000;

/// The work that may still be done, in steps of about a nanosecond.
#[derive(Debug)]
pub struct StepBudget {
    total: u64,
    left: Cell<u64>,
}

impl StepBudget {
    /// A budget of this many steps.
    pub const fn new(steps: u64) -> Self {
        StepBudget { total: steps, left: Cell::new(steps) }
    }

    /// The budget of all expressions that are evaluated on one row together.
    #[inline]
    pub const fn for_row() -> Self {
        StepBudget::new(MAX_ROW_STEPS)
    }

    /// Spends steps. If fewer are left, it returns false and empties the budget.
    #[inline]
    pub fn spend(&self, steps: u64) -> bool {
        let left = self.left.get().checked_sub(steps);
        self.left.set(left.unwrap_or_default());
        left.is_some()
    }

    /// The steps spent so far.
    pub fn spent(&self) -> u64 {
        self.total - self.left.get()
    }

    /// Whether no steps are left.
    pub fn is_exhausted(&self) -> bool {
        self.left.get() == 0
    }
}
