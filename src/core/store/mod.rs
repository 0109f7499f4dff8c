//! The row store of a partition: an in-memory hash table for each map, with one writer and many readers.
//!
//! Each replica of a partition has one store. The replica applies committed log entries to it through the
//! [`Writer`]. Any thread may read it through a [`Reader`], without sending a message to the replica. A row
//! is stored as a [`Record`]: packed bytes behind a reference-counted handle.
//!
//! Only the primary may serve reads, and only while it holds a *lease*: a promise, limited in time, that no
//! other replica takes over. A *tenure* is an uninterrupted period in which one replica is the primary.
//!
//! Architecture invariants:
//! - The store holds committed rows only. Uncommitted ones are in `partition`.
//! - A [`Reader`] checks its lease after the read. It belongs to one tenure of a primary and cannot use the
//!   lease of a later one. Before the read it checks that the tenure has had a lease at all: until then, a
//!   new primary may lack rows that its predecessor has committed.
//! - A [`Reader`] returns no *overdue* row: one whose expiry time had already passed when the primary got its
//!   lease, or regained it after a lapse.
//! - No lock is held when a call returns: rows are returned as reference-counted handles. Only a
//!   [`TableScan`] lends rows under a lock, a small batch at a time.

mod affinity_index;
mod ages;
mod counted;
mod lease;
mod lineage;
mod packed;
mod prefetch;
mod queue;
mod reader;
mod record;
mod record_ref;
mod scan;
mod source_tag;
mod summary;
mod table;
mod table_reader;
#[cfg(test)]
mod tests;
mod uses;
mod writer;

use std::{collections::BTreeMap, sync::Arc};

pub use affinity_index::AffinityIndex;
use embergrid_types::MapId;
pub use lineage::{Lineage, MAX_LINEAGE};
pub use packed::Malformed;
use parking_lot::RwLock;
pub(crate) use prefetch::RowPrefetch;
pub use prefetch::{PREFETCH_BATCH, prefetch};
pub use reader::{Cursor, NotServing, Reader};
pub use record::{Parts, Record};
pub use record_ref::RecordRef;
pub use scan::TableScan;
pub use source_tag::SourceTag;
pub use table::KeyHash;
pub(crate) use table::SHARDS;
pub use table_reader::TableReader;
pub use writer::Writer;

/// The tables of a store, by map. There are so few that a B-tree is the fastest container.
type Tables = BTreeMap<MapId, Arc<table::Table>>;

/// The state that the writer and the readers of one replica share.
struct Shared {
    seed: table::Seed,
    tables: RwLock<Tables>,
}

impl Shared {
    fn new(seed: u64) -> Self {
        Shared { seed: table::Seed(seed), tables: RwLock::new(Tables::new()) }
    }
}
