//! Log shipping: a learner (a new replica) with a disk gets the primary's whole log before its rows (protocol
//! rule 43).
//!
//! A subscriber resumes from a position in the log, which may be so old that only the disk has it. The
//! learner may become the primary, so it needs that log too, or the subscribers' resume tokens would become
//! invalid.
//!
//! Entries travel oldest first, a page at a time, from disk to disk. Once the rest is in the primary's
//! memory, it *pins* its last committed entry. The entries up to there follow, and then [`Part::Begin`],
//! which starts the copy of the rows at that entry. The learner logs all later entries too, so its log has no
//! gap.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`. A `Mutant` is a deliberate fault that only
//! the simulator can switch on.

use std::{mem, sync::Arc};

use embergrid_base::mutant::Mutant;
use embergrid_catalog::Configuration;
use embergrid_types::{Epoch, Position, Seq};

use super::PART_BYTES;
use crate::partition::replica::{
    entry::Entry,
    log::{LogRange, is_unbroken},
    snapshot::Part,
    state::ReplicaState,
};

/// The size of a page while the shipping catches up with entries that were written since it began.
const CATCH_UP_BYTES: usize = 8 * PART_BYTES;

/// The primary's side.
#[derive(Debug)]
pub(super) struct Shipper {
    /// The last entry that was shipped. `None` before the first page.
    shipped: Option<Seq>,
    /// The last committed entry when the shipping began.
    goal: Seq,
    read: Read,
    /// The pinned entry, and the part that begins the copy there.
    pinned: Option<(Seq, Part)>,
}

/// The read of the next page from disk.
#[derive(Debug, Default)]
enum Read {
    /// No page is being read.
    #[default]
    Idle,
    /// This page is needed, and the read has not been requested yet.
    Wanted(LogRange),
    /// The read is requested, and its result has not arrived yet.
    UnderWay,
    /// The disk has returned these entries.
    Done(Vec<Arc<Entry>>),
}

impl Shipper {
    pub(super) fn new(state: &ReplicaState) -> Self {
        Shipper { shipped: None, goal: state.committed().seq, read: Read::Idle, pinned: None }
    }

    /// The next part: a page of entries, or finally [`Part::Begin`]. Returns `None` while a page is being
    /// read from disk.
    pub(super) fn next(&mut self, state: &ReplicaState) -> Option<Part> {
        let after = self.shipped.unwrap_or_default();
        let floor = state.log.floor();
        let read = mem::take(&mut self.read);
        if after >= floor.seq {
            return self.next_from_memory(after, state);
        }

        // The next entries are not in memory. If an entry was pinned, the log has been trimmed since, and
        // another is pinned later.
        self.pinned = None;
        match read {
            Read::Idle if state.persistence.is_logging() && !Mutant::ShipsNoOlderLog.is_on() => {
                // Read past the start of the log in memory, which will have advanced by the time that the
                // learner has the page.
                self.read = Read::Wanted(LogRange {
                    after: Position { seq: after, ..floor },
                    upto: state.committed().seq,
                    max_bytes: self.page_bytes(),
                    may_skip: true,
                });
                None
            }
            Read::Wanted(_) | Read::UnderWay => {
                self.read = read;
                None
            }
            Read::Done(entries) if entries.first().is_some_and(|first| first.position.seq > after) => {
                // The page begins later than requested if the disk no longer has the oldest entries.
                let before_first = Seq(entries[0].position.seq.0 - 1);
                Some(self.ship(before_first, entries))
            }
            // The disk has none of the older entries, so the shipping skips to those in memory.
            Read::Idle | Read::Done(_) => self.next_from_memory(floor.seq, state),
        }
    }

    /// The next page from the log in memory, or [`Part::Begin`] once all entries up to the pinned one are
    /// shipped.
    fn next_from_memory(&mut self, after: Seq, state: &ReplicaState) -> Option<Part> {
        let max_bytes = self.page_bytes();
        let (pinned, begin) = self.pinned.get_or_insert_with(|| (state.committed().seq, Part::begin(state)));
        if self.shipped == Some(*pinned) {
            return Some(begin.clone());
        }

        let mut entries = Vec::new();
        let mut bytes = 0;
        for entry in state.log.after_seq(after)? {
            if bytes >= max_bytes || entry.position.seq > *pinned {
                break;
            }
            bytes += entry.payload();
            entries.push(entry);
        }
        Some(self.ship(after, entries))
    }

    /// Makes a part of the entries that follow `after`, and counts them as shipped.
    fn ship(&mut self, after: Seq, entries: Vec<Arc<Entry>>) -> Part {
        self.shipped = Some(Seq(after.0 + entries.len() as u64));
        Part::Shipped { after, entries }
    }

    /// Whether it has reached the entries that were written since it began. It then races against new writes,
    /// and must not give way to them, or it might never end.
    pub(super) fn is_catching_up(&self) -> bool {
        self.shipped > Some(self.goal)
    }

    fn page_bytes(&self) -> usize {
        if self.is_catching_up() { CATCH_UP_BYTES } else { PART_BYTES }
    }

    /// The page that has to be read from disk now. Each page is returned once.
    pub(super) fn take_wanted(&mut self) -> Option<LogRange> {
        let Read::Wanted(range) = self.read else { return None };
        self.read = Read::UnderWay;
        Some(range)
    }

    /// Takes the result of that read.
    pub(super) fn take_read(&mut self, entries: &[Arc<Entry>]) {
        if let Read::UnderWay = self.read {
            self.read = Read::Done(entries.to_vec());
        }
    }

    /// The entry after which the log in memory must be retained, once the shipping reads from there.
    pub(super) fn needs_after(&self) -> Option<Seq> {
        if self.pinned.is_some() { self.shipped } else { None }
    }
}

/// The learner's side. It holds the fill and the part number of the last page that was logged.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Shipment(Option<(Epoch, u32)>);

impl Shipment {
    /// Logs the entries after `after`, which have come as the part `number` of a fill. A duplicate is
    /// ignored. Returns false if the page is malformed.
    pub(crate) fn take(
        &mut self,
        fill: Epoch,
        number: u32,
        after: Seq,
        entries: Vec<Arc<Entry>>,
        configuration: &Configuration,
        state: &mut ReplicaState,
    ) -> bool {
        if !is_unbroken(after, &entries) {
            return false;
        }
        let is_duplicate = self.0.is_some_and(|last_page| last_page >= (fill, number));
        if is_duplicate {
            return true;
        }

        let is_same_fill = self.0.is_some_and(|(last_fill, _)| last_fill == fill);
        self.0 = Some((fill, number));

        // The first page of a fill starts a new log, and so does a page after a gap.
        if !is_same_fill || state.persistence.shipped() != Some(after) {
            // A log is whole if it reproduces the rows without a snapshot: it begins with the first entry of
            // a generation (the time since the partition was created, reset or recovered) that began empty.
            let start = configuration.first_position();
            let is_whole = after == start.seq && configuration.start.inherited.is_none();
            state.persistence.begin_shipment(is_whole.then_some(start), after);
        }
        state.persistence.append_shipped(entries);
        true
    }
}

#[cfg(test)]
mod tests {
    use embergrid_types::JoinId;

    use super::*;
    use crate::partition::{
        limits::Limits,
        replica::persistence::{Mode, Persistence},
        tests::bench::{Bench, put},
    };

    #[test]
    fn shipping_ends_although_rows_are_written_during_every_round_trip() {
        let mut bench = Bench::of(1, Limits { log_entries: 8, ..Limits::default() });
        // The log on disk: all entries from the first on.
        let mut disk: Vec<_> = bench.core.state.log.after_seq(Seq(0)).unwrap().collect();
        let mut write = |bench: &mut Bench, rows| {
            for _ in 0..rows {
                let before = bench.core.state.committed().seq;
                bench.request(put(1, "a", "b"));
                disk.extend(bench.core.state.log.after_seq(before).unwrap());
            }
            disk.clone()
        };

        write(&mut bench, 100);
        let state = &mut bench.core.state;
        state.persistence = Persistence::new(Mode::Logging, JoinId(1), state.end().seq);

        let mut shipper = Shipper::new(state);
        let mut shipped = 0;
        for _ in 0..20 {
            match shipper.next(&bench.core.state) {
                Some(Part::Shipped { after, entries }) => {
                    assert_eq!(after.0, shipped);
                    shipped += entries.len() as u64;
                }
                Some(_) => return assert!(shipped > 100),
                None => {}
            }
            let disk = write(&mut bench, 2);
            if let Some(range) = shipper.take_wanted() {
                shipper.take_read(&disk[range.after.seq.0 as usize..range.upto.0 as usize]);
            }
        }
        panic!("still shipping at {shipped}");
    }
}
