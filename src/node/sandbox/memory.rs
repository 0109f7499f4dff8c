//! Limits on the memory of instances: of each, and of all on a node.

use wasmi::{ResourceLimiter, errors::LimiterError};

use super::MAX_MEMORY_BYTES;
use embergrid_base::types::{BytePool, ByteShare, Error, Result};

/// The most elements of an instance's table.
const MAX_TABLE_ELEMENTS: usize = 16_384;
/// An estimate of what an instance takes beside its linear memory: functions, table, globals and stack, at their limits.
const OVERHEAD_BYTES: usize = 1 << 20;

/// The least budget of a node. Half of it holds an instance of the largest size.
const MIN_BUDGET_BYTES: usize = 40 << 20;

/// The memory that all instances of a node share. Clones share it too.
#[derive(Clone, Debug)]
pub struct MemoryBudget {
    pool: BytePool,
    bytes: usize,
}

/// The part of a budget that one pool of instances may use: half, so that a faulty module leaves memory for the others.
#[derive(Clone, Debug)]
pub struct MemoryQuota {
    own: MemoryBudget,
    node: MemoryBudget,
}

impl MemoryBudget {
    /// A budget of `bytes`, but at least 40 MiB.
    pub fn new(bytes: usize) -> Self {
        MemoryBudget::exactly(bytes.max(MIN_BUDGET_BYTES))
    }

    fn exactly(bytes: usize) -> Self {
        MemoryBudget { pool: BytePool::default(), bytes }
    }

    /// A new, unused quota.
    pub fn quota(&self) -> MemoryQuota {
        MemoryQuota { own: MemoryBudget::exactly(self.quota_bytes()), node: self.clone() }
    }

    /// The size of each quota.
    pub fn quota_bytes(&self) -> usize {
        self.bytes / 2
    }

    /// Whether more than half of the budget is in use.
    pub fn is_scarce(&self) -> bool {
        self.bytes - self.pool.used() < self.bytes / 2
    }

    fn take(&self, bytes: usize, users: &str) -> Result<ByteShare> {
        let share = self.pool.share(self.bytes);
        share.grow(bytes).map_err(|_| {
            let limit = self.bytes >> 20;
            Error::overloaded(format!("{users} on this node have reached their limit of {limit} MiB"))
                .hint("retry in a moment")
        })?;
        Ok(share)
    }
}

impl MemoryQuota {
    fn take(&self, bytes: usize) -> Result<[ByteShare; 2]> {
        Ok([self.own.take(bytes, "its calls")?, self.node.take(bytes, "the processors")?])
    }
}

/// The memory of one instance. Growth beyond a limit is a trap, because most allocators would only abort without a reason.
#[derive(Debug)]
pub(super) struct Limiter {
    quota: MemoryQuota,
    /// The same number of bytes, of the quota and of the node's budget.
    held: [ByteShare; 2],
    /// The reason for the trap that this limiter has caused.
    pub(super) refusal: Option<Error>,
}

impl Limiter {
    pub(super) fn new(quota: &MemoryQuota) -> Result<Self> {
        Ok(Limiter { held: quota.take(OVERHEAD_BYTES)?, quota: quota.clone(), refusal: None })
    }

    fn grow_to(&mut self, bytes: usize) -> Result<()> {
        if bytes > MAX_MEMORY_BYTES {
            return Err(Error::invalid(format!(
                "it needs more than {} MiB of memory",
                MAX_MEMORY_BYTES >> 20
            ))
            .hint("allocate less, or reduce the module's initial memory"));
        }
        let missing = (bytes + OVERHEAD_BYTES).saturating_sub(self.held[0].bytes());
        self.held.iter_mut().zip(self.quota.take(missing)?).for_each(|(held, more)| held.merge(more));
        Ok(())
    }

    fn deny(&mut self, error: Error) -> LimiterError {
        self.refusal = Some(error);
        LimiterError::ResourceLimiterDeniedAllocation
    }
}

impl ResourceLimiter for Limiter {
    fn memory_growing(
        &mut self,
        _: usize,
        desired: usize,
        _: Option<usize>,
    ) -> std::result::Result<bool, LimiterError> {
        self.grow_to(desired).map(|()| true).map_err(|error| self.deny(error))
    }

    fn table_growing(
        &mut self,
        _: usize,
        desired: usize,
        _: Option<usize>,
    ) -> std::result::Result<bool, LimiterError> {
        if desired > MAX_TABLE_ELEMENTS {
            return Err(
                self.deny(Error::invalid(format!("its table needs more than {MAX_TABLE_ELEMENTS} elements")))
            );
        }
        Ok(true)
    }

    fn instances(&self) -> usize {
        1
    }

    fn tables(&self) -> usize {
        1
    }

    fn memories(&self) -> usize {
        1
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use embergrid_base::types::Class;

    #[test]
    fn one_pool_leaves_half_of_the_smallest_budget_to_the_others() {
        let budget = MemoryBudget::new(0);
        let largest = |quota: &MemoryQuota| {
            let mut limiter = Limiter::new(quota)?;
            limiter.grow_to(MAX_MEMORY_BYTES).map(|()| limiter)
        };
        let greedy = budget.quota();
        let first = largest(&greedy).unwrap();
        assert_eq!(largest(&greedy).unwrap_err().class, Class::Overloaded);
        let _other = largest(&budget.quota()).unwrap();
        assert!(largest(&budget.quota()).unwrap_err().message.contains("limit of 40 MiB"));
        drop(first);
        largest(&greedy).unwrap();
    }
}
