//! The entities whose window states have uncommitted changes (protocol rules 29 and 30).
//!
//! An *entity* is the subject of events, such as a card, and its *window state* is the summary of its events
//! from which rolling features are read. The store has only the committed state. But a card's second payment
//! must count the first one, even if that still waits for its scores or its commit. So the primary keeps two
//! things for each such entity:
//!
//! - The window state as it will be when all admitted events are committed. New events read their features
//!   from it.
//! - The queue of writes whose events are admitted and not yet in the log. They are appended in this order,
//!   so a failover cannot lose an event that a committed one has counted.
//!
//! A *deferred* event has its place in the queue, but enters the window state only when it is appended,
//! because the state is to count its scores and decisions (rule 118).
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`. A `Mutant` is a deliberate fault that only
//! the simulator can switch on.

use std::{collections::VecDeque, sync::Arc};

use embergrid_base::mutant::Mutant;
use embergrid_types::{Key, MapId};
use xxhash_rust::xxh3::xxh3_64;

use crate::{
    partition::{
        replica::window_states::{Definition, Fold, WindowChange, entity_of},
        request::OpId,
    },
    store::{Record, Writer},
};

/// An event that can no longer be rejected, and which later events count.
#[derive(Debug)]
pub(crate) struct AdmittedEvent {
    /// The key of the entity's window state.
    pub(crate) entity: Key,
    /// The packed event, under that key.
    pub(crate) event: Record,
    /// Whether its write is in the entity's queue. A write joins the queue only when it has to wait.
    pub(crate) is_queued: bool,
    /// Whether it is deferred. `event` lacks the scores and decisions then, and is not in the window state.
    pub(crate) is_deferred: bool,
    /// Whether it replaces its entity's row in the latest map even if that row has a later time. Such a time
    /// is far ahead of the entity's other events, and probably wrong (rule 101).
    pub(crate) overtakes_outliers: bool,
}

/// The entities with uncommitted changes.
#[derive(Default)]
pub(crate) struct UncommittedEntities {
    entities: hashbrown::HashTable<UncommittedEntity>,
    /// The number of deferred events of all entities.
    deferred: usize,
}

struct UncommittedEntity {
    map: MapId,
    /// The change that was admitted last, with the window state that it applies to.
    last: Fold,
    /// The number of admitted changes that are not committed. The entity is forgotten when it reaches zero.
    uncommitted: usize,
    /// The number of those that are deferred events, and not in the log yet.
    deferred: usize,
    /// The writes whose events are not in the log yet, in the order of admission.
    queue: VecDeque<OpId>,
}

impl UncommittedEntity {
    fn is(&self, map: MapId, entity: &[u8]) -> bool {
        self.map == map && self.last.change.record().key() == entity
    }

    /// The window state after the last admitted change. The first call may have to compute it.
    fn latest(&mut self) -> Record {
        let entity = self.last.change.record().clone();
        Record::of(entity.key(), self.last.result())
    }
}

/// The committed window state of an entity.
pub(crate) fn committed(store: &Writer, map: MapId, entity: &[u8]) -> Option<Record> {
    store.find(map.window_states(), store.hash(entity), entity)
}

impl UncommittedEntities {
    #[inline]
    fn find(&mut self, map: MapId, entity: &[u8]) -> Option<&mut UncommittedEntity> {
        self.entities.find_mut(xxh3_64(entity), |changed| changed.is(map, entity))
    }

    /// The window state of an entity after all admitted changes, committed or not.
    pub(crate) fn latest(&mut self, store: &Writer, map: MapId, entity: &[u8]) -> Option<Record> {
        match self.find(map, entity) {
            Some(changed) if !Mutant::CountsCommittedEvents.is_on() => Some(changed.latest()),
            _ => committed(store, map, entity),
        }
    }

    /// Admits a change of the [latest](Self::latest) window state.
    pub(crate) fn admit(&mut self, map: MapId, last: Fold) {
        if let Some(changed) = self.find(map, last.change.record().key()) {
            changed.last = last;
            changed.uncommitted += 1;
            return;
        }

        let hash = |changed: &UncommittedEntity| xxh3_64(changed.last.change.record().key());
        let changed = UncommittedEntity { map, last, uncommitted: 1, deferred: 0, queue: VecDeque::new() };
        self.entities.insert_unique(hash(&changed), changed, hash);
    }

    /// Admits a deferred event. The window state stays as it is until [`fold_deferred`](Self::fold_deferred).
    pub(crate) fn defer(&mut self, store: &Writer, map: MapId, entity: &[u8], definition: Arc<Definition>) {
        if let Some(changed) = self.find(map, entity) {
            changed.uncommitted += 1;
        } else {
            let no_events = WindowChange::Events(Record::of(entity, &[]));
            self.admit(map, Fold::new(committed(store, map, entity), no_events, definition));
        }

        if let Some(changed) = self.find(map, entity) {
            changed.deferred += 1;
            self.deferred += 1;
        }
    }

    /// Adds a deferred event to the [latest](Self::latest) window state, now that it is complete.
    pub(crate) fn fold_deferred(&mut self, map: MapId, last: Fold) {
        if let Some(changed) = self.find(map, last.change.record().key()) {
            changed.last = last;
            changed.deferred -= 1;
            self.deferred -= 1;
        }
    }

    /// Whether the entity of the row with this key has a deferred event.
    #[inline]
    pub(crate) fn has_deferred(&mut self, map: MapId, key: &Key) -> bool {
        if self.deferred == 0 {
            return false;
        }
        let Ok(entity) = entity_of(key) else { return false };
        self.find(map, entity.packed()).is_some_and(|changed| changed.deferred > 0)
    }

    /// The queued writes of an entity, which wait for their context, their scores or a predecessor. `None` if
    /// all of the entity's changes are committed.
    pub(crate) fn queue(&self, map: MapId, entity: &[u8]) -> Option<&VecDeque<OpId>> {
        let changed = self.entities.find(xxh3_64(entity), |changed| changed.is(map, entity))?;
        Some(&changed.queue)
    }

    /// Puts the write of an event into its entity's queue, unless it is there already.
    pub(crate) fn enqueue(&mut self, map: MapId, event: &mut AdmittedEvent, id: OpId) {
        if !event.is_queued
            && let Some(changed) = self.find(map, event.entity.packed())
        {
            changed.queue.push_back(id);
            event.is_queued = true;
        }
    }

    /// Takes the write of an event out of its entity's queue. Returns the write that is first from now on.
    pub(crate) fn dequeue(&mut self, map: MapId, event: &AdmittedEvent, id: OpId) -> Option<OpId> {
        let queue = &mut self.find(map, event.entity.packed())?.queue;
        let index = queue.iter().position(|queued| *queued == id)?;
        queue.remove(index);
        queue.front().copied()
    }

    /// The first write in the queue of an event's entity.
    pub(crate) fn first(&self, map: MapId, event: &AdmittedEvent) -> Option<OpId> {
        self.queue(map, event.entity.packed())?.front().copied()
    }

    /// The writes in all queues.
    pub(crate) fn queued(&self) -> impl Iterator<Item = OpId> {
        self.entities.iter().flat_map(|changed| changed.queue.iter().copied())
    }

    /// Records the commit of a change. If it was the entity's last uncommitted one, this forgets the entity
    /// and returns the change's [`Fold`], whose result the store can reuse.
    ///
    /// Changes that an earlier primary has admitted are not known here, and are ignored.
    pub(crate) fn commit(&mut self, map: MapId, entity: &[u8]) -> Option<Fold> {
        let mut slot = self.entities.find_entry(xxh3_64(entity), |changed| changed.is(map, entity)).ok()?;
        slot.get_mut().uncommitted -= 1;
        if slot.get().uncommitted != 0 {
            return None;
        }

        let (changed, _) = slot.remove();
        Some(changed.last)
    }

    /// Forgets the entities of dropped maps.
    pub(crate) fn keep_maps(&mut self, is_kept: impl Fn(MapId) -> bool) {
        self.entities.retain(|changed| is_kept(changed.map));
        self.deferred = self.entities.iter().map(|changed| changed.deferred).sum();
    }
}
