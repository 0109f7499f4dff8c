//! What a replica has its node write to disk, and how far that is (protocol rules 37 and 38).

use std::{mem, sync::Arc};

use embergrid_base::types::{JoinId, Position, Seq};

use smallvec::SmallVec;

use super::{Entry, Snapshot};

/// A write to the node's storage. Those of one partition are carried out in order.
#[derive(Debug)]
pub enum DiskWrite {
    /// The replica begins at this position, empty. What the disk had of the partition is void.
    Begin(Position),
    /// Append an entry to the log. It replaces one at the same seq, and all after that.
    Entry {
        /// The entry.
        entry: Arc<Entry>,
        /// The commit point.
        committed: Seq,
    },
    /// Hand back the receipt once the log has everything before, as the node's durability asks.
    Confirm(Receipt),
    /// Hand back the receipt once everything before is synced.
    Sync(Receipt),
    /// Replace what the disk has of the partition, and hand back the receipt once that is synced.
    Replace {
        /// The retained log, for subscriptions that resume.
        history: Vec<Arc<Entry>>,
        /// The state after it.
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
    Logged { revision: u64, seq: Seq },
    Saved { number: u64 },
}

/// How the replica's state relates to the disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mode {
    /// The node keeps no rows on disk.
    Volatile,
    /// The state is an unfinished copy, of no use by itself. Nothing is logged.
    Partial,
    /// The state is consistent, but comes from damaged files. Nothing is logged until they are replaced.
    Detached,
    /// Every entry is logged.
    Logging,
    /// The same, but the log counts only once the snapshot that begins the generation is saved.
    Inheriting,
}

/// The writes that are due, and the progress of those under way.
#[derive(Debug)]
pub(super) struct Persistence {
    pub(super) mode: Mode,
    /// The join id under which the state was made. It tells its receipts from those of a state that it has replaced.
    owner: JoinId,
    /// Counts truncations, which void the receipts for entries.
    revision: u64,
    /// The log has the entries up to here.
    logged: Seq,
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
    pub(super) fn new(mode: Mode, owner: JoinId, logged: Seq) -> Self {
        Persistence {
            mode,
            owner,
            revision: 0,
            logged,
            asked: 0,
            saved: 0,
            due: SmallVec::new(),
            unconfirmed: None,
        }
    }

    pub(super) fn is_logging(&self) -> bool {
        matches!(self.mode, Mode::Logging | Mode::Inheriting)
    }

    /// Whether the state is that of some log position, and outlives its replica.
    pub(super) fn is_consistent(&self) -> bool {
        !matches!(self.mode, Mode::Volatile | Mode::Partial)
    }

    /// The last entry up to `end` that may be acknowledged.
    pub(super) fn logged(&self, end: Seq) -> Seq {
        match self.mode {
            Mode::Volatile | Mode::Partial | Mode::Detached => end,
            Mode::Logging => self.logged.min(end),
            Mode::Inheriting => Seq(0),
        }
    }

    pub(super) fn push(&mut self, write: DiskWrite) {
        self.due.push(write);
    }

    pub(super) fn append(&mut self, entry: &Arc<Entry>, committed: Seq) {
        if self.is_logging() {
            self.unconfirmed = Some(entry.position.seq);
            self.push(DiskWrite::Entry { entry: entry.clone(), committed });
        }
    }

    /// The entries from `seq` on are dropped for another one.
    pub(super) fn truncate(&mut self, seq: Seq) {
        self.revision += 1;
        self.logged = self.logged.min(Seq(seq.0.saturating_sub(1)));
    }

    /// The state is given up.
    pub(super) fn discard(&mut self) {
        if self.is_consistent() {
            self.mode = Mode::Partial;
            self.push(DiskWrite::Discard);
        }
    }

    /// Has the log synced.
    pub(super) fn sync(&mut self) {
        let receipt = self.next_save();
        self.push(DiskWrite::Sync(receipt));
    }

    /// Has the disk begin anew with a snapshot whose log ends at `end`.
    pub(super) fn replace(&mut self, history: Vec<Arc<Entry>>, snapshot: Snapshot, end: Seq, mode: Mode) {
        self.revision += 1;
        (self.mode, self.logged, self.unconfirmed) = (mode, end, None);
        let receipt = self.next_save();
        self.push(DiskWrite::Replace { history, snapshot: Box::new(snapshot), receipt });
    }

    fn next_save(&mut self) -> Receipt {
        self.asked += 1;
        Receipt { owner: self.owner, done: Done::Saved { number: self.asked } }
    }

    pub(super) fn is_saving(&self) -> bool {
        self.saved < self.asked
    }

    pub(super) fn has_writes(&self) -> bool {
        !self.due.is_empty()
    }

    pub(super) fn take_writes(&mut self, mut write: impl FnMut(DiskWrite)) {
        self.due.drain(..).for_each(&mut write);
        if let Some(seq) = mem::take(&mut self.unconfirmed) {
            let done = Done::Logged { revision: self.revision, seq };
            write(DiskWrite::Confirm(Receipt { owner: self.owner, done }));
        }
    }

    pub(super) fn confirm(&mut self, receipt: Receipt) {
        match receipt.done {
            _ if receipt.owner != self.owner => {}
            Done::Logged { revision, seq } if revision == self.revision => self.logged = self.logged.max(seq),
            Done::Logged { .. } => {}
            Done::Saved { number } => self.saved = self.saved.max(number),
        }
        if self.mode == Mode::Inheriting && !self.is_saving() {
            self.mode = Mode::Logging;
        }
    }
}
