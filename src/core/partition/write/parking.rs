//! Parked operations: those that wait in a stage of the write path, for example for their key or their
//! scores.
//!
//! Most operations run from their first stage to their last at once, and never appear here. One that has to
//! wait is moved into the [`OperationTable`]. Only then does it get an id, and the resources that it holds
//! while others run: the lock of its key, a timer, a share of the admission limits, and its places in the
//! queues of its entity and its batch.
//!
//! An operation may be parked several times. It keeps its id, its lock and its places in between.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`. A `Mutant` is a deliberate fault that only
//! the simulator can switch on.

use std::collections::{BTreeSet, VecDeque};

use embergrid_base::mutant::Mutant;
use embergrid_base::prefetch::prefetch_value;
use embergrid_types::{Key, MapId, cold_sort_by_key};

use super::{
    Stage, WritePath,
    issuers::{recall::Recalls, source::Ingestion, update::Updates},
    key_locks::KeyLocks,
    operation::{Operation, Write},
    policy::Issuer,
    predecessors::Predecessors,
    wake::Wake,
};
use crate::partition::{
    commit::admission::Cost,
    int_map::IntMap,
    request::{OpId, Request},
    sorted_queue::SortedQueue,
};

/// The operations in progress at a primary.
#[derive(Debug, Default)]
pub(crate) struct OperationTable {
    pub(super) parked: IntMap<OpId, Parked>,
    pub(crate) locks: KeyLocks,
    /// The timers of the parked operations, by their time on the monotonic clock.
    pub(super) deadlines: SortedQueue<(u64, OpId)>,
    /// The run queue: operations that another one has unblocked. It is drained before the next input.
    pub(super) ready: VecDeque<(OpId, Wake)>,
    pub(super) predecessors: Predecessors,
    /// The parked writes that wait for the memory of their looked-up values.
    pub(super) awaiting_memory: BTreeSet<OpId>,
    /// The batches of sources.
    pub(crate) ingestion: Ingestion,
    /// The batches of update jobs.
    pub(crate) updates: Updates,
    /// The results of queued labels that no reply has told yet.
    pub(crate) recalls: Recalls,
    /// The last id that was given to an operation.
    last_id: u64,
}

/// An operation that waits in a stage.
#[derive(Debug)]
pub(super) struct Parked {
    pub(super) op: Box<Operation>,
    pub(super) stage: Stage,
    /// The time of its timer, if it has one.
    pub(super) until_us: Option<u64>,
}

// Every scored write is moved into the table and out of it again, so larger data belongs in a box.
const _: () = assert!(size_of::<Parked>() <= 48);

impl OperationTable {
    /// The id under which the running operation is parked if it waits now. A stage needs it in advance, to
    /// name the operation in its requests.
    pub(super) fn id_for(&self, op: &Operation) -> OpId {
        op.id.unwrap_or(OpId(self.last_id + 1))
    }

    /// Releases the key of an operation, if it has taken or awaited the lock, and schedules the next holder.
    #[inline]
    pub(super) fn unlock(&mut self, op: &Operation) {
        if let Some(id) = op.id
            && let Some(next) = self.locks.release(op.lock_key(), id)
        {
            self.ready.push_back((next, Wake::Key));
        }
    }

    /// Schedules a wake directly after the running operation, ahead of those that have got their keys.
    pub(crate) fn wake_next(&mut self, id: OpId, wake: Wake) {
        self.ready.push_front((id, wake));
    }

    /// Moves the timer of a parked operation to another time.
    pub(super) fn reset_timer(&mut self, id: OpId, until_us: u64) {
        let Some(parked) = self.parked.get_mut(&id) else { return };
        if let Some(old_us) = parked.until_us.replace(until_us) {
            self.deadlines.remove((old_us, id));
        }
        self.deadlines.insert((until_us, id), ());
    }

    /// The highest id so far.
    pub(crate) fn last_id(&self) -> OpId {
        OpId(self.last_id)
    }

    /// Whether any operation on this map with an id up to `upto` is parked. Jobs use it to wait for the
    /// writes that began before them.
    pub(crate) fn has_parked(&self, map: MapId, upto: OpId) -> bool {
        self.parked.iter().any(|(id, parked)| *id <= upto && parked.op.request.map == map)
    }

    /// The time of the earliest timer.
    pub(crate) fn next_deadline_us(&self) -> Option<u64> {
        self.deadlines.first().map(|(deadline_us, _)| deadline_us)
    }

    /// A parked operation.
    pub(crate) fn operation_mut(&mut self, id: OpId) -> Option<&mut Operation> {
        Some(&mut self.parked.get_mut(&id)?.op)
    }

    /// Prefetches the queues that are checked after every input.
    pub(crate) fn prefetch_queues(&self) {
        prefetch_value(&self.ready);
        prefetch_value(&self.ingestion.running);
        prefetch_value(&self.updates);
    }

    /// Prefetches a parked operation into the CPU's cache, and returns its request.
    pub(crate) fn prefetch(&self, id: OpId) -> Option<&Request> {
        let parked = self.parked.get(&id)?;
        prefetch_value(&*parked.op);
        prefetch_value(&*parked.op.request);
        if let Some(write) = parked.stage.write() {
            prefetch_value(write);
        }
        Some(&parked.op.request)
    }

    /// The row of a parked operation. It has none while it waits for its key or its processor.
    pub(crate) fn write(&self, id: OpId) -> Option<&Write> {
        self.parked.get(&id)?.stage.write()
    }

    /// The rows of all parked operations, in no particular order.
    pub(crate) fn writes(&self) -> impl Iterator<Item = (OpId, MapId, &Write)> {
        self.parked
            .iter()
            .filter_map(|(id, parked)| Some((*id, parked.op.request.map, parked.stage.write()?)))
    }

    /// The keys of the parked writes of a map that have events for other entities, in no particular order.
    pub(crate) fn event_keys(&self, map: MapId) -> impl Iterator<Item = &Key> {
        self.parked.values().filter_map(move |parked| {
            let request = &parked.op.request;
            let has_events = !parked.stage.write()?.outgoing.events.is_empty();
            (has_events && request.map == map).then_some(&request.key)
        })
    }

    /// The parked operations of clients, in order of arrival.
    pub(crate) fn into_client_operations(self) -> Vec<Operation> {
        let operations = self.parked.into_values().map(|parked| *parked.op);
        let mut operations: Vec<_> = operations.filter(|op| op.issuer == Issuer::Client).collect();
        cold_sort_by_key(&mut operations, |op| op.id);
        operations
    }
}

impl WritePath<'_> {
    /// Parks an operation. Its only caller is [`advance`](Self::advance).
    pub(super) fn park(&mut self, mut op: Box<Operation>, mut stage: Stage, until_us: Option<u64>) {
        let id = self.table.id_for(&op);
        self.hold_key(&op, id, &stage);
        op.timeline.enter(stage.reported_as(), self.log.env.now.mono_us);

        let is_first_wait = op.id.is_none();
        op.id = Some(id);
        if is_first_wait {
            self.table.last_id = id.0;
            if op.policy.is_batched {
                self.table.ingestion.enqueue(&op, id);
            }
        }

        // Later events of the same entity must not overtake this one (rule 30).
        if let Some(write) = stage.write_mut()
            && let Some(event) = &mut write.event
        {
            self.log.head.entities.enqueue(op.request.map, event, id);
        }

        // A retry that arrives meanwhile must find this operation, instead of starting a second one.
        if let Some(request_id) = op.request.id {
            self.log.state.sessions.start(request_id, id);
        }

        if let Some(until_us) = until_us {
            self.table.deadlines.insert((until_us, id), ());
        }
        self.log.admission.enter(Cost::of(&op.request));
        self.table.parked.insert(id, Parked { op, stage, until_us });
    }

    /// Enters the queue of the key at an operation's first wait. An operation that no longer needs its key
    /// releases it instead.
    fn hold_key(&mut self, op: &Operation, id: OpId, stage: &Stage) {
        let needs_key = match stage {
            Stage::Lock => true,
            Stage::Process(_) => !Mutant::InvokesWithoutLock.is_on(),
            // A dry run has read all that it needs, and callers may well use one key for all of theirs.
            _ => op.policy.stores && !Mutant::ScoresWithoutSlot.is_on(),
        };

        if !needs_key {
            self.table.unlock(op);
        } else if op.id.is_none() {
            self.table.locks.acquire(op.lock_key(), id);
        }
    }

    /// Takes out a parked operation, and cancels its timer and its score requests. It keeps its lock and its
    /// places in the queues. The only caller is [`wake`](Self::wake).
    pub(super) fn unpark(&mut self, id: OpId) -> Option<(Box<Operation>, Stage)> {
        let Parked { op, stage, until_us } = self.table.parked.remove(&id)?;

        if let Some(until_us) = until_us {
            self.table.deadlines.remove((until_us, id));
        }
        self.table.awaiting_memory.remove(&id);
        self.log.admission.leave(Cost::of(&op.request));
        if let Some(write) = stage.write() {
            self.log.score_requests.cancel(&write.scores);
        }

        Some((op, stage))
    }
}
