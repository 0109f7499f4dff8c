//! The reads and events of one pass of a replay, grouped by window state and bounded by a memory budget.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, HashMap},
    ops::{Range, RangeInclusive},
};

use embergrid_base::{mutant::Mutant, types::Timestamp};
use xxhash_rust::xxh3::xxh3_64;

use super::events::{StreamEvent, split_name};
use crate::rolling::Event;

/// The streams whose names have hashes in a range. The range shrinks whenever they exceed the budget.
#[derive(Debug)]
pub(in crate::job) struct Streams {
    by_name: HashMap<Vec<u8>, Stream>,
    hashes: RangeInclusive<u64>,
    bytes: usize,
    budget: usize,
}

/// The reads and events of one window state.
#[derive(Debug)]
pub(in crate::job) struct Stream {
    /// None for the map's own entity.
    pub(in crate::job) section: Option<u8>,
    /// The packed key of its entity.
    pub(in crate::job) entity: Vec<u8>,
    items: Vec<Item>,
    /// The keys and the packed events of the items.
    arena: Vec<u8>,
    /// Later events are read by nobody.
    last_read: i64,
}

#[derive(Debug)]
struct Item {
    time: i64,
    role: Role,
    /// Its packed event follows its key in the arena.
    key: Range<usize>,
    end: usize,
}

/// At equal times, labels come first. Then rows follow by key, each with its read before its event.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Role {
    Label,
    Read(u32),
    Creation,
}

/// The next thing that happens to a window state.
#[derive(Debug)]
pub(in crate::job) enum Action<'a> {
    /// The row of this index reads it.
    Read(usize, Timestamp),
    Fold(Event<'a>),
}

impl Streams {
    /// Begins a pass over the hashes from `first` on.
    pub(in crate::job) fn new(first: u64, budget: usize) -> Self {
        Streams { by_name: HashMap::new(), hashes: first..=u64::MAX, bytes: 0, budget }
    }

    pub(in crate::job) fn hashes(&self) -> RangeInclusive<u64> {
        self.hashes.clone()
    }

    /// Whether the [section](Stream::section) of any stream satisfies a condition.
    pub(super) fn has(&self, condition: fn(&Option<u8>) -> bool) -> bool {
        self.by_name.values().any(|stream| condition(&stream.section))
    }

    /// Adds the read of the row with this index and key. All reads are added before the first event.
    pub(in crate::job) fn add_read(&mut self, name: &[u8], Timestamp(time): Timestamp, key: &[u8], row: u32) {
        if let Some(stream) = self.open(name, time) {
            self.bytes += stream.push(time, Role::Read(row), key, &[]);
            self.shrink();
        }
    }

    /// Keeps all events of a stream from now on, if it belongs to this pass.
    pub(in crate::job) fn keep(&mut self, name: &[u8]) {
        self.open(name, i64::MAX);
        self.shrink();
    }

    fn open(&mut self, name: &[u8], last_read: i64) -> Option<&mut Stream> {
        let (section, entity) = split_name(name).filter(|_| self.hashes.contains(&xxh3_64(name)))?;
        if !self.by_name.contains_key(name) {
            let stream =
                Stream { section, entity: entity.to_vec(), items: Vec::new(), arena: Vec::new(), last_read };
            self.bytes += name.len() + stream.size();
            self.by_name.insert(name.to_vec(), stream);
        }
        let stream = self.by_name.get_mut(name)?;
        stream.last_read = stream.last_read.max(last_read);
        Some(stream)
    }

    /// Goes on to the hashes that this pass has left out. Returns whether there are any.
    pub(in crate::job) fn begin_next_pass(&mut self) -> bool {
        let first = self.hashes.end().checked_add(1).filter(|_| !Mutant::ReplayEndsAfterOnePass.is_on());
        first.map(|first| *self = Streams::new(first, self.budget)).is_some()
    }

    /// Adds an event, unless nobody reads it in this pass.
    pub(in crate::job) fn add_event(&mut self, event: StreamEvent<'_>) {
        let time = Event(event.packed).time();
        if let Some(stream) = self.by_name.get_mut(event.stream).filter(|stream| time <= stream.last_read) {
            let role = if event.is_label && !Mutant::ReplaySortsLabelsByKey.is_on() {
                Role::Label
            } else {
                Role::Creation
            };
            self.bytes += stream.push(time, role, event.key, event.packed);
            self.shrink();
        }
    }

    /// Leaves the upper half of the hashes to a later pass until the rest fits. One stream is never split.
    fn shrink(&mut self) {
        while self.bytes > self.budget && self.by_name.len() > 1 && self.hashes.start() < self.hashes.end() {
            let (first, last) = (*self.hashes.start(), self.hashes.start().midpoint(*self.hashes.end()));
            self.hashes = first..=last;
            self.by_name.retain(|name, _| xxh3_64(name) <= last);
            self.bytes = self.by_name.iter().map(|(name, stream)| name.len() + stream.size()).sum();
        }
    }

    /// Takes out the streams, by name: where a pass yields must not depend on a hasher.
    pub(in crate::job) fn drain(&mut self) -> Vec<Stream> {
        BTreeMap::from_iter(std::mem::take(&mut self.by_name)).into_values().collect()
    }
}

impl Stream {
    fn size(&self) -> usize {
        size_of::<(Vec<u8>, Stream)>()
            + self.items.capacity() * size_of::<Item>()
            + self.arena.capacity()
            + self.entity.len()
    }

    /// Returns the bytes by which it has grown.
    fn push(&mut self, time: i64, role: Role, key: &[u8], event: &[u8]) -> usize {
        let (before, start) = (self.size(), self.arena.len());
        self.arena.extend_from_slice(key);
        self.arena.extend_from_slice(event);
        self.items.push(Item { time, role, key: start..start + key.len(), end: self.arena.len() });
        self.size() - before
    }

    /// Puts the items into the order in which [`Stream::pop`] returns them.
    pub(in crate::job) fn sort(&mut self) {
        let arena = &self.arena;
        self.items.sort_unstable_by_key(|item| {
            Reverse((item.time, item.role != Role::Label, &arena[item.key.clone()], item.role))
        });
    }

    /// The events of a sorted stream without reads, earliest first, each with the key of its row.
    pub(in crate::job) fn events(&self) -> impl Iterator<Item = (&[u8], Event<'_>)> {
        self.items
            .iter()
            .rev()
            .map(|Item { key, end, .. }| (&self.arena[key.clone()], Event(&self.arena[key.end..*end])))
    }

    /// Takes out the earliest item of a sorted stream.
    pub(in crate::job) fn pop(&mut self) -> Option<Action<'_>> {
        let Item { time, role, key, end } = self.items.pop()?;
        Some(match role {
            Role::Read(row) => Action::Read(row as usize, Timestamp(time)),
            Role::Label | Role::Creation => Action::Fold(Event(&self.arena[key.end..end])),
        })
    }
}
