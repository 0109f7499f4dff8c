//! The memory budget for the groups and sorted rows of all queries at a node.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering::Relaxed},
};

use embergrid_base::types::{Error, Result};
use embergrid_core::catalog::supervisor::MemoryUse;
use embergrid_node::runtime::Grid;

/// A share grows by multiples of this.
const STEP_BYTES: u64 = 16 << 10;

/// The [allowance](allowance_of) is one in so many bytes of the memory limit.
const ALLOWANCE_DIVISOR: u64 = 64;

/// The bytes that each of groups, pages and cursors may take even on a full node, so that a query can find out what has filled it.
pub(super) fn allowance_of(limit: Option<u64>) -> u64 {
    limit.unwrap_or(u64::MAX) / ALLOWANCE_DIVISOR
}

/// The [allowance](allowance_of) at this node.
pub(super) fn allowance(grid: &Grid) -> usize {
    allowance_of(grid.memory().get(&grid.me()).and_then(|memory| memory.limit)) as usize
}

/// The bytes that all shares hold.
#[derive(Clone, Default)]
pub(super) struct QueryMemory(Arc<AtomicU64>);

/// The memory of one query. It is released on drop.
pub(super) struct MemoryShare {
    all: QueryMemory,
    bytes: u64,
    /// The limit for all shares together.
    budget: u64,
}

impl QueryMemory {
    /// An empty share, whose budget follows from the node's memory at this moment.
    pub(super) fn share(&self, grid: &Grid) -> MemoryShare {
        let memory = grid.memory().get(&grid.me()).copied().unwrap_or_default();
        self.share_of(memory)
    }

    /// The budget is half of the memory that would be free without queries, which leaves the other half to writes.
    fn share_of(&self, MemoryUse { used, limit, .. }: MemoryUse) -> MemoryShare {
        let others = used.saturating_sub(self.0.load(Relaxed));
        let free = limit.unwrap_or(u64::MAX).saturating_sub(others);
        let budget = (free / 2).max(allowance_of(limit));
        MemoryShare { all: self.clone(), bytes: 0, budget }
    }
}

impl MemoryShare {
    /// Holds at least `bytes` from now on.
    ///
    /// # Errors
    /// `invalid` if that alone exceeds the budget, and `overloaded` if it does with the other queries.
    #[inline]
    pub(super) fn grow_to(&mut self, bytes: usize) -> Result<()> {
        if bytes as u64 <= self.bytes {
            Ok(())
        } else {
            self.grow((bytes as u64).next_multiple_of(STEP_BYTES))
        }
    }

    fn grow(&mut self, bytes: u64) -> Result<()> {
        let add = |all: u64| Some(all + bytes - self.bytes).filter(|all| *all <= self.budget);
        if self.all.0.fetch_update(Relaxed, Relaxed, add).is_ok() {
            self.bytes = bytes;
            return Ok(());
        }
        let limit = format!(
            "the {:.1} MiB that a node has free for groups and sorting",
            self.budget as f64 / 1_048_576.0
        );
        Err(match bytes > self.budget {
            true => Error::invalid(format!("the query needs more than {limit}"))
                .hint("narrow it with WHERE, give ORDER BY a LIMIT, or raise `node.memory_limit`"),
            false => Error::overloaded(format!("the running queries need more than {limit}"))
                .hint("retry in a moment, narrow the query with WHERE, or raise `node.memory_limit`"),
        })
    }
}

impl Drop for MemoryShare {
    fn drop(&mut self) {
        self.all.0.fetch_sub(self.bytes, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use embergrid_base::types::Class;

    #[test]
    fn queries_share_half_of_the_free_memory() {
        let memory = QueryMemory::default();
        let share = |used: u64| {
            memory.share_of(MemoryUse { used: used << 20, limit: Some(64 << 20), ..Default::default() })
        };
        assert_eq!(share(44).grow_to(11 << 20).unwrap_err().class, Class::Invalid);
        let mut first = share(44);
        first.grow_to(6 << 20).unwrap();
        assert_eq!(share(50).grow_to(5 << 20).unwrap_err().class, Class::Overloaded);
        share(50).grow_to(4 << 20).unwrap();
        drop(first);
        share(44).grow_to(10 << 20).unwrap();
        share(70).grow_to(1 << 20).unwrap();
    }
}
