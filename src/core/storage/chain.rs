//! The records of one partition in the log, and a sparse index of them.

use std::{collections::VecDeque, ops::Range};

use embergrid_types::{CatalogVersion, Position, Seq};
use serde::{Deserialize, Serialize};

use super::record::Lsn;
use crate::partition::Entry;

/// Bytes of a partition's records from one point of the index to the next.
const INDEX_EVERY_BYTES: usize = 16 << 10;

/// The body of a record of the log. Entries are written packed, and unpacked when they are read.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Logged<E = Entry> {
    /// An entry, and the commit point when it was appended.
    Entry(E, Seq),
    /// A chain begins with an empty replica.
    Begin(Position),
    /// A chain begins that counts once a snapshot names it.
    Anchor,
    /// The replica is given up.
    Discard,
    /// The commit point has moved on without another entry. It names the last record of the chain, and is no
    /// part of it.
    Committed(Seq),
}

/// A chain of records.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Chain {
    /// Its first record, which tells it from others.
    pub(super) first: Lsn,
    pub(super) last: Lsn,
    /// Some of its entries, by seq.
    index: VecDeque<(Seq, Lsn)>,
    unindexed_bytes: usize,
}

impl Chain {
    pub(super) fn new(first: Lsn) -> Self {
        Chain { first, last: first, index: VecDeque::new(), unindexed_bytes: 0 }
    }

    /// Records an appended entry, which may replace others.
    pub(super) fn push(&mut self, seq: Seq, at: Lsn, bytes: usize) {
        while self.index.back().is_some_and(|(indexed, _)| *indexed >= seq) {
            self.index.pop_back();
        }
        self.last = at;
        self.unindexed_bytes += bytes;
        if self.unindexed_bytes >= INDEX_EVERY_BYTES {
            self.unindexed_bytes = 0;
            self.index.push_back((seq, at));
        }
    }

    /// The nearest known record after the entry at `seq`.
    pub(super) fn after(&self, seq: Seq) -> Lsn {
        let next = self.index.partition_point(|(indexed, _)| *indexed <= seq);
        self.index.get(next).map_or(self.last, |(_, at)| *at)
    }

    /// The segments before this one are deleted.
    pub(super) fn trim(&mut self, segment: u32) {
        self.index.drain(..self.index.partition_point(|(_, at)| at.segment() < segment));
    }
}

/// The log's state for one partition.
#[derive(Clone, Debug, Default)]
pub(super) struct Slot {
    /// None while nothing of it is logged.
    pub(super) chain: Option<Chain>,
    /// The start of its recovery; none if its snapshot has everything.
    pub(super) pin: Option<Lsn>,
    /// Its last record of a commit point. That is no part of the chain, but an earlier snapshot may lack it.
    pub(super) last_commit: Lsn,
    /// Its snapshots that are yet to be written.
    pub(super) saving: u32,
    /// The last purge that all of those have applied.
    pub(super) saving_purged: CatalogVersion,
    /// The last purge that its replica has applied.
    pub(super) purged: CatalogVersion,
    /// A file that its recovery needs is gone, so a snapshot is due.
    pub(super) is_due: bool,
    /// The segments that are kept while it is damaged: they may yet be repaired.
    pub(super) held: Option<Range<u32>>,
}

/// The segments that are kept for any damaged partition.
pub(super) fn held_by(slots: &[Slot]) -> Range<u32> {
    let held = slots.iter().filter_map(|slot| slot.held.clone());
    held.reduce(|all, one| all.start.min(one.start)..all.end.max(one.end)).unwrap_or(0..0)
}
