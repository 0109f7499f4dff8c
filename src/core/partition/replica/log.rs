//! The retained log: the latest committed entries, for subscriptions that resume and learners that catch up.

use std::{
    collections::{BTreeSet, VecDeque},
    hint::black_box,
    sync::Arc,
};

use embergrid_base::{
    mutant::Mutant,
    types::{CatalogVersion, MapId, Position, Seq, Timestamp},
};
use smallvec::SmallVec;

use crate::{
    partition::{Change, Entry, Limits},
    store::{PREFETCH_BATCH, Record},
};

/// A full log drops at most one in so many of its entries ahead of time.
const TRIMMED_PART: usize = 128;

/// The latest committed entries of a partition, bounded by their number and size.
#[derive(Debug)]
pub struct Log {
    entries: VecDeque<Arc<Entry>>,
    bytes: usize,
    /// The part of `bytes` for rows of dropped maps, by the entry that wrote them, oldest first.
    orphaned: VecDeque<(Seq, usize)>,
    /// The position before the first retained entry.
    floor: Position,
    last: Position,
    catalog: CatalogVersion,
    max_entries: usize,
    max_bytes: usize,
    max_held_bytes: usize,
    /// A learner needs the entries after this one.
    held_after: Option<Seq>,
}

/// The entries after a position are no longer retained, or the position is not part of this log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the entries after this position are gone")]
pub struct Gone;

/// Committed entries that are to be read from disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogRange {
    /// The position before the first of them.
    pub after: Position,
    /// The last of them.
    pub upto: Seq,
    /// Reading stops after about so many bytes.
    pub max_bytes: usize,
    /// If the disk lacks the first of them, the read begins with the oldest that it has.
    pub may_skip: bool,
}

impl Log {
    /// An empty log that begins after `start`, where this catalog was in effect.
    pub(crate) fn new(start: Position, catalog: CatalogVersion, limits: &Limits) -> Self {
        Log {
            entries: VecDeque::new(),
            bytes: 0,
            orphaned: VecDeque::new(),
            floor: start,
            last: start,
            catalog,
            max_entries: limits.log_entries,
            max_bytes: limits.log_bytes,
            max_held_bytes: limits.held_bytes,
            held_after: None,
        }
    }

    /// A piece of an older log: entries that were read from disk. None if they do not follow `after`.
    pub fn page(after: Position, entries: Vec<Arc<Entry>>) -> Option<Self> {
        let last = entries.last().filter(|_| is_unbroken(after.seq, &entries))?;
        let (last, empty) = (last.position, Log::new(after, last.view, &Limits::default()));
        Some(Log { entries: entries.into(), last, ..empty })
    }

    pub(crate) fn set_limits(&mut self, limits: &Limits) {
        (self.max_entries, self.max_bytes, self.max_held_bytes) =
            (limits.log_entries, limits.log_bytes, limits.held_bytes);
    }

    /// The entries between a committed position and the retained ones, if there are any.
    pub fn missing_after(&self, after: Position, max_bytes: usize) -> Option<LogRange> {
        let is_older = after.generation == self.floor.generation && after.seq < self.floor.seq;
        is_older.then_some(LogRange { after, upto: self.floor.seq, max_bytes, may_skip: false })
    }

    /// The position after which every committed entry is retained.
    pub fn floor(&self) -> Position {
        self.floor
    }

    /// The last committed entry's position.
    pub fn last(&self) -> Position {
        self.last
    }

    /// The catalog version in effect after the last committed entry.
    pub fn catalog(&self) -> CatalogVersion {
        self.catalog
    }

    /// About how many bytes the retained entries take.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// The entries after `position`, oldest first.
    pub fn after(&self, position: Position) -> Result<impl ExactSizeIterator<Item = &Arc<Entry>>, Gone> {
        // Entries are found by their seq. A binary search would miss the CPU's cache at almost every
        // step.
        let seq = if self.position_at(position.seq) == Some(position) {
            position.seq
        } else if Mutant::SkipsWhatIsGone.is_on() {
            position.seq.max(self.floor.seq)
        } else {
            return Err(Gone);
        };
        self.after_seq(seq).ok_or(Gone)
    }

    /// Visits the rows of a map that were put, or got a score that was owed, from the partition time `since` on, newest first. It
    /// looks at no more than `max_changes` changes, of any map. Returns the time from which it has seen all: `since`, or a later
    /// one if that limit or the end of the retained entries came first.
    pub fn writes_since(
        &self,
        map: MapId,
        since: Timestamp,
        mut max_changes: usize,
        mut visit: impl FnMut(Timestamp, &Record),
    ) -> Timestamp {
        for entry in self.entries.iter().rev() {
            if entry.time < since {
                return since;
            }
            for change in entry.changes.iter().rev().take(max_changes) {
                match change {
                    Change::Put { map: of, new, .. } if *of == map => visit(entry.time, new),
                    Change::Scored { map: of, old, new } if *of == map && old.unscored() => {
                        visit(entry.time, new)
                    }
                    _ => {}
                }
            }
            let Some(left) = max_changes.checked_sub(entry.changes.len().max(1)) else { return entry.time };
            max_changes = left;
        }
        self.entries.front().filter(|_| self.floor.seq > Seq(0)).map_or(since, |oldest| oldest.time)
    }

    pub(crate) fn push(&mut self, entry: Arc<Entry>) {
        self.last = entry.position;
        self.catalog = entry.view;
        self.bytes += entry.size();
        let drops_maps = dropped_maps(&entry).next().is_some();
        self.entries.push_back(entry);
        if drops_maps {
            self.count_orphaned_rows();
        }
        self.trim();
    }

    /// Charges the entries for the rows that they wrote to maps which were dropped later: [`Entry::size`] leaves these to the
    /// store, which no longer has them. A row that was replaced counts twice.
    #[cold]
    fn count_orphaned_rows(&mut self) {
        self.bytes -= self.orphaned.drain(..).map(|(_, bytes)| bytes).sum::<usize>();
        let mut dropped = BTreeSet::<MapId>::new();
        for entry in self.entries.iter().rev() {
            dropped.extend(dropped_maps(entry));
            let rows = entry.changes.iter().filter_map(Change::row);
            let orphans = rows.filter_map(|(map, _, new)| new.filter(|_| dropped.contains(&map.owner())));
            if let bytes @ 1.. = orphans.map(Record::size).sum::<usize>() {
                self.bytes += bytes;
                self.orphaned.push_front((entry.position.seq, bytes));
            }
        }
    }

    /// Retains the entries after a seq beyond the normal limits, up to a higher limit. None: no learner needs
    /// any.
    pub(crate) fn hold(&mut self, after: Option<Seq>) {
        if self.held_after != after {
            self.held_after = after;
            self.trim();
        }
    }

    /// Adds older entries in front, as far as the limits allow; `floor` is the position before them. Entries
    /// that do not end at the present floor are ignored.
    pub(crate) fn prepend(&mut self, floor: Position, entries: &[Arc<Entry>]) {
        if entries.last().is_none_or(|last| last.position != self.floor) || !is_unbroken(floor.seq, entries) {
            return;
        }
        for (at, entry) in entries.iter().enumerate().rev() {
            self.bytes += entry.size();
            self.entries.push_front(entry.clone());
            self.floor = at.checked_sub(1).map_or(floor, |before| entries[before].position);
        }
        self.count_orphaned_rows();
        self.trim();
    }

    /// The position of a retained entry, or the floor.
    pub(crate) fn position_at(&self, seq: Seq) -> Option<Position> {
        match seq.0.checked_sub(self.floor.seq.0)? {
            0 => Some(self.floor),
            after => self.entries.get(usize::try_from(after).ok()? - 1).map(|entry| entry.position),
        }
    }

    /// The entries after `seq`, oldest first; none if they are not all retained.
    pub(crate) fn after_seq(
        &self,
        seq: Seq,
    ) -> Option<impl DoubleEndedIterator<Item = &Arc<Entry>> + ExactSizeIterator> {
        let first = usize::try_from(seq.0.checked_sub(self.floor.seq.0)?).ok()?;
        (first <= self.entries.len()).then(|| self.entries.range(first..))
    }

    /// The retained entries up to `seq`, oldest first.
    pub(crate) fn upto(&self, seq: Seq) -> impl DoubleEndedIterator<Item = &Arc<Entry>> {
        let count = usize::try_from(seq.0.saturating_sub(self.floor.seq.0)).unwrap_or(usize::MAX);
        self.entries.range(..count.min(self.entries.len()))
    }

    /// The retained entries, oldest first, to be replaced by equal ones.
    pub(crate) fn entries_mut(&mut self) -> impl DoubleEndedIterator<Item = &mut Arc<Entry>> {
        self.entries.iter_mut()
    }

    /// Drops the oldest entries beyond the limits. A long log drops a batch at a time: its oldest entries have
    /// left the CPU's caches, and are prefetched together.
    fn trim(&mut self) {
        while (self.entries.len() > self.max_entries || self.bytes > self.max_bytes) && !self.is_held() {
            let count = (self.entries.len() / TRIMMED_PART).clamp(1, PREFETCH_BATCH);
            self.prefetch_oldest(count);
            for _ in 0..count {
                if self.is_held() {
                    return;
                }
                let Some(oldest) = self.entries.pop_front() else { return };
                let orphaned = self.orphaned.pop_front_if(|(seq, _)| *seq == oldest.position.seq);
                self.bytes -= oldest.size() + orphaned.map_or(0, |(_, bytes)| bytes);
                self.floor = oldest.position;
            }
        }
    }

    fn prefetch_oldest(&self, count: usize) {
        let oldest = || self.entries.iter().take(count);
        let fields = |entry: &Arc<Entry>| {
            Arc::strong_count(entry) ^ entry.changes.len() ^ entry.position.seq.0 as usize
        };
        black_box(oldest().map(fields).fold(0, usize::wrapping_add));
        let mut records: SmallVec<[&Record; 2 * PREFETCH_BATCH]> = SmallVec::new();
        for (_, old, new) in oldest().filter_map(|entry| entry.changes.first()?.row()) {
            [old, new].into_iter().flatten().for_each(|record| records.push(record));
        }
        black_box(records.iter().map(|record| record.size()).sum::<usize>());
    }

    /// Whether the oldest entry is retained for a learner.
    fn is_held(&self) -> bool {
        let is_needed = |entry: &Arc<Entry>| self.held_after.is_some_and(|after| entry.position.seq > after);
        self.bytes <= self.max_held_bytes && self.entries.front().is_some_and(is_needed)
    }
}

fn dropped_maps(entry: &Entry) -> impl Iterator<Item = &MapId> {
    entry.changes.iter().flat_map(|change| match change {
        Change::Catalog(cutover) => &cutover.dropped[..],
        _ => &[],
    })
}

/// Whether the entries have consecutive seqs, beginning after `seq`.
pub(crate) fn is_unbroken(seq: Seq, entries: &[Arc<Entry>]) -> bool {
    let mut before = seq.0;
    entries.iter().all(|entry| {
        let follows = before.checked_add(1) == Some(entry.position.seq.0);
        before = entry.position.seq.0;
        follows
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{partition::Cutover, store::Parts};
    use embergrid_base::types::{Epoch, Generation, Key};

    fn at(epoch: u64, seq: u64) -> Position {
        Position { generation: Generation(1), epoch: Epoch(epoch), seq: Seq(seq) }
    }

    fn log(max_entries: usize, max_bytes: usize) -> Log {
        let limits = Limits { log_entries: max_entries, log_bytes: max_bytes, ..Limits::default() };
        Log::new(at(1, 0), CatalogVersion(0), &limits)
    }

    fn push(log: &mut Log, position: Position) {
        push_change(log, position, None);
    }

    fn push_change(log: &mut Log, position: Position, change: Option<Change>) {
        log.push(Arc::new(Entry {
            position,
            time: Timestamp(0),
            view: CatalogVersion(0),
            answered: None,
            changes: change.into_iter().collect(),
        }));
    }

    fn after(log: &Log, position: Position) -> Result<Vec<u64>, Gone> {
        log.after(position).map(|entries| entries.map(|entry| entry.position.seq.0).collect())
    }

    #[test]
    fn gives_what_follows_a_position_it_knows() {
        let mut log = log(3, usize::MAX);
        assert_eq!(after(&log, at(1, 0)), Ok(vec![]));
        for seq in 1..=2 {
            push(&mut log, at(1, seq));
        }
        assert_eq!(after(&log, at(1, 0)), Ok(vec![1, 2]));
        for seq in 3..=5 {
            push(&mut log, at(2, seq));
        }
        assert_eq!((log.floor(), log.last()), (at(1, 2), at(2, 5)));
        assert_eq!(after(&log, at(1, 1)), Err(Gone));
        assert_eq!(after(&log, at(1, 2)), Ok(vec![3, 4, 5]));
        assert_eq!(after(&log, at(2, 4)), Ok(vec![5]));
        assert_eq!(after(&log, at(2, 5)), Ok(vec![]));
        assert_eq!(after(&log, at(2, 6)), Err(Gone), "not of this log");
        assert_eq!(after(&log, at(1, 4)), Err(Gone), "truncated");
    }

    #[test]
    fn recent_writes_are_bounded_by_time_by_the_changes_of_all_maps_and_by_retention() {
        let mut log = log(8, usize::MAX);
        for seq in 1..=10 {
            let new = Record::new(&Parts::of(Key::from(1).packed(), b""));
            let changes = [Change::Put { map: MapId(seq as u32 % 2), old: None, new }].into();
            let (time, view) = (Timestamp(seq as i64), CatalogVersion(0));
            log.push(Arc::new(Entry { position: at(1, seq), time, view, answered: None, changes }));
        }
        let times = |since, max| {
            let mut times = Vec::new();
            let seen_from = log.writes_since(MapId(0), Timestamp(since), max, |time, _| times.push(time.0));
            (times, seen_from.0)
        };
        assert_eq!(times(6, 100), (vec![10, 8, 6], 6));
        assert_eq!(times(0, 4), (vec![10, 8], 6));
        assert_eq!(times(0, 100), (vec![10, 8, 6, 4], 3));
    }

    #[test]
    fn what_a_learner_needs_is_kept_within_its_own_limit() {
        let limits = Limits { log_entries: 2, held_bytes: 100 * size_of::<Entry>(), ..Limits::default() };
        let mut log = Log::new(at(1, 0), CatalogVersion(0), &limits);
        log.hold(Some(Seq(1)));
        (1..=9).for_each(|seq| push(&mut log, at(1, seq)));
        assert_eq!(log.floor(), at(1, 1));
        log.hold(Some(Seq(4)));
        assert_eq!(log.floor(), at(1, 4));
        (10..=1_000).for_each(|seq| push(&mut log, at(1, seq)));
        assert_eq!(log.floor(), at(1, 900));
        log.hold(None);
        assert_eq!(log.floor(), at(1, 998));
    }

    #[test]
    fn grows_backwards_while_it_fits() {
        let mut of = log(9, usize::MAX);
        (1..=8).for_each(|seq| push(&mut of, at(1, seq)));
        let older: Vec<_> = of.upto(Seq(6)).cloned().collect();
        let limits = Limits { log_entries: 5, ..Limits::default() };
        let mut log = Log::new(at(1, 6), CatalogVersion(0), &limits);
        push(&mut log, at(2, 7));
        log.prepend(at(1, 2), &older[2..5]);
        assert_eq!(log.floor(), at(1, 6), "they end elsewhere");
        log.prepend(at(1, 3), &older[3..]);
        assert_eq!((log.floor(), after(&log, at(1, 4))), (at(1, 3), Ok(vec![5, 6, 7])));
        log.prepend(at(1, 0), &older[..3]);
        assert_eq!((log.floor(), after(&log, at(1, 2))), (at(1, 2), Ok(vec![3, 4, 5, 6, 7])));
    }

    #[test]
    fn knows_positions_by_seq() {
        let mut log = log(3, usize::MAX);
        (1..=3).for_each(|seq| push(&mut log, at(1, seq)));
        (4..=5).for_each(|seq| push(&mut log, at(2, seq)));
        let at_seq = |seq| log.position_at(Seq(seq));
        assert_eq!([1, 2, 3, 5, 6].map(at_seq), [None, Some(at(1, 2)), Some(at(1, 3)), Some(at(2, 5)), None]);
        let after_seq = |seq| log.after_seq(Seq(seq)).map(|entries| entries.count());
        assert_eq!([1, 2, 5, 6].map(after_seq), [None, Some(3), Some(0), None]);
        assert_eq!(log.upto(Seq(3)).count(), 1);
        assert_eq!(log.upto(Seq(1)).count(), 0);
    }

    #[test]
    fn a_long_log_drops_a_batch_but_nothing_that_a_learner_needs() {
        let mut log = log(1_024, usize::MAX);
        (1..=1_024).for_each(|seq| push(&mut log, at(1, seq)));
        assert_eq!(log.floor(), at(1, 0));
        for seq in 1_025..=1_032 {
            push(&mut log, at(1, seq));
            assert_eq!(log.floor(), at(1, 8));
        }
        log.hold(Some(Seq(11)));
        push(&mut log, at(1, 1_033));
        assert_eq!((log.floor(), log.bytes()), (at(1, 11), 1_022 * size_of::<Entry>()));
    }

    #[test]
    fn the_rows_of_dropped_maps_count_against_its_bytes() {
        let mut log = log(100, 350_000);
        let row = Record::new(&Parts::of(Key::from(0_i64).packed(), &vec![0; 100_000]));
        for (seq, map) in (1..=10).zip([1, 2].map(MapId).into_iter().cycle()) {
            push_change(&mut log, at(1, seq), Some(Change::Put { map, old: None, new: row.clone() }));
        }
        assert_eq!(log.floor(), at(1, 0));
        let on_disk: Vec<_> = log.upto(Seq(7)).cloned().collect();
        for (seq, map, floor) in [(11, 1, 3), (12, 2, 7)] {
            let cutover = Cutover {
                version: CatalogVersion(0),
                created: vec![],
                indexed: vec![],
                dropped: vec![MapId(map)],
            };
            push_change(&mut log, at(1, seq), Some(Change::Catalog(Arc::new(cutover))));
            assert_eq!(log.floor(), at(1, floor), "three rows fit");
        }
        log.prepend(at(1, 0), &on_disk);
        assert_eq!(log.floor(), at(1, 7));
        (13..=112).for_each(|seq| push(&mut log, at(1, seq)));
        assert_eq!(log.bytes(), 100 * size_of::<Entry>());
    }

    #[test]
    fn is_bounded_by_bytes() {
        let mut log = log(usize::MAX, 3 * size_of::<Entry>());
        for seq in 1..=9 {
            push(&mut log, at(1, seq));
        }
        assert_eq!(after(&log, at(1, 6)), Ok(vec![7, 8, 9]));
        assert_eq!(log.floor(), at(1, 6));
        assert_eq!(log.bytes(), 3 * size_of::<Entry>());
    }
}
