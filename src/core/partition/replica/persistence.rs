//! The disk writes that a replica requests, and their progress (protocol rules 37 and 38).

use std::{mem, sync::Arc};

use embergrid_types::{CatalogVersion, JoinId, Position, Seq};
use smallvec::SmallVec;

use super::{entry::Entry, packed::PackedEntry, snapshot::Snapshot};

/// A write to the node's storage. Those of one partition are carried out in order.
#[derive(Debug)]
pub enum DiskWrite {
    /// The replica begins at this position, empty. What the disk had of the partition is void.
    Begin(Position),
    /// Append an entry to the log. It replaces one at the same seq, and all after that.
    Entry {
        /// The entry.
        entry: PackedEntry,
        /// The commit point.
        committed: Seq,
    },
    /// Record the commit point, which no entry has carried. Only with it can a copy prove that its last
    /// entries were committed.
    Committed(Seq),
    /// The replica has applied this purge: renew a snapshot that has not.
    Purged(CatalogVersion),
    /// Hand back the receipt once the log has everything before, as the node's durability asks.
    Confirm(Receipt),
    /// Hand back the receipt once everything before is synced.
    Sync(Receipt),
    /// Start a new log, which counts once it is followed by a [`DiskWrite::Save`].
    Anchor,
    /// Save the state at the end of the log, and hand back the receipt once that is synced.
    Save {
        /// The state.
        snapshot: Box<Snapshot>,
        /// The receipt.
        receipt: Receipt,
    },
    /// Remove what the disk has of the partition.
    Discard,
}

/// Says that a [`DiskWrite`] is done.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Receipt {
    owner: JoinId,
    done: Done,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Done {
    Logged { truncations: u64, seq: Seq },
    Saved { number: u64 },
}

/// The relation between the replica's state and its files on disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mode {
    /// The node keeps no rows on disk.
    Volatile,
    /// The state is an unfinished copy, of no use by itself. Nothing is logged.
    Partial,
    /// The state is of no use, and the log gets the primary's older entries. A whole log begins with the
    /// generation's first entry.
    Shipping { is_whole: bool },
    /// The state is an unfinished copy. Every entry is logged, after those that were shipped.
    Copying { is_whole: bool },
    /// The state is consistent, but comes from damaged files. Nothing is logged until they are replaced.
    Detached,
    /// Every entry is logged.
    Logging,
    /// The same, but the log counts only once the snapshot that begins the generation is saved.
    Inheriting,
}

/// The writes that are due, and the progress of those under way.
#[derive(Debug)]
pub(crate) struct Persistence {
    pub(crate) mode: Mode,
    /// The join id under which the state was made. It tells its receipts from those of a state that it has
    /// replaced.
    owner: JoinId,
    /// The number of truncations. Each voids the receipts for entries.
    truncations: u64,
    /// The log has the entries up to here.
    logged: Seq,
    /// The last commit point that was logged.
    committed: Seq,
    /// The numbers of the last save that was asked for, and of the last that is done.
    asked: u64,
    saved: u64,
    /// Most ticks have one entry for a partition.
    due: SmallVec<[DiskWrite; 1]>,
    /// The last entry among them.
    unconfirmed: Option<Seq>,
}

impl Persistence {
    /// For a state of which the disk has everything up to `logged`.
    pub(crate) fn new(mode: Mode, owner: JoinId, logged: Seq) -> Self {
        Persistence {
            mode,
            owner,
            truncations: 0,
            logged,
            committed: Seq(0),
            asked: 0,
            saved: 0,
            due: SmallVec::new(),
            unconfirmed: None,
        }
    }

    pub(crate) fn is_logging(&self) -> bool {
        matches!(self.mode, Mode::Logging | Mode::Inheriting | Mode::Copying { .. })
    }

    /// Has a snapshot saved at the end of the log.
    pub(crate) fn save(&mut self, snapshot: Snapshot) {
        let receipt = self.next_save();
        self.push(DiskWrite::Save { snapshot: Box::new(snapshot), receipt });
    }

    pub(crate) fn has_disk(&self) -> bool {
        self.mode != Mode::Volatile
    }

    /// Whether the log belongs to a fill that is under way, and the state does not match it yet.
    pub(crate) fn is_filling(&self) -> bool {
        matches!(self.mode, Mode::Shipping { .. } | Mode::Copying { .. })
    }

    /// Whether the state is that of some log position, and outlives its replica.
    pub(crate) fn is_consistent(&self) -> bool {
        matches!(self.mode, Mode::Detached | Mode::Logging | Mode::Inheriting)
    }

    /// The last entry up to `end` that may be acknowledged.
    pub(crate) fn logged(&self, end: Seq) -> Seq {
        match self.mode {
            Mode::Volatile | Mode::Partial | Mode::Shipping { .. } | Mode::Detached => end,
            Mode::Logging | Mode::Copying { .. } => self.logged.min(end),
            Mode::Inheriting => Seq(0),
        }
    }

    pub(crate) fn push(&mut self, write: DiskWrite) {
        self.due.push(write);
    }

    /// Logs an entry, which is packed only if there is a log.
    #[inline]
    pub(crate) fn append(&mut self, entry: impl Into<PackedEntry>, committed: Seq) {
        if self.is_logging() {
            let entry = entry.into();
            let seq = entry.position().seq;
            (self.unconfirmed, self.committed) = (Some(seq), committed.min(seq));
            self.push(DiskWrite::Entry { entry, committed });
        }
    }

    /// Logs the commit point, unless an entry has. Called once a heartbeat.
    pub(crate) fn note_committed(&mut self, committed: Seq) {
        if self.is_logging() && self.committed < committed {
            self.committed = committed;
            self.push(DiskWrite::Committed(committed));
        }
    }

    /// The entries from `seq` on are dropped for another one.
    pub(crate) fn truncate(&mut self, seq: Seq) {
        self.truncations += 1;
        self.logged = self.logged.min(Seq(seq.0.saturating_sub(1)));
    }

    /// The state is given up.
    pub(crate) fn discard(&mut self) {
        if self.is_consistent() || self.is_filling() {
            self.mode = Mode::Partial;
            self.push(DiskWrite::Discard);
        }
    }

    /// Gives up the state, and begins a log for the shipped entries after `after`. `start` is the position
    /// before a whole log.
    pub(crate) fn begin_shipment(&mut self, start: Option<Position>, after: Seq) {
        self.discard();
        self.truncations += 1;
        (self.mode, self.logged, self.unconfirmed) =
            (Mode::Shipping { is_whole: start.is_some() }, after, None);
        self.push(start.map_or(DiskWrite::Anchor, DiskWrite::Begin));
    }

    /// The last entry that was shipped, until the copy begins.
    pub(crate) fn shipped(&self) -> Option<Seq> {
        matches!(self.mode, Mode::Shipping { .. }).then_some(self.logged)
    }

    /// Logs committed entries that follow those that were shipped. It counts as a save.
    pub(crate) fn append_shipped(&mut self, entries: Vec<Arc<Entry>>) {
        for entry in entries {
            self.logged = entry.position.seq;
            self.push(DiskWrite::Entry { entry: (&*entry).into(), committed: self.logged });
        }
        let receipt = self.next_save();
        self.push(DiskWrite::Confirm(receipt));
    }

    /// A copy begins after the entry `at`. The log goes on if it was shipped up to there.
    pub(crate) fn begin_copy(&mut self, at: Seq) {
        match self.mode {
            Mode::Shipping { is_whole } if self.logged == at => self.mode = Mode::Copying { is_whole },
            _ => self.discard(),
        }
    }

    /// Has the log synced.
    pub(crate) fn sync(&mut self) {
        let receipt = self.next_save();
        self.push(DiskWrite::Sync(receipt));
    }

    /// Replaces the state on disk by a new log of `entries`, and a snapshot after them. Recovery begins at
    /// the snapshot; only subscribers and learners read the entries.
    pub(crate) fn replace(
        &mut self,
        entries: impl Iterator<Item = Arc<Entry>>,
        snapshot: Snapshot,
        committed: Seq,
        mode: Mode,
    ) {
        self.truncations += 1;
        (self.mode, self.logged, self.unconfirmed) = (mode, committed, None);
        self.push(DiskWrite::Anchor);
        for entry in entries {
            self.logged = entry.position.seq;
            self.push(DiskWrite::Entry { entry: (&*entry).into(), committed: committed.min(self.logged) });
        }
        self.save(snapshot);
    }

    fn next_save(&mut self) -> Receipt {
        self.asked += 1;
        Receipt { owner: self.owner, done: Done::Saved { number: self.asked } }
    }

    pub(crate) fn is_saving(&self) -> bool {
        self.saved < self.asked
    }

    pub(crate) fn has_writes(&self) -> bool {
        !self.due.is_empty()
    }

    pub(crate) fn take_writes(&mut self, mut write: impl FnMut(DiskWrite)) {
        self.due.drain(..).for_each(&mut write);
        if let Some(seq) = mem::take(&mut self.unconfirmed) {
            let done = Done::Logged { truncations: self.truncations, seq };
            write(DiskWrite::Confirm(Receipt { owner: self.owner, done }));
        }
    }

    pub(crate) fn confirm(&mut self, receipt: Receipt) {
        match receipt.done {
            _ if receipt.owner != self.owner => {}
            Done::Logged { truncations, seq } if truncations == self.truncations => {
                self.logged = self.logged.max(seq)
            }
            Done::Logged { .. } => {}
            Done::Saved { number } => self.saved = self.saved.max(number),
        }
        if self.mode == Mode::Inheriting && !self.is_saving() {
            self.mode = Mode::Logging;
        }
    }
}
