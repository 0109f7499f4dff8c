//! The entities with changes that are not committed yet: their window states as they will be, and the order
//! of their events (protocol rules 29 and 30).

use std::collections::VecDeque;

use embergrid_base::mutant::Mutant;
use embergrid_types::{Key, MapId};
use xxhash_rust::xxh3::xxh3_64;

use crate::{
    partition::{replica::window_states::Fold, request::OpId},
    store::{Record, Writer},
};

/// An event whose features are fixed, and which later events count.
#[derive(Debug)]
pub(crate) struct AdmittedEvent {
    pub(crate) entity: Key,
    pub(crate) event: Record,
    /// Whether its write is in the entity's queue. One that need not wait never is.
    pub(crate) is_queued: bool,
    /// Whether it replaces its entity's latest row even if that has a later time, which is probably wrong
    /// (rule 101).
    pub(crate) overtakes_outliers: bool,
}

/// The entities with uncommitted changes.
#[derive(Default)]
pub(crate) struct PendingEntities {
    entities: hashbrown::HashTable<PendingEntity>,
}

struct PendingEntity {
    map: MapId,
    /// The change that was admitted last.
    last: Fold,
    uncommitted: usize,
    /// The writes whose events are not in the log yet, in the order of admission.
    queue: VecDeque<OpId>,
}

impl PendingEntity {
    fn is(&self, map: MapId, entity: &[u8]) -> bool {
        self.map == map && self.last.change.record().key() == entity
    }

    fn latest(&mut self) -> Record {
        let entity = self.last.change.record().clone();
        Record::of(entity.key(), self.last.result())
    }
}

/// The committed window state of an entity.
pub(crate) fn committed(store: &Writer, map: MapId, entity: &[u8]) -> Option<Record> {
    store.find(map.window_states(), store.hash(entity), entity)
}

impl PendingEntities {
    #[inline]
    fn find(&mut self, map: MapId, entity: &[u8]) -> Option<&mut PendingEntity> {
        self.entities.find_mut(xxh3_64(entity), |pending| pending.is(map, entity))
    }

    /// The window state of an entity with all that was admitted.
    pub(crate) fn latest(&mut self, store: &Writer, map: MapId, entity: &[u8]) -> Option<Record> {
        match self.find(map, entity) {
            Some(pending) if !Mutant::CountsCommittedEvents.is_on() => Some(pending.latest()),
            _ => committed(store, map, entity),
        }
    }

    /// Admits a change of the [latest](Self::latest) window state.
    pub(crate) fn admit(&mut self, map: MapId, last: Fold) {
        if let Some(pending) = self.find(map, last.change.record().key()) {
            pending.last = last;
            pending.uncommitted += 1;
            return;
        }
        let hash = |pending: &PendingEntity| xxh3_64(pending.last.change.record().key());
        let pending = PendingEntity { map, last, uncommitted: 1, queue: VecDeque::new() };
        self.entities.insert_unique(hash(&pending), pending, hash);
    }

    /// The writes of an entity that wait for their scores or their turn; none if all of its changes are
    /// committed.
    pub(crate) fn queue(&self, map: MapId, entity: &[u8]) -> Option<&VecDeque<OpId>> {
        Some(&self.entities.find(xxh3_64(entity), |pending| pending.is(map, entity))?.queue)
    }

    /// Puts the write of an event into its entity's queue, unless it is there.
    pub(crate) fn enqueue(&mut self, map: MapId, event: &mut AdmittedEvent, id: OpId) {
        if !event.is_queued
            && let Some(pending) = self.find(map, event.entity.packed())
        {
            pending.queue.push_back(id);
            event.is_queued = true;
        }
    }

    /// Takes the write of an event out of its entity's queue. Returns the write that is first from now on.
    pub(crate) fn dequeue(&mut self, map: MapId, event: &AdmittedEvent, id: OpId) -> Option<OpId> {
        let queue = &mut self.find(map, event.entity.packed())?.queue;
        queue.remove(queue.iter().position(|queued| *queued == id)?);
        queue.front().copied()
    }

    /// The first write in the queue of an event's entity.
    pub(crate) fn first(&self, map: MapId, event: &AdmittedEvent) -> Option<OpId> {
        self.queue(map, event.entity.packed())?.front().copied()
    }

    /// The writes in all queues.
    pub(crate) fn queued(&self) -> impl Iterator<Item = OpId> {
        self.entities.iter().flat_map(|pending| pending.queue.iter().copied())
    }

    /// Notes the commit of a change, and returns its fold if it was the entity's last. One that an earlier
    /// primary has admitted is not known here.
    pub(crate) fn commit(&mut self, map: MapId, entity: &[u8]) -> Option<Fold> {
        let mut pending =
            self.entities.find_entry(xxh3_64(entity), |pending| pending.is(map, entity)).ok()?;
        pending.get_mut().uncommitted -= 1;
        (pending.get().uncommitted == 0).then(|| pending.remove().0.last)
    }

    /// Forgets the entities of dropped maps.
    pub(crate) fn keep_maps(&mut self, is_kept: impl Fn(MapId) -> bool) {
        self.entities.retain(|pending| is_kept(pending.map));
    }
}
