//! Groups reads and events by window state, within a memory budget. Two kinds of jobs need that: a *replay*,
//! which computes the features of stored rows, and a *rebuild*, which computes the live window states again.
//!
//! A *window state* is the summary of one entity's events. Its [`Stream`] lists what happens to it: events,
//! which are folded in, and reads, at which a row takes its features.
//!
//! Each item has two positions. Its event time places it in the windows. Its *arrival* says when the grid
//! came to know it. For a *section*, the windows of another entity, that is the cluster time at which it was
//! admitted. For the map's own entity it is the version of its row's first write. A replay that folds the
//! items in the order of their arrival repeats what the live window state went through, late events included.
//!
//! The streams of all entities may not fit into memory, and their size is not known in advance. So
//! [`Streams`] holds only those whose hashes are in a range, and halves that range whenever they exceed the
//! budget. The caller then reads the rows again for the remaining hashes, in another *pass*.
//!
//! A `Mutant` is a deliberate fault that only the simulator can switch on.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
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

/// The longest usual delay between a live event and its arrival, in milliseconds.
pub(super) const USUAL_DELAY_MS: i64 = 60_000;

/// Identifies a window state: the id of the map or the section that keeps it, and the key of its entity.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(in crate::job) struct StreamId(pub(in crate::job) MapId, pub(in crate::job) Key);

impl StreamId {
    /// A hash that is the same on every node, so that other nodes can select the events of a range.
    pub(super) fn stable_hash(&self) -> u64 {
        let StreamId(map, entity) = self;
        xxh3_64_with_seed(entity.packed(), map.0.into())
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

impl Position {
    /// Whether it arrived more than `by_ms` after its event time, as old rows do that are not loaded as
    /// history. The arrival must be a cluster time.
    fn is_delayed(self, by_ms: i64) -> bool {
        self.arrival / 1_000 > self.time.0.saturating_add(by_ms)
    }
}

impl Order {
    /// The part of a position by which this order sorts first.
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
    /// The hashes of the current pass.
    hashes: RangeInclusive<u64>,
    /// The hash at which the last pass ends.
    last_hash: u64,
    /// The memory that the streams take now.
    bytes: usize,
    /// The limit for `bytes`.
    budget: usize,
    order: Order,
}

/// The reads and events of one window state.
#[derive(Debug)]
pub(in crate::job) struct Stream {
    items: Vec<Item>,
    /// The keys and the packed events of all items, so that an item needs no allocation of its own.
    arena: Vec<u8>,
    order: Order,
    /// The [major position](Order::major) of the last read. No row would see a later event, so those are not
    /// kept. It is `i64::MAX` if the stream keeps all events.
    last_read: i64,
}

/// A read or an event in a stream.
#[derive(Debug)]
struct Item {
    position: Position,
    /// Orders the items with the same arrival.
    rank: i64,
    role: Role,
    /// The place of its row's key in the arena.
    key: Range<usize>,
    /// The end of its packed event, which follows the key in the arena.
    end: usize,
}

/// The kind of an item. The order of the variants breaks ties in [`Stream::sort`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::job) enum Role {
    /// The event of a change of a row's label.
    Label,
    /// The row of this index reads the window state.
    Read(u32),
    /// The event of the creation of a row.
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

    /// The memory that the streams take, in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Changes the budget, and leaves the streams that exceed it to later passes.
    pub(super) fn set_budget(&mut self, budget: usize) {
        self.budget = budget;
        self.shrink();
    }

    /// The ids of the open streams, in no order.
    pub(super) fn ids(&self) -> impl Iterator<Item = &StreamId> {
        self.by_id.keys()
    }

    /// Whether the map or section of any stream satisfies a condition.
    pub(super) fn has(&self, condition: impl Fn(MapId) -> bool) -> bool {
        self.by_id.keys().any(|id| condition(id.0))
    }

    /// Adds the read of the row with this index and key. All reads must be added before the first event,
    /// because they determine which events are kept.
    pub(super) fn add_read(&mut self, id: &StreamId, position: Position, key: &[u8], row: u32) {
        if let Some(stream) = self.open(id, self.order.major(position)) {
            self.bytes += stream.push(position, 0, Role::Read(row), key, &[]);
            self.shrink();
        }
    }

    /// Like [`add_read`](Self::add_read), for a reader from outside the stream's map. It sees only the events
    /// that arrived strictly before it: its *rank* among the items with its arrival is below that of any
    /// event.
    pub(super) fn add_outside_read(&mut self, id: &StreamId, position: Position, row: u32) {
        if let Some(stream) = self.open(id, self.order.major(position)) {
            let rank = if Mutant::ReplayedLookupSeesTies.is_on() { i64::MAX } else { -1 };
            self.bytes += stream.push(position, rank, Role::Read(row), &[], &[]);
            self.shrink();
        }
    }

    /// Keeps all events of a stream from now on, even without a read, if the stream belongs to this pass.
    pub(in crate::job) fn keep(&mut self, id: &StreamId) {
        self.open(id, i64::MAX);
        self.shrink();
    }

    /// Returns a stream, which is created if necessary, and lets it keep the events up to `last_read`.
    /// Returns `None` if it belongs to another pass.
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
    pub(in crate::job) fn begin_next_range(&mut self) -> bool {
        let end = *self.hashes.end();
        if end == self.last_hash || Mutant::ReplayEndsAfterOnePass.is_on() {
            return false;
        }
        *self = Streams::new(end + 1..=self.last_hash, self.budget, self.order);
        true
    }

    /// Adds an event, unless its stream is not open in this pass, or has no read that would see it.
    pub(in crate::job) fn add_event(&mut self, event: &StreamEvent) {
        self.add(event, false);
    }

    /// Like [`add_event`](Self::add_event), for readers from outside the stream's map. A delayed row is kept
    /// even if it arrived after all reads, so that they can [learn of it](Stream::unseen_rows).
    pub(super) fn add_outside_event(&mut self, event: &StreamEvent) {
        let is_delayed_row = !event.is_label && event.position().is_delayed(USUAL_DELAY_MS);
        self.add(event, is_delayed_row);
    }

    /// Adds an event to its stream, if that is open. An event that no read sees is added only with
    /// `keeps_unseen`.
    fn add(&mut self, event: &StreamEvent, keeps_unseen: bool) {
        let Some(stream) = self.by_id.get_mut(&event.stream) else { return };
        let position = event.position();
        let is_unseen = self.order.major(position) > stream.last_read;
        if is_unseen && !keeps_unseen {
            return;
        }

        let is_label = event.is_label && !Mutant::ReplaySortsLabelsByKey.is_on();
        let role = if is_label { Role::Label } else { Role::Creation };
        self.bytes += stream.push(position, event.rank, role, event.key.packed(), &event.packed);
        self.shrink();
    }

    /// Leaves the upper half of the hashes to a later pass, again and again, until the rest fits the budget.
    /// A single stream is never split, so it may exceed the budget.
    fn shrink(&mut self) {
        while self.bytes > self.budget && self.by_id.len() > 1 && self.hashes.start() < self.hashes.end() {
            let first = *self.hashes.start();
            let last = self.hashes.start().midpoint(*self.hashes.end());
            self.hashes = first..=last;
            self.by_id.retain(|id, _| id.stable_hash() <= last);
            self.bytes = self.by_id.iter().map(|(id, stream)| id.1.packed().len() + stream.size()).sum();
        }
    }

    /// Takes out all streams. They are sorted, because the points at which a job yields must not depend on a
    /// randomly seeded hasher: a simulation could not be reproduced.
    pub(in crate::job) fn drain(&mut self) -> BTreeMap<StreamId, Stream> {
        std::mem::take(&mut self.by_id).into_iter().collect()
    }
}

impl Stream {
    /// The memory that the stream takes, in bytes.
    fn size(&self) -> usize {
        size_of::<(StreamId, Stream)>() + self.items.capacity() * size_of::<Item>() + self.arena.capacity()
    }

    /// Appends an item. Returns the bytes by which the stream has grown.
    fn push(&mut self, position: Position, rank: i64, role: Role, key: &[u8], event: &[u8]) -> usize {
        let before = self.size();
        let start = self.arena.len();
        self.arena.extend_from_slice(key);
        self.arena.extend_from_slice(event);
        self.items.push(Item { position, rank, role, key: start..start + key.len(), end: self.arena.len() });
        self.size() - before
    }

    /// Sorts the items into the order in which they are folded.
    ///
    /// They go by the stream's [`Order`], and then by event time. At equal times, labels come first. Then
    /// rows follow by arrival and key. Wherever arrivals are compared, the rank breaks their ties. Each row's
    /// read precedes its own event, so that a row never counts itself.
    pub(in crate::job) fn sort(&mut self) {
        self.items.sort_unstable_by_key(|Item { position, rank, role, key, .. }| {
            let key = &self.arena[key.clone()];
            let follows_labels = *role != Role::Label;
            let arrival = (position.arrival, *rank);
            let major = match self.order {
                Order::Knowledge => arrival,
                Order::EventTime => (position.time.0, 0),
            };
            (major, position.time, follows_labels, arrival, key, *role)
        });
    }

    /// Finds the reads that do not see a row from before their time, because it arrived more than `delay_ms`
    /// after its event time. Returns the index of each, with the latest event time among those rows.
    ///
    /// The stream must be sorted. In the order of event times, every read sees all earlier rows.
    pub(super) fn unseen_rows(&self, delay_ms: i64) -> HashMap<u32, Timestamp> {
        let mut unseen = HashMap::new();
        let mut arriving_later = BTreeSet::new();
        for Item { position, role, .. } in self.items.iter().rev() {
            match *role {
                Role::Read(index) => {
                    if let Some(&latest) = arriving_later.range(..position.time).next_back() {
                        unseen.insert(index, latest);
                    }
                }
                Role::Creation if position.is_delayed(delay_ms) => {
                    arriving_later.insert(position.time);
                }
                // Labels are often reported long after their stated times.
                Role::Creation | Role::Label => {}
            }
        }
        unseen
    }

    /// Returns the role, the event time, the key of the row and the event of each item. The event of a read
    /// is empty. After [`Stream::sort`], the earliest item comes first.
    pub(in crate::job) fn items(&self) -> impl Iterator<Item = (Role, Timestamp, &[u8], Event<'_>)> {
        self.items.iter().map(|Item { position, role, key, end, .. }| {
            (*role, position.time, &self.arena[key.clone()], Event(&self.arena[key.end..*end]))
        })
    }
}
