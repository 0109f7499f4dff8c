//! Limits on the memory of instances: of each, and of all on a node.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use wasmi::{ResourceLimiter, errors::LimiterError};

use super::MAX_MEMORY_BYTES;
use embergrid_base::types::{Error, Result};

/// The most elements of an instance's table.
const MAX_TABLE_ELEMENTS: usize = 16_384;
/// An estimate of what an instance takes beside its linear memory: functions, table, globals and stack, at their limits.
const OVERHEAD_BYTES: usize = 1 << 20;

/// The memory that all instances of a node share. Clones share it too.
#[derive(Clone, Debug)]
pub struct MemoryBudget {
    free: Arc<Semaphore>,
    bytes: usize,
}

impl MemoryBudget {
    /// A budget of so many bytes, but at least enough for two instances of the largest size.
    pub fn new(bytes: usize) -> Self {
        let bytes = bytes.max(2 * (MAX_MEMORY_BYTES + OVERHEAD_BYTES));
        MemoryBudget { free: Arc::new(Semaphore::new(bytes)), bytes }
    }

    /// Whether more than half of it is in use.
    pub fn is_scarce(&self) -> bool {
        self.free.available_permits() < self.bytes / 2
    }

    fn take(&self, bytes: usize) -> Result<OwnedSemaphorePermit> {
        self.free.clone().try_acquire_many_owned(bytes as u32).map_err(|_| {
            Error::overloaded(format!(
                "the processors on this node have reached their limit of {} MiB",
                self.bytes >> 20
            ))
            .hint("retry in a moment")
        })
    }
}

/// The memory of one instance. Growth beyond a limit is a trap, because most allocators would only abort without a reason.
#[derive(Debug)]
pub(super) struct Limiter {
    budget: MemoryBudget,
    held: OwnedSemaphorePermit,
    /// The reason for the trap that it has caused.
    pub(super) refusal: Option<Error>,
}

impl Limiter {
    pub(super) fn new(budget: &MemoryBudget) -> Result<Self> {
        Ok(Limiter { held: budget.take(OVERHEAD_BYTES)?, budget: budget.clone(), refusal: None })
    }

    fn grow_to(&mut self, bytes: usize) -> Result<()> {
        if bytes > MAX_MEMORY_BYTES {
            return Err(Error::invalid(format!(
                "it needs more than {} MiB of memory",
                MAX_MEMORY_BYTES >> 20
            ))
            .hint("allocate less, or reduce the module's initial memory"));
        }
        let missing = (bytes + OVERHEAD_BYTES).saturating_sub(self.held.num_permits());
        self.budget.take(missing).map(|more| self.held.merge(more))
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
