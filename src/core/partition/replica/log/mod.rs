//! The retained log: the latest committed entries of a partition, in memory.
//!
//! An entry is kept after it has been applied, so that subscriptions can resume and learners (new replicas)
//! can catch up. The log has every entry after its *floor*, up to the last committed one. It is limited in
//! entries and in bytes, but *holds* more while a learner needs them.
//!
//! Every write passes through here, so appending and trimming have to be cheap. Entries are packed as bytes
//! into *segments*, and unpacked only when they are read. The newest segment is *open*; when it is full, it
//! is *sealed*. Trimming drops the oldest segment as a whole and reuses its buffer, without touching any
//! short row. Long rows are not copied: a segment shares them with the store through reference-counted
//! handles.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`. A `Mutant` is a deliberate fault that only
//! the simulator can switch on.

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

/// A full log has at least about this many segments, so that dropping one loses only a small part of it.
const MIN_SEGMENTS: usize = 16;

/// The latest committed entries of a partition, bounded by their number and size.
#[derive(Debug)]
pub struct Log {
    /// The segment that takes the next entry.
    open: Segment,
    /// The full segments before it, oldest first.
    sealed: VecDeque<Segment>,
    /// The total size of the sealed segments.
    sealed_bytes: usize,
    /// The position before the first retained entry.
    floor: Position,
    /// No entry up to the floor has a later partition time than this.
    floor_time: Timestamp,
    /// The catalog version in effect after the last entry.
    catalog: CatalogVersion,
    max_entries: usize,
    max_bytes: usize,
    /// The limit that replaces the two above while a learner needs the oldest segment.
    max_held_bytes: usize,
    /// A learner needs the entries after this one.
    held_after: Option<Seq>,
}

/// The entries that a purge has removed from a log. They can no longer be read, and dropping them frees their
/// memory.
#[derive(Debug)]
pub struct PurgedEntries {
    _segments: Vec<Segment>,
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
    /// Reading stops after about this many bytes.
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

    /// Wraps older entries that were read from disk in a log of their own, so that subscribers can read them
    /// like retained ones. Returns `None` if there are none, or they do not follow `after` without a gap.
    pub fn page(after: Position, entries: &[Arc<Entry>]) -> Option<Self> {
        let last = entries.last()?;
        if !is_unbroken(after.seq, entries) {
            return None;
        }

        let mut page = Log::new(last.position, last.time, last.view, &Limits::default());
        page.push_front(after, entries);
        Some(page)
    }

    pub(crate) fn set_limits(&mut self, limits: &Limits) {
        self.max_entries = limits.log_entries;
        self.max_bytes = limits.log_bytes;
        self.max_held_bytes = limits.held_bytes;
    }

    /// The range that has to be read from disk to close the gap between `after` and the retained entries.
    /// Returns `None` if there is no gap, or `after` is of another generation.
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

    /// The approximate size of the retained entries, in bytes.
    pub fn bytes(&self) -> usize {
        self.sealed_bytes + self.open.size()
    }

    /// The seqs of the entries after `position`, for [`Log::get`]. Fails unless `position` is the floor or
    /// that of a retained entry.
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

        // Partition time does not decrease along the log.
        self.position_at(self.last_where(|seq| Some(self.get(seq)?.time < time))?)
    }

    /// The last entry for which `is_earlier` is true, or the floor if there is none. It must be true for the
    /// entries up to some point, and false for the rest. Returns `None` if `is_earlier` does.
    fn last_where(&self, is_earlier: impl Fn(Seq) -> Option<bool>) -> Option<Seq> {
        let mut earlier = self.floor.seq.0;
        let mut later = self.last().seq.0 + 1;
        while later - earlier > 1 {
            let middle = earlier + (later - earlier) / 2;
            if is_earlier(Seq(middle))? {
                earlier = middle;
            } else {
                later = middle;
            }
        }
        Some(Seq(earlier))
    }

    /// Unpacks the entry at `seq`, if it is retained.
    pub fn get(&self, seq: Seq) -> Option<Arc<Entry>> {
        let entry =
            self.packed(seq)?.unpack().expect("a retained entry was packed or checked by this replica");
        Some(Arc::new(entry))
    }

    /// Visits the rows of a map that were put, or got a pending score, from the partition time `since` on,
    /// newest first. It looks at no more than `max_changes` changes, of any map.
    ///
    /// Returns the time from which on it has seen all writes: `since`, or a later time if it has reached that
    /// limit or the oldest retained entry first.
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
                    Change::Put { map: changed_map, new, .. } if *changed_map == map => {
                        visit(entry.time, new)
                    }
                    Change::Scored { map: changed_map, old, new }
                        if *changed_map == map && old.unscored() =>
                    {
                        visit(entry.time, new)
                    }
                    _ => {}
                }
            }

            // An entry without changes counts as one, so that the limit also bounds the entries that are
            // unpacked.
            let cost = entry.changes.len().max(1);
            if cost > max_changes {
                return entry.time;
            }
            max_changes -= cost;
        }

        // All retained entries were visited. Earlier writes are missing only if entries have been dropped.
        if self.floor.seq == Seq(0) {
            return since;
        }
        match self.get(Seq(self.floor.seq.0 + 1)) {
            Some(oldest) => oldest.time,
            None => since,
        }
    }

    /// Prefetches the memory that the next entry will be written to.
    pub(crate) fn prefetch_end(&self) {
        self.open.prefetch_end();
    }

    /// Appends an entry. Call [`Log::trim`] before the next one.
    pub(crate) fn push(&mut self, entry: &Entry) {
        self.catalog = entry.view;
        self.open.push(entry);
    }

    /// Appends a put that is packed already. If it replaces a row, [`Log::push_replaced`] has to follow.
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

    /// Counts the long rows of dropped maps against the log's limit, and trims the log to that.
    ///
    /// The store no longer counts these rows, but the log keeps them in memory. A row that was replaced then
    /// counts twice: for the entry that wrote it, and for the one that replaced it.
    #[cold]
    pub(crate) fn charge_orphans(&mut self, store: &Writer) {
        for segment in self.segments_mut() {
            segment.charge_orphans(|map| store.has(map));
        }
        self.sealed_bytes = self.sealed.iter().map(Segment::size).sum();
        self.drop_oldest();
    }

    /// Removes exactly the entries from before a catalog version, even if a learner needs them. They may hold
    /// erased data (rule 96).
    ///
    /// All partitions of a worker do this in one tick. So it visits few entries, and leaves it to the caller to
    /// free the others.
    pub(crate) fn purge(&mut self, before: CatalogVersion, store: &Writer) -> Option<PurgedEntries> {
        // The last entry to be purged becomes the floor. Catalog versions do not decrease along the log.
        let last_purged = self.last_where(|seq| Some(self.packed(seq)?.head()?.1 < before));
        let last_purged = last_purged.expect("a retained entry was packed or checked by this replica");
        if last_purged == self.floor.seq {
            return None;
        }
        let entry = self.get(last_purged).expect("the entry was just read");
        self.floor_time = entry.time;
        self.floor = entry.position;

        let whole_segments = self.sealed.partition_point(|segment| segment.last.seq <= last_purged);
        let mut segments = Vec::from_iter(self.sealed.drain(..whole_segments));

        // The oldest remaining segment may still begin with purged entries, so it is rebuilt without them.
        let oldest_end = self.sealed.front().unwrap_or(&self.open).last.seq;
        let mut rebuilt = Segment::default().recycle(self.floor);
        for entry in self.upto(oldest_end) {
            rebuilt.push(&entry);
        }
        rebuilt.charge_orphans(|map| store.has(map));
        let oldest = self.sealed.front_mut().unwrap_or(&mut self.open);
        segments.push(mem::replace(oldest, rebuilt));

        self.sealed_bytes = self.sealed.iter().map(Segment::size).sum();
        self.drop_oldest();
        Some(PurgedEntries { _segments: segments })
    }

    /// Makes equal long rows share their memory, with each other and with the store.
    ///
    /// A learner needs this once its copy is complete. It has received such rows several times: with the
    /// store, and in each entry that wrote or replaced them (rule 51).
    pub(crate) fn share_rows(&mut self, store: &Writer) {
        // The first occurrence of each row that the store does not have, by its hash.
        let mut replaced = BTreeMap::new();
        for Handle { row, map, .. } in self.segments_mut().flat_map(|segment| &mut segment.handles) {
            let stored = store.find(*map, store.hash(row.key()), row.key()).filter(|stored| stored == row);
            let shared: &Record = match &stored {
                Some(stored) => stored,
                None => replaced.entry(row.digest(0)).or_insert_with(|| row.clone()),
            };

            // Equal hashes do not prove equal rows.
            if *shared == *row {
                row.clone_from(shared);
            }
        }
    }

    /// Retains the entries after `after` for a learner, beyond the normal limits and up to a higher one.
    /// `None` ends the hold.
    pub(crate) fn hold(&mut self, after: Option<Seq>) {
        if self.held_after != after {
            self.held_after = after;
            self.drop_oldest();
        }
    }

    /// Adds older entries in front, as far as the limits allow; `floor` is the position before them. Entries
    /// that do not end at the present floor are ignored.
    pub(crate) fn prepend(&mut self, floor: Position, entries: &[Arc<Entry>], store: &Writer) {
        let ends_at_floor = entries.last().is_some_and(|last| last.position == self.floor);
        if ends_at_floor && is_unbroken(floor.seq, entries) {
            self.push_front(floor, entries);
            self.charge_orphans(store);
        }
    }

    /// The position at `seq`, if that is a retained entry or the floor.
    pub(crate) fn position_at(&self, seq: Seq) -> Option<Position> {
        if seq == self.last().seq {
            Some(self.last())
        } else if seq == self.floor.seq {
            Some(self.floor)
        } else {
            self.packed(seq)?.position()
        }
    }

    /// The entries after `seq`, oldest first. Returns `None` if they are not all retained, or `seq` is beyond
    /// the end.
    pub(crate) fn after_seq(&self, seq: Seq) -> Option<impl Iterator<Item = Arc<Entry>>> {
        let last = self.last().seq;
        if !(self.floor.seq..=last).contains(&seq) {
            return None;
        }
        Some(self.between(seq, last))
    }

    /// The retained entries up to `seq`, oldest first.
    pub(crate) fn upto(&self, seq: Seq) -> impl DoubleEndedIterator<Item = Arc<Entry>> {
        self.between(self.floor.seq, seq.min(self.last().seq))
    }

    fn between(&self, after: Seq, upto: Seq) -> impl DoubleEndedIterator<Item = Arc<Entry>> {
        (after.0..upto.0).filter_map(|before| self.get(Seq(before + 1)))
    }

    /// The bytes of the entry at `seq`, if it is retained.
    fn packed(&self, seq: Seq) -> Option<EntryRef<'_>> {
        if let Some(entry) = self.open.get(seq) {
            return Some(entry);
        }
        let index = self.sealed.partition_point(|segment| segment.last.seq < seq);
        self.sealed.get(index)?.get(seq)
    }

    fn segments_mut(&mut self) -> impl Iterator<Item = &mut Segment> {
        self.sealed.iter_mut().chain([&mut self.open])
    }

    /// Packs older entries into sealed segments, and puts those in front. The entries must end at the present
    /// floor; `floor` is the position before them.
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

        for segment in segments.into_iter().rev() {
            self.sealed.push_front(segment);
        }
        self.floor = floor;

        // The time of the entry at the new floor is unknown, but it is not after that of the next one.
        if let Some(first) = entries.first() {
            self.floor_time = first.time;
        }
    }

    /// The size of a full segment, rounded down to a power of two, like the capacity of its buffer.
    fn segment_bytes(&self) -> usize {
        1 << (self.max_bytes / MIN_SEGMENTS).clamp(1, SEGMENT_BYTES).ilog2()
    }

    fn is_full(&self, segment: &Segment) -> bool {
        segment.size() + ENTRY_BYTES > self.segment_bytes()
            || segment.len() >= self.max_entries / MIN_SEGMENTS
    }

    /// Seals the open segment, trims the log, and opens the next segment in the buffer of a dropped one.
    #[cold]
    fn seal(&mut self) {
        let last = self.last();
        self.open.seal();
        self.sealed_bytes += self.open.size();
        self.sealed.push_back(mem::take(&mut self.open));

        let spare = self.drop_oldest().unwrap_or_default();
        self.open = spare.recycle(last);
    }

    /// Drops the oldest segments beyond the limits. Returns the last one dropped, so that its buffer can be
    /// reused.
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

    /// Whether the oldest sealed segment has to be dropped.
    fn has_excess(&self) -> bool {
        let Some(oldest) = self.sealed.front() else { return false };
        let Some(newest) = self.sealed.back() else { return false };

        let is_needed = self.held_after.is_some_and(|after| oldest.last.seq > after);
        if is_needed && self.sealed_bytes <= self.max_held_bytes {
            return false;
        }

        // The segment goes if the other sealed ones have enough entries, or if the open one could not be
        // filled within the limit of bytes.
        let later_entries = newest.last.seq.0 - oldest.last.seq.0;
        later_entries >= self.max_entries as u64 || self.sealed_bytes + self.segment_bytes() > self.max_bytes
    }
}

/// Whether the entries have consecutive seqs, beginning after `seq`.
pub(crate) fn is_unbroken(seq: Seq, entries: &[Arc<Entry>]) -> bool {
    let mut previous = seq.0;
    for entry in entries {
        if previous.checked_add(1) != Some(entry.position.seq.0) {
            return false;
        }
        previous = entry.position.seq.0;
    }
    true
}
