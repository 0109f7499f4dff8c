//! The backlog of rows that are owed *reasons*: the features that have moved a score most, which are computed
//! after the write (protocol rule 79).
//!
//! Such a row has a flag in its *lineage*, the record of which binding (a model tied to the map) has computed
//! each score. This queue only mirrors those flags, so a new primary can rebuild it. `upkeep::explaining`
//! makes the requests.
//!
//! Each map has one request in flight, for its oldest score. So the node's queue stays short and serves the
//! partitions in turn, and a model that is unavailable holds up no other map. A request has no timeout: the
//! thread that answers it is throttled, so any timeout could discard every result of a slow model.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`. A `Mutant` is a deliberate fault that only
//! the simulator can switch on.

use std::collections::{BTreeMap, BTreeSet};

use embergrid_base::mutant::Mutant;
use embergrid_types::{BindingId, Key, MapId, RowVersion};

use crate::store::Record;

/// The pause after a transient failure, in microseconds.
const RETRY_US: u64 = 1_000_000;

/// The reasons that one binding owes one row.
///
/// It names the score and not the present version of the row. So a write that keeps the score keeps this
/// identity too, and with it the request in flight.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Owed {
    /// The row version that was scored. As the first field, it sorts the oldest score first.
    scored: RowVersion,
    pub(crate) key: Key,
    pub(crate) binding: BindingId,
    /// The revision of the binding that has to explain the score.
    pub(crate) revision: u32,
}

impl Owed {
    /// All reasons that a row is owed, according to its lineage.
    fn all_of(record: &Record) -> impl Iterator<Item = Owed> {
        record.lineage().filter_map(move |entry| {
            Some(Owed {
                revision: entry.owed_reasons?,
                scored: entry.kept_from.unwrap_or(record.row_version()),
                key: Key::from_packed(record.key()).ok()?,
                binding: entry.binding,
            })
        })
    }
}

/// The state of a map's one request.
#[derive(Debug, PartialEq, Eq)]
enum State {
    /// No request is in flight, and the next one is due at this time.
    Idle { due_us: u64 },
    /// These reasons are being computed.
    Requested(Owed),
    /// A request is in flight, but its reasons are no longer owed. For example, the row has been removed or
    /// scored again. The result will be dropped.
    Obsolete,
}

/// The backlog of one map.
#[derive(Debug)]
struct MapQueue {
    owed: BTreeSet<Owed>,
    state: State,
}

impl MapQueue {
    /// The time of the next request. `None` while one is in flight.
    fn due_us(&self) -> Option<u64> {
        match self.state {
            State::Idle { due_us } => Some(due_us),
            State::Requested(_) | State::Obsolete => None,
        }
    }
}

/// The reasons that the rows of a partition are owed, by map.
#[derive(Debug, Default)]
pub(crate) struct ReasonsQueue {
    /// Has only the maps that are owed reasons, or have a request in flight.
    maps: BTreeMap<MapId, MapQueue>,
}

impl ReasonsQueue {
    pub(crate) fn is_empty(&self) -> bool {
        self.maps.is_empty()
    }

    /// The number of scores that wait for their reasons.
    pub(crate) fn len(&self) -> usize {
        self.maps.values().map(|queue| queue.owed.len()).sum()
    }

    /// Updates the queue for a row that changes from `old` to `new`.
    pub(crate) fn note(&mut self, map: MapId, old: Option<&Record>, new: Option<&Record>, now_us: u64) {
        if !old.is_some_and(Record::is_owed_reasons) && !new.is_some_and(Record::is_owed_reasons) {
            return;
        }

        let new_queue = || MapQueue { owed: BTreeSet::new(), state: State::Idle { due_us: now_us } };
        let queue = self.maps.entry(map).or_insert_with(new_queue);
        if let Some(old) = old {
            for owed in Owed::all_of(old) {
                queue.owed.remove(&owed);
            }
        }
        if let Some(new) = new {
            queue.owed.extend(Owed::all_of(new));
        }

        // If the change has replaced the score that is being explained, those reasons must not be stored.
        if let State::Requested(owed) = &queue.state
            && !queue.owed.contains(owed)
            && !Mutant::ExplainsAnotherRow.is_on()
        {
            queue.state = State::Obsolete;
        }
        self.remove_if_done(map);
    }

    /// The earliest time at which [`begin`](Self::begin) has a request to make.
    pub(crate) fn next_due_us(&self) -> Option<u64> {
        self.maps.values().filter_map(MapQueue::due_us).min()
    }

    /// Begins the request for the oldest score of a map whose next request is due. It counts as in flight
    /// until [`end`](Self::end) or [`retry`](Self::retry) is called.
    pub(crate) fn begin(&mut self, now_us: u64) -> Option<(MapId, Owed)> {
        let is_due = |queue: &MapQueue| queue.due_us().is_some_and(|due_us| due_us <= now_us);
        let (map, queue) = self.maps.iter_mut().find(|(_, queue)| is_due(queue))?;
        let owed = queue.owed.first()?.clone();
        queue.state = State::Requested(owed.clone());
        Some((*map, owed))
    }

    /// Ends the request of a map, and makes the next one due at `due_us`.
    ///
    /// Returns the subject of the request, if those reasons are still owed. They stay queued until a change
    /// of the row clears its flag.
    pub(crate) fn end(&mut self, map: MapId, due_us: u64) -> Option<Owed> {
        let queue = self.maps.get_mut(&map)?;
        let ended = std::mem::replace(&mut queue.state, State::Idle { due_us });
        self.remove_if_done(map);

        match ended {
            State::Requested(owed) => Some(owed),
            State::Idle { .. } | State::Obsolete => None,
        }
    }

    /// Ends the request of a map, so that it is made again after a pause.
    pub(crate) fn retry(&mut self, map: MapId, now_us: u64) {
        self.end(map, now_us.saturating_add(RETRY_US));
    }

    /// Forgets the backlog of the maps that were dropped.
    pub(crate) fn keep_maps(&mut self, is_kept: impl Fn(MapId) -> bool) {
        self.maps.retain(|map, _| is_kept(*map));
    }

    /// Removes the queue of a map if nothing is owed and no request is in flight.
    fn remove_if_done(&mut self, map: MapId) {
        if self.maps.get(&map).is_some_and(|queue| queue.owed.is_empty() && queue.due_us().is_some()) {
            self.maps.remove(&map);
        }
    }
}
