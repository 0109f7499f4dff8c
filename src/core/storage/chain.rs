//! The log's bookkeeping for one partition: the kinds of its records, their chain, and the segments that it
//! needs.
//!
//! All partitions of a node share one write-ahead log, in files called *segments*. The records of one
//! partition form a *chain*, a linked list in which each record has the address ([`Lsn`]) of the one before.
//! A chain can only be followed backwards, so [`Chain`] keeps a sparse index from which a reader of old
//! entries starts near its goal.

use std::{collections::VecDeque, ops::Range};

use embergrid_types::{CatalogVersion, Position, Seq};
use serde::{Deserialize, Serialize};

use super::record::Lsn;
use crate::partition::Entry;

/// The bytes of a partition's records between two points of its index.
const INDEX_EVERY_BYTES: usize = 16 << 10;

/// The body of a record of the log. Entries are written packed, and unpacked when they are read.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Logged<E = Entry> {
    /// An entry, and the commit point when it was appended.
    Entry(E, Seq),
    /// Begins a chain with an empty replica at this position.
    Begin(Position),
    /// Begins a chain that counts only once a snapshot names it. Until then, recovery skips its records.
    Anchor,
    /// The replica is given up, and its chain ends.
    Discard,
    /// The commit point has advanced without another entry. This record names the last record of the chain,
    /// but is not part of the chain.
    Committed(Seq),
}

/// The ends of a partition's chain of records, and its sparse index.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Chain {
    /// The first record, which distinguishes this chain from earlier and later ones of the partition.
    pub(super) first: Lsn,
    pub(super) last: Lsn,
    /// The addresses of some of the entries, sorted by seq.
    index: VecDeque<(Seq, Lsn)>,
    /// The bytes that were appended since the last point of the index.
    unindexed_bytes: usize,
}

impl Chain {
    pub(super) fn new(first: Lsn) -> Self {
        Chain { first, last: first, index: VecDeque::new(), unindexed_bytes: 0 }
    }

    /// Notes that the entry at `seq` was appended, as a record of `bytes` at `lsn`.
    pub(super) fn push(&mut self, seq: Seq, lsn: Lsn, bytes: usize) {
        // After a failover, an entry may replace uncommitted ones: the one with its seq, and all later ones.
        while self.index.back().is_some_and(|(indexed, _)| *indexed >= seq) {
            self.index.pop_back();
        }

        self.last = lsn;
        self.unindexed_bytes += bytes;
        if self.unindexed_bytes >= INDEX_EVERY_BYTES {
            self.unindexed_bytes = 0;
            self.index.push_back((seq, lsn));
        }
    }

    /// The nearest indexed record after the entry at `seq`, or else the last record.
    pub(super) fn after(&self, seq: Seq) -> Lsn {
        let next = self.index.partition_point(|(indexed, _)| *indexed <= seq);
        self.index.get(next).map_or(self.last, |(_, lsn)| *lsn)
    }

    /// Drops the points of the index that lie before `segment`, because those segments are deleted.
    pub(super) fn trim(&mut self, segment: u32) {
        let deleted = self.index.partition_point(|(_, lsn)| lsn.segment() < segment);
        self.index.drain(..deleted);
    }
}

/// The log's state for one partition.
#[derive(Clone, Debug, Default)]
pub(super) struct Slot {
    /// The partition's current chain; `None` while nothing of it is logged.
    pub(super) chain: Option<Chain>,
    /// The first record that its recovery needs. No segment from there on may be deleted. `None` if its
    /// snapshot has everything.
    pub(super) pin: Option<Lsn>,
    /// Its last [`Logged::Committed`] record. That is not part of the chain, but recovery needs it if the
    /// snapshot is older.
    pub(super) last_commit: Lsn,
    /// The number of its snapshots that are taken, but not written yet.
    pub(super) saving: u32,
    /// The last purge that all of those snapshots have applied. A purge deletes erased data from the disk,
    /// and is named by the catalog version that began it.
    pub(super) saving_purged: CatalogVersion,
    /// The last purge that its replica has applied.
    pub(super) purged: CatalogVersion,
    /// A file that its recovery needs is gone, so a new snapshot is due.
    pub(super) is_due: bool,
    /// The segments that are kept while the partition is damaged, because an operator may yet repair them.
    pub(super) held: Option<Range<u32>>,
}

/// The smallest range that covers the segments which are kept for all damaged partitions.
pub(super) fn held_by(slots: &[Slot]) -> Range<u32> {
    let held = slots.iter().filter_map(|slot| slot.held.clone());
    held.reduce(|all, range| all.start.min(range.start)..all.end.max(range.end)).unwrap_or(0..0)
}
