//! The interface through which a write reserves memory for long looked-up values (protocol rule 111).
//!
//! A lookup copies columns of another map's row into the row that is written, so a short request can grow
//! into a long row. The write reserves that memory before it fetches the values. The node's budget implements
//! the trait.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use std::{any::Any, fmt::Debug};

/// A node's memory budget, as its partitions see it. It only counts bytes, and never waits.
pub trait LookupMemory: Debug + Send + Sync {
    /// Reserves bytes until the permit is dropped. Returns `None` if they are not free now.
    fn try_reserve(&self, bytes: usize) -> Option<MemoryPermit>;
}

/// A reservation of [`LookupMemory`], which ends when it is dropped.
pub type MemoryPermit = Box<dyn Any + Send + Sync>;
