//! The memory budget for the groups and sorted rows of all queries at a node.

use embergrid_base::types::{BytePool, ByteShare, Error, Result, Shortage};
use embergrid_core::catalog::supervisor::MemoryUse;
use embergrid_node::runtime::Grid;

/// A share grows by multiples of this.
const STEP_BYTES: usize = 16 << 10;

/// The [allowance](allowance_of) as a fraction (1/n) of the memory limit.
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
pub(super) struct QueryMemory(BytePool);

/// The memory of one query. It is released on drop.
pub(super) struct MemoryShare(ByteShare);

impl QueryMemory {
    /// An empty share, whose budget follows from the node's memory at this moment.
    pub(super) fn share(&self, grid: &Grid) -> MemoryShare {
        let memory = grid.memory().get(&grid.me()).copied().unwrap_or_default();
        self.share_of(memory)
    }

    /// The budget is half of the memory that would be free without queries, which leaves the other half to writes.
    fn share_of(&self, MemoryUse { used, limit, .. }: MemoryUse) -> MemoryShare {
        let others = used.saturating_sub(self.0.used() as u64);
        let free = limit.unwrap_or(u64::MAX).saturating_sub(others);
        let budget = (free / 2).max(allowance_of(limit));
        MemoryShare(self.0.share(budget as usize))
    }
}

impl MemoryShare {
    /// Holds at least `bytes` from now on.
    ///
    /// # Errors
    /// `invalid` if that alone exceeds the budget, and `overloaded` if it does with the other queries.
    #[inline]
    pub(super) fn grow_to(&mut self, bytes: usize) -> Result<()> {
        if bytes <= self.0.bytes() { Ok(()) } else { self.grow(bytes.next_multiple_of(STEP_BYTES)) }
    }

    fn grow(&self, bytes: usize) -> Result<()> {
        let Err(shortage) = self.0.grow(bytes - self.0.bytes()) else { return Ok(()) };
        let limit = format!(
            "the {:.1} MiB that a node has free for groups and sorting",
            self.0.limit() as f64 / 1_048_576.0
        );
        Err(match shortage {
            Shortage::TooLarge => Error::invalid(format!("the query needs more than {limit}"))
                .hint("narrow it with WHERE, give ORDER BY a LIMIT, or raise `node.memory_limit`"),
            Shortage::Exhausted => Error::overloaded(format!("the running queries need more than {limit}"))
                .hint("retry in a moment, narrow the query with WHERE, or raise `node.memory_limit`"),
        })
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
