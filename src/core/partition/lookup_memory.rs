//! The memory of the long values that writes look up (protocol rule 111).

use std::{any::Any, fmt::Debug};

/// A node's memory budget, as its partitions see it. It only counts bytes, and never waits.
pub trait LookupMemory: Debug + Send + Sync {
    /// Reserves bytes until the permit is dropped. Returns `None` if they are not free now.
    fn try_reserve(&self, bytes: usize) -> Option<MemoryPermit>;
}

/// A reservation of [`LookupMemory`], which ends when it is dropped.
pub type MemoryPermit = Box<dyn Any + Send + Sync>;
