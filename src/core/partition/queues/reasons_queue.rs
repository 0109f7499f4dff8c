//! The backlog of rows that are owed reasons. It follows from the marks in the rows, and a new primary
//! rebuilds it.
//!
//! Each map has one request in flight, oldest score first. So the node's queue stays short and serves the
//! partitions in turn, and a model that is unavailable holds up no other map. Unlike a score request, this
//! one has no timeout: the thread that answers it is throttled, so any timeout could discard every result of
//! a slow model.

use std::collections::{BTreeMap, BTreeSet};

use embergrid_base::mutant::Mutant;
use embergrid_types::{BindingId, Key, MapId, RowVersion};

use crate::store::Record;

/// The pause after a transient failure.
const RETRY_US: u64 = 1_000_000;

/// One mark. A write that keeps the score keeps this identity too, and with it the request in flight.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Owed {
    /// The row version that was scored.
    scored: RowVersion,
    pub(crate) key: Key,
    pub(crate) binding: BindingId,
    pub(crate) revision: u32,
}

impl Owed {
    fn all_of(record: Option<&Record>) -> impl Iterator<Item = Owed> {
        record.into_iter().flat_map(|record| {
            record.lineage().filter_map(move |from| {
                Some(Owed {
                    revision: from.owed_reasons?,
                    scored: from.kept_from.unwrap_or(record.row_version()),
                    key: Key::from_packed(record.key()).ok()?,
                    binding: from.binding,
                })
            })
        })
    }
}

#[derive(Debug, PartialEq, Eq)]
enum State {
    /// The next request is due at this time.
    Idle {
        due_us: u64,
    },
    Requested(Owed),
    /// The request in flight is for a mark that is gone.
    Obsolete,
}

#[derive(Debug)]
struct MapQueue {
    owed: BTreeSet<Owed>,
    state: State,
}

impl MapQueue {
    fn due_us(&self) -> Option<u64> {
        if let State::Idle { due_us } = self.state { Some(due_us) } else { None }
    }
}

/// The marks of a partition's rows, by map.
#[derive(Debug, Default)]
pub(crate) struct ReasonsQueue {
    /// Only maps with a mark or with a request in flight.
    maps: BTreeMap<MapId, MapQueue>,
}

impl ReasonsQueue {
    pub(crate) fn is_empty(&self) -> bool {
        self.maps.is_empty()
    }

    /// The number of marks.
    pub(crate) fn len(&self) -> usize {
        self.maps.values().map(|queue| queue.owed.len()).sum()
    }

    /// Follows the change of a row.
    pub(crate) fn note(&mut self, map: MapId, old: Option<&Record>, new: Option<&Record>, now_us: u64) {
        if !old.into_iter().chain(new).any(Record::is_owed_reasons) {
            return;
        }
        let idle = || MapQueue { owed: BTreeSet::new(), state: State::Idle { due_us: now_us } };
        let queue = self.maps.entry(map).or_insert_with(idle);
        for owed in Owed::all_of(old) {
            queue.owed.remove(&owed);
        }
        queue.owed.extend(Owed::all_of(new));
        if matches!(&queue.state, State::Requested(owed) if !queue.owed.contains(owed))
            && !Mutant::ExplainsAnotherRow.is_on()
        {
            queue.state = State::Obsolete;
        }
        self.remove_if_done(map);
    }

    /// When [`begin`](Self::begin) has a mark at the latest.
    pub(crate) fn next_due_us(&self) -> Option<u64> {
        self.maps.values().filter_map(MapQueue::due_us).min()
    }

    /// The oldest mark of a map whose next request is due. It is in flight until [`end`](Self::end) or
    /// [`retry`](Self::retry).
    pub(crate) fn begin(&mut self, now_us: u64) -> Option<(MapId, Owed)> {
        let is_due = |queue: &MapQueue| queue.due_us().is_some_and(|due_us| due_us <= now_us);
        let (map, queue) = self.maps.iter_mut().find(|(_, queue)| is_due(queue))?;
        let owed = queue.owed.first()?.clone();
        queue.state = State::Requested(owed.clone());
        Some((*map, owed))
    }

    /// Ends the request of a map, and returns its mark if the row still has it. The next request is due at
    /// `due_us`.
    pub(crate) fn end(&mut self, map: MapId, due_us: u64) -> Option<Owed> {
        let ended = std::mem::replace(&mut self.maps.get_mut(&map)?.state, State::Idle { due_us });
        self.remove_if_done(map);
        if let State::Requested(owed) = ended { Some(owed) } else { None }
    }

    /// Ends the request of a map, which is made again after a pause.
    pub(crate) fn retry(&mut self, map: MapId, now_us: u64) {
        self.end(map, now_us.saturating_add(RETRY_US));
    }

    /// Forgets the marks of the maps that were dropped.
    pub(crate) fn keep_maps(&mut self, is_kept: impl Fn(MapId) -> bool) {
        self.maps.retain(|map, _| is_kept(*map));
    }

    fn remove_if_done(&mut self, map: MapId) {
        if self.maps.get(&map).is_some_and(|queue| queue.owed.is_empty() && queue.due_us().is_some()) {
            self.maps.remove(&map);
        }
    }
}
