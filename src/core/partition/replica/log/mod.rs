//! The retained log: the latest committed entries, for subscriptions that resume and learners that catch up.
//!
//! Entries are copied into segments as bytes. Trimming drops a whole segment, and touches no short row.

mod segment;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, VecDeque},
    mem,
    sync::Arc,
};

use embergrid_base::mutant::Mutant;
use embergrid_types::{CatalogVersion, MapId, Position, Seq, Timestamp};
use segment::{ENTRY_BYTES, SEGMENT_BYTES, Segment};

use super::{
    entry::{Change, Entry},
    packed::{EntryRef, Handle, PutRef},
};
use crate::{
    partition::limits::Limits,
    store::{Record, Writer},
};

/// A full log has at least about so many segments, so that it loses little with one of them.
const MIN_SEGMENTS: usize = 16;

/// The latest committed entries of a partition, bounded by their number and size.
#[derive(Debug)]
pub struct Log {
    /// The segment that takes the next entry.
    open: Segment,
    /// The full segments before it, and their size.
    sealed: VecDeque<Segment>,
    sealed_bytes: usize,
    /// The position before the first retained entry.
    floor: Position,
    /// No entry up to the floor has a later partition time than this.
    floor_time: Timestamp,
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
    /// An empty log that begins after `start`, where this partition time and this catalog were in effect.
    pub(crate) fn new(start: Position, time: Timestamp, catalog: CatalogVersion, limits: &Limits) -> Self {
        Log {
            open: Segment::default().recycle(start),
            sealed: VecDeque::new(),
            sealed_bytes: 0,
            floor: start,
            floor_time: time,
            catalog,
            max_entries: limits.log_entries,
            max_bytes: limits.log_bytes,
            max_held_bytes: limits.held_bytes,
            held_after: None,
        }
    }

    /// A piece of an older log: entries that were read from disk. None if they do not follow `after`.
    pub fn page(after: Position, entries: &[Arc<Entry>]) -> Option<Self> {
        let last = entries.last().filter(|_| is_unbroken(after.seq, entries))?;
        let mut page = Log::new(last.position, last.time, last.view, &Limits::default());
        page.push_front(after, entries);
        Some(page)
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
        self.open.last
    }

    /// The catalog version in effect after the last committed entry.
    pub fn catalog(&self) -> CatalogVersion {
        self.catalog
    }

    /// About how many bytes the retained entries take.
    pub fn bytes(&self) -> usize {
        self.sealed_bytes + self.open.size()
    }

    /// The seqs after `position`, for [`Log::get`].
    pub fn after(&self, position: Position) -> Result<impl Iterator<Item = Seq> + use<>, Gone> {
        let seq = if self.position_at(position.seq) == Some(position) {
            position.seq
        } else if Mutant::SkipsWhatIsGone.is_on() {
            position.seq.max(self.floor.seq)
        } else {
            return Err(Gone);
        };
        Ok((seq.0 + 1..=self.last().seq.0).map(Seq))
    }

    /// The position after which all entries have a partition time from `time` on. Returns `None` if some of
    /// those may no longer be retained, or if `time` is unknown.
    pub fn position_before(&self, time: Timestamp) -> Option<Position> {
        let time = time.known().ok()?;
        if self.floor_time >= time {
            return None;
        }

        // A binary search, because partition time does not decrease. The entries up to `earlier` are before
        // `time`.
        let mut earlier = self.floor.seq.0;
        let mut later = self.last().seq.0 + 1;
        while later - earlier > 1 {
            let middle = earlier + (later - earlier) / 2;
            if self.get(Seq(middle))?.time < time {
                earlier = middle;
            } else {
                later = middle;
            }
        }

        self.position_at(Seq(earlier))
    }

    /// Unpacks the entry at `seq`, if it is retained.
    pub fn get(&self, seq: Seq) -> Option<Arc<Entry>> {
        Some(Arc::new(
            self.packed(seq)?.unpack().expect("a retained entry was packed or checked by this replica"),
        ))
    }

    /// Visits the rows of a map that were put, or got a score that was owed, from the partition time `since`
    /// on, newest first. It looks at no more than `max_changes` changes, of any map. Returns the time from
    /// which it has seen all: `since`, or a later one if that limit or the end of the retained entries came
    /// first.
    pub fn writes_since(
        &self,
        map: MapId,
        since: Timestamp,
        mut max_changes: usize,
        mut visit: impl FnMut(Timestamp, &Record),
    ) -> Timestamp {
        for entry in self.upto(self.last().seq).rev() {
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
        self.get(Seq(self.floor.seq.0 + 1))
            .filter(|_| self.floor.seq > Seq(0))
            .map_or(since, |oldest| oldest.time)
    }

    pub(crate) fn prefetch_end(&self) {
        self.open.prefetch_end();
    }

    /// Appends an entry. Call [`Log::trim`] before the next one.
    pub(crate) fn push(&mut self, entry: &Entry) {
        self.catalog = entry.view;
        self.open.push(entry);
    }

    /// Appends a put that is packed already. [`Log::push_replaced`] completes it.
    pub(crate) fn push_put(&mut self, put: &PutRef<'_>) {
        self.catalog = put.view;
        self.open.begin(put.position, put.bytes);
    }

    /// Appends the row that the last entry has replaced.
    pub(crate) fn push_replaced(&mut self, map: MapId, row: &Record) {
        self.open.pack(|mut packer| packer.replaced(map, row));
    }

    /// Seals the open segment if it is full, and drops the oldest ones beyond the limits.
    #[inline]
    pub(crate) fn trim(&mut self) {
        if self.is_full(&self.open) {
            self.seal();
        }
    }

    /// Charges the log for the long rows of maps that the store no longer has. A row that was replaced counts
    /// twice.
    #[cold]
    pub(crate) fn charge_orphans(&mut self, store: &Writer) {
        self.segments_mut().for_each(|segment| segment.charge_orphans(|map| store.has(map)));
        self.sealed_bytes = self.sealed.iter().map(Segment::size).sum();
        self.drop_oldest();
    }

    /// Drops exactly the entries from before a catalog version, even if a learner needs them (rule 96).
    pub(crate) fn purge(&mut self, before: CatalogVersion, store: &Writer) {
        let heads = (self.floor.seq.0 + 1..).map_while(|seq| self.packed(Seq(seq))?.head());
        let Some((floor, _)) = heads.take_while(|(_, view)| *view < before).last() else { return };
        self.floor_time = self.get(floor.seq).expect("the entry was just read").time;
        self.floor = floor;
        self.sealed.retain(|segment| segment.last.seq > floor.seq);
        let mut rest = Segment::default().recycle(floor);
        self.upto(self.sealed.front().unwrap_or(&self.open).last.seq).for_each(|entry| rest.push(&entry));
        *self.sealed.front_mut().unwrap_or(&mut self.open) = rest;
        self.charge_orphans(store);
    }

    /// Makes equal long rows share their memory, with each other and with the store (rule 51).
    pub(crate) fn share_rows(&mut self, store: &Writer) {
        let mut replaced = BTreeMap::new();
        for Handle { row, map, .. } in self.segments_mut().flat_map(|segment| &mut segment.handles) {
            let stored = store.find(*map, store.hash(row.key()), row.key()).filter(|stored| stored == row);
            let shared = stored
                .as_ref()
                .unwrap_or_else(|| replaced.entry(row.digest(0)).or_insert_with(|| row.clone()));
            if shared == row {
                row.clone_from(shared);
            }
        }
    }

    /// Retains the entries after a seq beyond the normal limits, up to a higher limit. None: no learner needs
    /// any.
    pub(crate) fn hold(&mut self, after: Option<Seq>) {
        if self.held_after != after {
            self.held_after = after;
            self.drop_oldest();
        }
    }

    /// Adds older entries in front, as far as the limits allow; `floor` is the position before them. Entries
    /// that do not end at the present floor are ignored.
    pub(crate) fn prepend(&mut self, floor: Position, entries: &[Arc<Entry>], store: &Writer) {
        if entries.last().is_some_and(|last| last.position == self.floor) && is_unbroken(floor.seq, entries) {
            self.push_front(floor, entries);
            self.charge_orphans(store);
        }
    }

    /// The position of a retained entry, or the floor.
    pub(crate) fn position_at(&self, seq: Seq) -> Option<Position> {
        [self.last(), self.floor]
            .into_iter()
            .find(|end| end.seq == seq)
            .or_else(|| self.packed(seq)?.position())
    }

    /// The entries after `seq`, oldest first; none if they are not all retained.
    pub(crate) fn after_seq(&self, seq: Seq) -> Option<impl Iterator<Item = Arc<Entry>>> {
        (self.floor.seq..=self.last().seq).contains(&seq).then(|| self.between(seq, self.last().seq))
    }

    /// The retained entries up to `seq`, oldest first.
    pub(crate) fn upto(&self, seq: Seq) -> impl DoubleEndedIterator<Item = Arc<Entry>> {
        self.between(self.floor.seq, seq.min(self.last().seq))
    }

    fn between(&self, after: Seq, upto: Seq) -> impl DoubleEndedIterator<Item = Arc<Entry>> {
        (after.0..upto.0).filter_map(|before| self.get(Seq(before + 1)))
    }

    fn packed(&self, seq: Seq) -> Option<EntryRef<'_>> {
        let sealed = || self.sealed.get(self.sealed.partition_point(|segment| segment.last.seq < seq));
        self.open.get(seq).or_else(|| sealed()?.get(seq))
    }

    fn segments_mut(&mut self) -> impl Iterator<Item = &mut Segment> {
        self.sealed.iter_mut().chain([&mut self.open])
    }

    fn push_front(&mut self, floor: Position, entries: &[Arc<Entry>]) {
        let mut segments = Vec::new();
        let mut open = Segment::default();
        for entry in entries {
            open.push(entry);
            if self.is_full(&open) || entry.position == self.floor {
                open.seal();
                self.sealed_bytes += open.size();
                segments.push(mem::take(&mut open));
            }
        }
        segments.into_iter().rev().for_each(|segment| self.sealed.push_front(segment));
        self.floor = floor;

        // The time of the entry at the new floor is unknown, but it is not after that of the next one.
        if let Some(first) = entries.first() {
            self.floor_time = first.time;
        }
    }

    /// The size of a full segment: a power of two, as that of its buffer is.
    fn segment_bytes(&self) -> usize {
        1 << (self.max_bytes / MIN_SEGMENTS).clamp(1, SEGMENT_BYTES).ilog2()
    }

    fn is_full(&self, segment: &Segment) -> bool {
        segment.size() + ENTRY_BYTES > self.segment_bytes()
            || segment.len() >= self.max_entries / MIN_SEGMENTS
    }

    #[cold]
    fn seal(&mut self) {
        let last = self.last();
        self.open.seal();
        self.sealed_bytes += self.open.size();
        self.sealed.push_back(mem::take(&mut self.open));
        self.open = self.drop_oldest().unwrap_or_default().recycle(last);
    }

    /// Drops the oldest segments beyond the limits, and returns one of them.
    fn drop_oldest(&mut self) -> Option<Segment> {
        let mut dropped = None;
        while self.has_excess()
            && let Some(oldest) = self.sealed.pop_front()
        {
            self.sealed_bytes -= oldest.size();
            self.floor = oldest.last;
            dropped = Some(oldest);
        }

        if let Some(segment) = &dropped
            && let Some(entry) = segment.get(segment.last.seq).and_then(EntryRef::unpack)
        {
            self.floor_time = entry.time;
        }
        dropped
    }

    /// Whether the oldest segment is to go: the others have enough entries, or the open one could not be
    /// filled within the limit.
    fn has_excess(&self) -> bool {
        let Some((oldest, newest)) = self.sealed.front().zip(self.sealed.back()) else { return false };
        let is_needed = self.held_after.is_some_and(|after| oldest.last.seq > after);
        let is_held = is_needed && self.sealed_bytes <= self.max_held_bytes;
        let has_enough = newest.last.seq.0 - oldest.last.seq.0 >= self.max_entries as u64;
        !is_held && (has_enough || self.sealed_bytes + self.segment_bytes() > self.max_bytes)
    }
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
