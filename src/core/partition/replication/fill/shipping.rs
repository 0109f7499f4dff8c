//! Log shipping: a learner with a disk gets the primary's whole log before its rows, so that tokens stay
//! valid (protocol rule 43).
//!
//! Entries travel oldest first, a page at a time, from disk to disk. Once the rest is in the primary's
//! memory, the fill is pinned: the entries up to there follow, then [`Part::Begin`]. The learner logs all
//! later entries too, so its log has no gap.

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
    /// The last entry that was shipped; none before the first page.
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
    #[default]
    Idle,
    Wanted(LogRange),
    UnderWay,
    Done(Vec<Arc<Entry>>),
}

impl Shipper {
    pub(super) fn new(state: &ReplicaState) -> Self {
        Shipper { shipped: None, goal: state.committed().seq, read: Read::Idle, pinned: None }
    }

    /// The next part, [`Part::Begin`] at last. None while a page is read.
    pub(super) fn next(&mut self, state: &ReplicaState) -> Option<Part> {
        let after = self.shipped.unwrap_or_default();
        let floor = state.log.floor();
        let read = mem::take(&mut self.read);
        if after >= floor.seq {
            return self.next_from_memory(after, state);
        }
        self.pinned = None;
        self.read = match read {
            Read::Idle if state.persistence.is_logging() && !Mutant::ShipsNoOlderLog.is_on() => {
                let after = Position { seq: after, ..floor };
                let max_bytes = self.page_bytes();
                // Read past the start of the log in memory, which will have advanced by the time that the
                // learner has the page.
                Read::Wanted(LogRange { after, upto: state.committed().seq, max_bytes, may_skip: true })
            }
            Read::Wanted(_) | Read::UnderWay => read,
            Read::Done(entries) if entries.first().is_some_and(|first| first.position.seq > after) => {
                return Some(self.ship(Seq(entries[0].position.seq.0 - 1), entries));
            }
            // The disk has none of them.
            Read::Idle | Read::Done(_) => return self.next_from_memory(floor.seq, state),
        };
        None
    }

    fn next_from_memory(&mut self, after: Seq, state: &ReplicaState) -> Option<Part> {
        let max_bytes = self.page_bytes();
        let (at, begin) = self.pinned.get_or_insert_with(|| (state.committed().seq, Part::begin(state)));
        if self.shipped == Some(*at) {
            return Some(begin.clone());
        }
        let mut entries = Vec::new();
        let mut bytes = 0;
        for entry in state.log.after_seq(after)? {
            if bytes >= max_bytes || entry.position.seq > *at {
                break;
            }
            bytes += entry.payload();
            entries.push(entry);
        }
        Some(self.ship(after, entries))
    }

    fn ship(&mut self, after: Seq, entries: Vec<Arc<Entry>>) -> Part {
        self.shipped = Some(Seq(after.0 + entries.len() as u64));
        Part::Shipped { after, entries }
    }

    /// Whether it races against new writes. Then it does not give way to them, or it might never end.
    pub(super) fn is_catching_up(&self) -> bool {
        self.shipped > Some(self.goal)
    }

    fn page_bytes(&self) -> usize {
        if self.is_catching_up() { CATCH_UP_BYTES } else { PART_BYTES }
    }

    /// The read that is to begin now.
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

    /// The log in memory must be retained after this entry.
    pub(super) fn needs_after(&self) -> Option<Seq> {
        self.pinned.as_ref().and(self.shipped)
    }
}

/// The learner's side: the last page that it has logged.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Shipment(Option<(Epoch, u32)>);

impl Shipment {
    /// Logs a page, unless it is a duplicate. The first page of a fill, and one after a gap, starts a new
    /// log. False if the page is malformed.
    pub(crate) fn take(
        &mut self,
        (fill, number): (Epoch, u32),
        (after, entries): (Seq, Vec<Arc<Entry>>),
        configuration: &Configuration,
        state: &mut ReplicaState,
    ) -> bool {
        if !is_unbroken(after, &entries) {
            return false;
        }
        if self.0 >= Some((fill, number)) {
            return true;
        }
        let is_same_fill = self.0.replace((fill, number)).is_some_and(|(before, _)| before == fill);
        if !is_same_fill || state.persistence.shipped() != Some(after) {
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
