//! The reads and events of one pass of a replay, grouped by window state and bounded by a memory budget.
//!
//! Each item has two positions. Its event time places it in the windows. Its *arrival* says when the grid
//! came to know it: for a section that is its admission time, and for the map's own entity the version of its
//! row's first write. A replay that folds the items in the order of their arrival repeats what the live
//! window state went through, late events included.

use std::{
    collections::{BTreeMap, HashMap},
    ops::{Range, RangeInclusive},
};

use embergrid_base::mutant::Mutant;
use embergrid_definitions::rolling::Event;
use embergrid_types::{Key, MapId, Timestamp};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::events::StreamEvent;

/// The hashes of all streams.
pub(in crate::job) const ALL_HASHES: RangeInclusive<u64> = 0..=u64::MAX;

/// A window state: the map or the section that keeps it, and its entity.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(in crate::job) struct StreamId(pub(in crate::job) MapId, pub(in crate::job) Key);

impl StreamId {
    pub(super) fn stable_hash(&self) -> u64 {
        xxh3_64_with_seed(self.1.packed(), self.0.0.into())
    }
}

/// The order in which the items of a stream are folded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::job) enum Order {
    /// By arrival: a row sees what the grid knew when it was written.
    Knowledge,
    /// By event time, and only then by arrival: a row sees all earlier events, however late they came.
    EventTime,
}

/// The position of a read or an event in both orders.
#[derive(Clone, Copy, Debug)]
pub(super) struct Position {
    pub(super) time: Timestamp,
    pub(super) arrival: i64,
}

impl Order {
    /// The part of a position that it sorts by first.
    fn major(self, position: Position) -> i64 {
        match self {
            Order::Knowledge => position.arrival,
            Order::EventTime => position.time.0,
        }
    }
}

/// The streams whose hashes are in a range. The range shrinks whenever they exceed the budget.
#[derive(Debug)]
pub(in crate::job) struct Streams {
    by_id: HashMap<StreamId, Stream>,
    hashes: RangeInclusive<u64>,
    /// The hash at which the last pass ends.
    last_hash: u64,
    bytes: usize,
    budget: usize,
    order: Order,
}

/// The reads and events of one window state.
#[derive(Debug)]
pub(in crate::job) struct Stream {
    items: Vec<Item>,
    /// The keys and the packed events of the items.
    arena: Vec<u8>,
    order: Order,
    /// The [major position](Order::major) of its last read. Later events are read by nobody.
    last_read: i64,
}

#[derive(Debug)]
struct Item {
    position: Position,
    role: Role,
    /// Its packed event follows its key in the arena.
    key: Range<usize>,
    end: usize,
}

/// At equal times, labels come first. Then rows follow by arrival and key, each with its read before its
/// event.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::job) enum Role {
    Label,
    /// The row of this index reads the window state.
    Read(u32),
    Creation,
}

impl Streams {
    /// Begins a pass over the streams with these hashes.
    pub(in crate::job) fn new(hashes: RangeInclusive<u64>, budget: usize, order: Order) -> Self {
        Streams { by_id: HashMap::new(), last_hash: *hashes.end(), hashes, bytes: 0, budget, order }
    }

    pub(in crate::job) fn hashes(&self) -> RangeInclusive<u64> {
        self.hashes.clone()
    }

    /// Whether the map or section of any stream satisfies a condition.
    pub(super) fn has(&self, condition: impl Fn(MapId) -> bool) -> bool {
        self.by_id.keys().any(|id| condition(id.0))
    }

    /// Adds the read of the row with this index and key. All reads are added before the first event.
    pub(super) fn add_read(&mut self, id: &StreamId, position: Position, key: &[u8], row: u32) {
        if let Some(stream) = self.open(id, self.order.major(position)) {
            self.bytes += stream.push(position, Role::Read(row), key, &[]);
            self.shrink();
        }
    }

    /// Keeps all events of a stream from now on, if it belongs to this pass.
    pub(in crate::job) fn keep(&mut self, id: &StreamId) {
        self.open(id, i64::MAX);
        self.shrink();
    }

    fn open(&mut self, id: &StreamId, last_read: i64) -> Option<&mut Stream> {
        if !self.hashes.contains(&id.stable_hash()) {
            return None;
        }
        if !self.by_id.contains_key(id) {
            let stream = Stream { items: Vec::new(), arena: Vec::new(), order: self.order, last_read };
            self.bytes += id.1.packed().len() + stream.size();
            self.by_id.insert(id.clone(), stream);
        }
        let stream = self.by_id.get_mut(id)?;
        stream.last_read = stream.last_read.max(last_read);
        Some(stream)
    }

    /// Goes on to the hashes that this pass has left out. Returns whether there are any.
    pub(in crate::job) fn begin_next_pass(&mut self) -> bool {
        let end = *self.hashes.end();
        if end == self.last_hash || Mutant::ReplayEndsAfterOnePass.is_on() {
            return false;
        }
        *self = Streams::new(end + 1..=self.last_hash, self.budget, self.order);
        true
    }

    /// Adds an event, unless nobody reads it in this pass.
    pub(in crate::job) fn add_event(&mut self, event: &StreamEvent) {
        let position = Position { time: Timestamp(Event(&event.packed).time()), arrival: event.arrival };
        if let Some(stream) = self.by_id.get_mut(&event.stream)
            && self.order.major(position) <= stream.last_read
        {
            let role = if event.is_label && !Mutant::ReplaySortsLabelsByKey.is_on() {
                Role::Label
            } else {
                Role::Creation
            };
            self.bytes += stream.push(position, role, event.key.packed(), &event.packed);
            self.shrink();
        }
    }

    /// Leaves the upper half of the hashes to a later pass until the rest fits. One stream is never split.
    fn shrink(&mut self) {
        while self.bytes > self.budget && self.by_id.len() > 1 && self.hashes.start() < self.hashes.end() {
            let first = *self.hashes.start();
            let last = self.hashes.start().midpoint(*self.hashes.end());
            self.hashes = first..=last;
            self.by_id.retain(|id, _| id.stable_hash() <= last);
            self.bytes = self.by_id.iter().map(|(id, stream)| id.1.packed().len() + stream.size()).sum();
        }
    }

    /// Takes out the streams in order: where a pass yields must not depend on a hasher.
    pub(in crate::job) fn drain(&mut self) -> BTreeMap<StreamId, Stream> {
        BTreeMap::from_iter(std::mem::take(&mut self.by_id))
    }
}

impl Stream {
    fn size(&self) -> usize {
        size_of::<(StreamId, Stream)>() + self.items.capacity() * size_of::<Item>() + self.arena.capacity()
    }

    /// Returns the bytes by which it has grown.
    fn push(&mut self, position: Position, role: Role, key: &[u8], event: &[u8]) -> usize {
        let before = self.size();
        let start = self.arena.len();
        self.arena.extend_from_slice(key);
        self.arena.extend_from_slice(event);
        self.items.push(Item { position, role, key: start..start + key.len(), end: self.arena.len() });
        self.size() - before
    }

    /// Puts the items into the order in which [`Stream::items`] returns them.
    pub(in crate::job) fn sort(&mut self) {
        self.items.sort_unstable_by_key(|Item { position, role, key, .. }| {
            let key = &self.arena[key.clone()];
            (self.order.major(*position), position.time, *role != Role::Label, position.arrival, key, *role)
        });
    }

    /// The items of a sorted stream, earliest first, each with the key of its row. The event of a read is
    /// empty.
    pub(in crate::job) fn items(&self) -> impl Iterator<Item = (Role, Timestamp, &[u8], Event<'_>)> {
        self.items.iter().map(|Item { position, role, key, end }| {
            (*role, position.time, &self.arena[key.clone()], Event(&self.arena[key.end..*end]))
        })
    }
}
