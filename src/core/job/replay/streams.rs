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
//! The streams of all entities may not fit into memory, and their size is not known in advance. So whenever
//! they exceed the budget, [`Streams`] [spills](super::spill) them to a temporary file. At the end,
//! [`SortedStreams`] puts each together again. A single stream is never split, so it may exceed the budget.
//!
//! A `Mutant` is a deliberate fault that only the simulator can switch on.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    mem,
    ops::{Range, RangeInclusive},
};

use embergrid_base::{mutant::Mutant, topology::partition_of};
use embergrid_definitions::rolling::Event;
use embergrid_types::{Key, MapId, PartitionId, Result, Timestamp};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::{
    events::StreamEvent,
    filter::StreamFilter,
    spill::{Merge, Runs, Scratch, damaged},
};
use crate::job::pace::TimeSlice;

/// The streams are spilled early if the node lacks their memory, but not below this many bytes: the runs would be
/// too many to merge.
const MIN_RUN_BYTES: usize = 1 << 20;
/// The most memory for the filter of the spilled streams, in bytes.
const MAX_FILTER_BYTES: usize = 8 << 20;

/// The hashes of all streams.
pub(in crate::job) const ALL_HASHES: RangeInclusive<u64> = 0..=u64::MAX;

/// The longest usual delay between a live event and its arrival, in milliseconds.
pub(super) const USUAL_DELAY_MS: i64 = 60_000;

/// Identifies a window state: the id of the map or the section that keeps it, and the key of its entity.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(in crate::job) struct StreamId(pub(in crate::job) MapId, pub(in crate::job) Key);

impl StreamId {
    /// A hash that is the same on every node, so that other nodes can select the events of a sample.
    pub(super) fn stable_hash(&self) -> u64 {
        let StreamId(map, entity) = self;
        xxh3_64_with_seed(entity.packed(), map.0.into())
    }

    /// The bytes by which streams are sorted: the partition of the window state, and then the id.
    fn sort_key(&self, partition_count: u16) -> Vec<u8> {
        let StreamId(map, entity) = self;
        let partition = partition_of(entity, partition_count);
        [&partition.0.to_be_bytes()[..], &map.0.to_be_bytes(), entity.packed()].concat()
    }

    fn from_sort_key(mut key: &[u8]) -> Result<Self> {
        let _partition: [u8; 2] = take(&mut key)?;
        let map = MapId(u32::from_be_bytes(take(&mut key)?));
        Ok(StreamId(map, Key::from_packed(key)?))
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

/// Collects streams. Its user calls [`make_room`](Self::make_room) after every few additions.
#[derive(Debug)]
pub(in crate::job) struct Streams {
    /// The items since the last spill.
    by_id: HashMap<StreamId, Stream>,
    /// The memory that they take.
    bytes: usize,
    /// The limit for `bytes`.
    budget: usize,
    order: Order,
    /// The sample: streams with other hashes are ignored.
    hashes: RangeInclusive<u64>,
    /// The streams come out by the partitions of their window states, in a cluster with this many.
    partition_count: u16,
    /// The earliest event time among the reads of each map or section.
    first_reads: BTreeMap<MapId, Timestamp>,
    /// The latest [last read](Stream::last_read) of all streams that have a read.
    last_read: i64,
    runs: Runs,
    /// The spilled streams that have a read. `None` until the first spill.
    spilled: Option<StreamFilter>,
}

/// The reads and events of one window state.
#[derive(Debug)]
pub(in crate::job) struct Stream {
    items: Vec<Item>,
    /// The keys and the packed events of all items, so that an item needs no allocation of its own.
    arena: Vec<u8>,
    order: Order,
    /// The [major position](Order::major) of the last read. No row would see a later event, so those are not
    /// kept. `None` if the stream has no read in memory.
    last_read: Option<i64>,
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
    /// Begins to collect streams, of which about `budget` bytes are in memory at a time.
    pub(in crate::job) fn new(scratch: Box<dyn Scratch>, budget: usize, order: Order) -> Self {
        Streams {
            by_id: HashMap::new(),
            bytes: 0,
            budget,
            order,
            hashes: ALL_HASHES,
            partition_count: 1,
            first_reads: BTreeMap::new(),
            last_read: i64::MIN,
            runs: Runs::new(scratch),
            spilled: None,
        }
    }

    /// Takes only the streams with these hashes.
    pub(in crate::job) fn of_sample(self, hashes: RangeInclusive<u64>) -> Self {
        Streams { hashes, ..self }
    }

    /// Lets the streams whose window states are in the same partition come out together.
    pub(in crate::job) fn by_partition(self, partition_count: u16) -> Self {
        Streams { partition_count, ..self }
    }

    /// The hashes of the sample.
    pub(super) fn hashes(&self) -> RangeInclusive<u64> {
        self.hashes.clone()
    }

    /// The earliest event time among the reads of the maps and sections that satisfy a condition. `None` if
    /// they have no read.
    pub(super) fn first_read(&self, condition: impl Fn(MapId) -> bool) -> Option<Timestamp> {
        self.first_reads.iter().filter(|(id, _)| condition(**id)).map(|(_, time)| *time).min()
    }

    /// A filter of at most `max_bytes` that has all streams with a read.
    pub(super) fn filter(&self, max_bytes: usize) -> StreamFilter {
        let mut filter = match &self.spilled {
            Some(spilled) => spilled.shrunk_to(max_bytes),
            None => StreamFilter::new(max_bytes.min(2 * size_of::<u64>() * self.by_id.len())),
        };
        for id in self.by_id.keys() {
            filter.insert(id);
        }
        filter
    }

    /// Adds the read of the row with this index and key. The reads determine which events
    /// [`add_event`](Self::add_event) keeps, so they must be added first.
    ///
    /// The `carried` bytes come out with the read, in the place of an event.
    pub(super) fn add_read(
        &mut self,
        id: &StreamId,
        position: Position,
        key: &[u8],
        row: u32,
        carried: &[u8],
    ) {
        self.push_read(id, position, 0, row, key, carried);
    }

    /// Like [`add_read`](Self::add_read), for a reader from outside the stream's map. It sees only the events
    /// that arrived strictly before it: its *rank* among the items with its arrival is below that of any
    /// event.
    pub(super) fn add_outside_read(&mut self, id: &StreamId, position: Position, row: u32, carried: &[u8]) {
        let rank = if Mutant::ReplayedLookupSeesTies.is_on() { i64::MAX } else { -1 };
        self.push_read(id, position, rank, row, &[], carried);
    }

    fn push_read(
        &mut self,
        id: &StreamId,
        position: Position,
        rank: i64,
        row: u32,
        key: &[u8],
        carried: &[u8],
    ) {
        let major = self.order.major(position);
        let Some(stream) = self.open(id) else { return };
        stream.last_read = stream.last_read.max(Some(major));
        self.bytes += stream.push(position, rank, Role::Read(row), key, carried);

        self.last_read = self.last_read.max(major);
        let first_read = self.first_reads.entry(id.0).or_insert(position.time);
        *first_read = position.time.min(*first_read);
    }

    /// Lets a stream come out even if it gets no item.
    pub(in crate::job) fn keep(&mut self, id: &StreamId) {
        self.open(id);
    }

    /// Returns the part of a stream that is in memory, and creates it if necessary. Returns `None` if the
    /// stream is not in the sample.
    fn open(&mut self, id: &StreamId) -> Option<&mut Stream> {
        if !self.by_id.contains_key(id) {
            if !self.hashes.contains(&id.stable_hash()) {
                return None;
            }
            let stream = Stream::new(self.order);
            self.bytes += id.1.packed().len() + stream.size();
            self.by_id.insert(id.clone(), stream);
        }
        self.by_id.get_mut(id)
    }

    /// Adds an event, unless its stream is known to have no read that would see it.
    pub(super) fn add_event(&mut self, event: &StreamEvent) {
        if self.last_read_of(&event.stream) >= Some(self.order.major(event.position())) {
            self.keep_event(event);
        }
    }

    /// Like [`add_event`](Self::add_event), for readers from outside the stream's map. A delayed row is kept
    /// even if it arrived after all reads, so that they can [learn of it](Stream::unseen_rows).
    pub(super) fn add_outside_event(&mut self, event: &StreamEvent) {
        let is_delayed_row = !event.is_label && event.position().is_delayed(USUAL_DELAY_MS);
        if !is_delayed_row {
            self.add_event(event);
        } else if self.last_read_of(&event.stream).is_some() {
            self.keep_event(event);
        }
    }

    /// Adds an event, whether or not its stream has a read.
    pub(in crate::job) fn keep_event(&mut self, event: &StreamEvent) {
        let Some(stream) = self.open(&event.stream) else { return };
        let is_label = event.is_label && !Mutant::ReplaySortsLabelsByKey.is_on();
        let role = if is_label { Role::Label } else { Role::Creation };
        self.bytes += stream.push(event.position(), event.rank, role, event.key.packed(), &event.packed);
    }

    /// An upper bound of the [last read](Stream::last_read) of a stream; `None` if it has no read.
    fn last_read_of(&self, id: &StreamId) -> Option<i64> {
        if self.spilled.as_ref().is_some_and(|spilled| spilled.may_contain(id)) {
            return Some(self.last_read);
        }
        self.by_id.get(id)?.last_read
    }

    /// Spills the streams if they exceed the budget, or the memory that the node grants.
    ///
    /// # Errors
    /// If the temporary file cannot be written, or the node has hardly any memory left.
    pub(in crate::job) async fn make_room(&mut self) -> Result<()> {
        let filter_bytes = self.spilled.as_ref().map_or(0, StreamFilter::bytes);
        if let Err(error) = self.runs.scratch.reserve(self.bytes + filter_bytes) {
            if self.bytes < MIN_RUN_BYTES {
                return Err(error);
            }
            self.budget = self.budget.min(self.bytes / 2);
        }

        if self.bytes > self.budget { self.spill().await } else { Ok(()) }
    }

    /// Writes the streams to the temporary file as one run, and frees their memory.
    async fn spill(&mut self) -> Result<()> {
        let mut slice = TimeSlice::default();
        let mut sorted = self.take_sorted(&mut slice).await;
        let filter_bytes = MAX_FILTER_BYTES.min(self.budget / 16);
        let spilled = self.spilled.get_or_insert_with(|| StreamFilter::new(filter_bytes));

        let mut body = Vec::new();
        while let Some((key, stream)) = sorted.pop_first() {
            if stream.last_read.is_some() {
                spilled.insert(&StreamId::from_sort_key(&key)?);
            }
            stream.pack(&mut body);
            self.runs.push(&key, &body)?;
            slice.spend(body.len() as u64).await;
        }
        self.runs.end_run()
    }

    /// Takes the streams out of memory, by their [sort keys](StreamId::sort_key).
    async fn take_sorted(&mut self, slice: &mut TimeSlice) -> BTreeMap<Vec<u8>, Stream> {
        // The order of the hash table is random. So every stream costs the same here, and the points at which
        // a job yields are the same in each run of a simulation.
        let mut sorted = BTreeMap::new();
        for (id, stream) in mem::take(&mut self.by_id) {
            sorted.insert(id.sort_key(self.partition_count), stream);
            slice.spend(0).await;
        }
        self.bytes = 0;
        sorted
    }

    /// Ends the collection.
    pub(in crate::job) async fn finish(mut self) -> Result<SortedStreams> {
        if self.spilled.is_some() && !Mutant::ReplayLosesLastRun.is_on() {
            self.spill().await?;
        }

        let in_memory = match self.spilled {
            Some(_) => BTreeMap::new(),
            None => self.take_sorted(&mut TimeSlice::default()).await,
        };
        let merge = self.runs.merge(self.budget / 4)?;
        Ok(SortedStreams { in_memory, merge, order: self.order, slice: TimeSlice::default() })
    }
}

/// Hands out one whole stream after the other, in the order of their [sort keys](StreamId::sort_key).
#[derive(Debug)]
pub(in crate::job) struct SortedStreams {
    /// The streams, if none was spilled. Otherwise all are in the file.
    in_memory: BTreeMap<Vec<u8>, Stream>,
    merge: Merge,
    order: Order,
    slice: TimeSlice,
}

impl SortedStreams {
    /// Returns the next stream whose window state is in this partition, and drops those of earlier
    /// partitions. The streams must have been collected [by partition](Streams::by_partition).
    pub(in crate::job) async fn next_in(
        &mut self,
        partition: PartitionId,
    ) -> Result<Option<(StreamId, Stream)>> {
        loop {
            let in_memory = self.in_memory.keys().next().map(Vec::as_slice);
            let Some(mut key) = in_memory.or(self.merge.next_key()) else { return Ok(None) };
            let next_partition = PartitionId(u16::from_be_bytes(take(&mut key)?));
            if next_partition > partition {
                return Ok(None);
            }

            let next = self.next().await?;
            if next_partition == partition {
                return Ok(next);
            }
        }
    }

    /// Returns the next stream, whose items are not sorted yet; `None` after the last.
    ///
    /// # Errors
    /// If the temporary file cannot be read, or the node has no memory for the stream.
    pub(in crate::job) async fn next(&mut self) -> Result<Option<(StreamId, Stream)>> {
        if let Some((key, stream)) = self.in_memory.pop_first() {
            self.slice.spend(0).await;
            return Ok(Some((StreamId::from_sort_key(&key)?, stream)));
        }
        let Some(key) = self.merge.next_key().map(<[u8]>::to_vec) else { return Ok(None) };

        let mut stream = Stream::new(self.order);
        let mut body = Vec::new();
        while self.merge.next_key() == Some(&key) {
            self.merge.take(&mut body)?;
            stream.unpack(&body)?;

            let bytes = self.merge.bytes() + stream.size();
            self.merge.scratch.reserve(bytes)?;
            self.slice.spend(body.len() as u64).await;
        }
        Ok(Some((StreamId::from_sort_key(&key)?, stream)))
    }
}

/// Takes the first bytes of what was read from the temporary file.
fn take<const N: usize>(bytes: &mut &[u8]) -> Result<[u8; N]> {
    let (first, rest) = bytes.split_first_chunk().ok_or_else(damaged)?;
    *bytes = rest;
    Ok(*first)
}

impl Stream {
    fn new(order: Order) -> Self {
        Stream { items: Vec::new(), arena: Vec::new(), order, last_read: None }
    }

    /// The memory that the stream takes, in bytes. Its entry in a table counts twice, because tables are
    /// partly empty.
    pub(in crate::job) fn size(&self) -> usize {
        let entry_bytes = 2 * size_of::<(StreamId, Stream)>();
        entry_bytes + self.items.capacity() * size_of::<Item>() + self.arena.capacity()
    }

    /// Whether any row reads the stream.
    pub(super) fn has_reads(&self) -> bool {
        self.items.iter().any(|item| matches!(item.role, Role::Read(_)))
    }

    /// Replaces the content of `packed` by the items, as the temporary file holds them.
    fn pack(&self, packed: &mut Vec<u8>) {
        packed.clear();
        for Item { position, rank, role, key, end } in &self.items {
            for number in [position.time.0, position.arrival, *rank] {
                packed.extend_from_slice(&number.to_le_bytes());
            }
            match role {
                Role::Label => packed.push(0),
                Role::Creation => packed.push(1),
                Role::Read(row) => {
                    packed.push(2);
                    packed.extend_from_slice(&row.to_le_bytes());
                }
            }
            for length in [key.len(), end - key.end] {
                packed.extend_from_slice(&(length as u32).to_le_bytes());
            }
            packed.extend_from_slice(&self.arena[key.start..*end]);
        }
    }

    /// Appends [packed](Self::pack) items.
    fn unpack(&mut self, mut packed: &[u8]) -> Result<()> {
        let rest = &mut packed;
        while !rest.is_empty() {
            let time = Timestamp(i64::from_le_bytes(take(rest)?));
            let arrival = i64::from_le_bytes(take(rest)?);
            let rank = i64::from_le_bytes(take(rest)?);
            let role = match take(rest)? {
                [0] => Role::Label,
                [1] => Role::Creation,
                _ => Role::Read(u32::from_le_bytes(take(rest)?)),
            };

            let key_bytes = u32::from_le_bytes(take(rest)?) as usize;
            let event_bytes = u32::from_le_bytes(take(rest)?) as usize;
            let key = rest.split_off(..key_bytes).ok_or_else(damaged)?;
            let event = rest.split_off(..event_bytes).ok_or_else(damaged)?;
            self.push(Position { time, arrival }, rank, role, key, event);
        }
        Ok(())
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

    /// Returns the role, the event time, the key of the row and the event of each item. In the place of an
    /// event, a read has the bytes that it carries. After [`Stream::sort`], the earliest item comes first.
    pub(in crate::job) fn items(&self) -> impl Iterator<Item = (Role, Timestamp, &[u8], Event<'_>)> {
        (0..).map_while(|index| self.item(index))
    }

    /// Returns one of the [items](Self::items); `None` beyond the last.
    pub(super) fn item(&self, index: usize) -> Option<(Role, Timestamp, &[u8], Event<'_>)> {
        let Item { position, role, key, end, .. } = self.items.get(index)?;
        Some((*role, position.time, &self.arena[key.clone()], Event(&self.arena[key.end..*end])))
    }
}
