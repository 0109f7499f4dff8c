//! Mark and sweep: finds the rows that a resync has not put again (protocol rule 98).
//!
//! Each attempt of the sweep's record takes one bounded step, and its reply waits for the commit of that
//! step. The scan is soft state: a new primary begins it again, and finds the rows that are left.

use embergrid_base::mutant::Mutant;
use embergrid_types::{Key, MapId, Seq};

use crate::{
    partition::{commit::log_writer::LogWriter, replica::entry::Change},
    store::{Parts, Record, SourceMark},
};

/// The work at which a step ends, in rows scanned. A shard is always scanned whole.
const STEP_WORK: usize = 2_048;
/// The work of a removal, and the bytes of its row that add one to it.
const REMOVAL_WORK: usize = 16;
const BYTES_PER_WORK: usize = 256;

/// A scan for stale rows, shard by shard.
#[derive(Debug)]
pub(crate) struct Sweep {
    map: MapId,
    mark: SourceMark,
    /// The last entry that may have put a row of an older split. The store has that row only after the
    /// commit.
    barrier: Seq,
    next_shard: usize,
    candidates: Vec<Record>,
    /// The work of the present step.
    work: usize,
}

/// The next action of a sweep.
pub(crate) enum SweepAction {
    /// This row is removed, if it is still stale under the lock of its key.
    Remove(Key),
    /// The step ends.
    Yield,
    Finish,
}

impl Sweep {
    /// Begins a sweep. No record of an older split may be under way.
    pub(crate) fn new(map: MapId, mark: SourceMark, log: &LogWriter<'_>) -> Self {
        Sweep { map, mark, barrier: log.head.seq, next_shard: 0, candidates: Vec::new(), work: 0 }
    }

    pub(crate) fn next_action(&mut self, log: &LogWriter<'_>) -> SweepAction {
        while self.work < STEP_WORK && self.barrier <= log.state.committed().seq {
            if let Some(row) = self.candidates.pop() {
                self.work += REMOVAL_WORK + row.size() / BYTES_PER_WORK;
                return SweepAction::Remove(Key::from_packed(row.key()).expect("a stored key is valid"));
            }
            let Some(mut rows) = log.state.store.shard(self.map, self.next_shard) else {
                return SweepAction::Finish;
            };
            self.work += rows.len();
            rows.retain(|row| is_stale(row, self.mark));
            (self.candidates, self.next_shard) = (rows, self.next_shard + 1);
        }
        self.work = 0;
        SweepAction::Yield
    }
}

/// Whether the source of `mark` has put a row through an older split.
pub(crate) fn is_stale(row: &Record, mark: SourceMark) -> bool {
    row.source_mark().map_or(Mutant::SweepsUnmarkedRows.is_on(), |own| own.precedes(mark))
}

/// The change that saves a stale row from the sweep of `mark`.
pub(crate) fn keep_row(map: MapId, row: Option<Record>, mark: SourceMark) -> Option<Change> {
    let old = row.filter(|row| is_stale(row, mark))?;
    let new = Record::new(&Parts { source_mark: Some(mark), ..old.parts() });
    Some(Change::Ttl { map, old, new })
}
