//! Software prefetch for the steps that replicas are about to take.
//!
//! The messages that a worker handles together have a few writes for each of many partitions. So besides the
//! row, the end of each replica's log and its sessions are usually not in the CPU's cache. The worker
//! therefore announces a batch of steps before it takes them, and their cache misses overlap (*group
//! prefetching*, see [`crate::store::prefetch`]).
//!
//! Nothing here changes any state, so a wrong guess only costs time. The [`Core`] itself is not prefetched,
//! because that costs more time than it saves.

use embergrid_base::prefetch::prefetch_value;
use embergrid_types::{MapId, Seq, SessionId};
use smallvec::SmallVec;

use super::{Core, role::Role};
use crate::{
    partition::{
        messages::exchange::{Delivery, Exchange, OutboxEvent},
        replica::{entry::Change, window_states::entity_of},
        request::Request,
        scores::requests::Ticket,
    },
    store::{PREFETCH_BATCH, RowPrefetch},
};

/// A step that a replica is about to take.
#[derive(Clone, Copy)]
pub enum PrefetchStep<'a> {
    /// A client's write.
    Request(&'a Request),
    /// The arrival of the scores that a write has requested under this ticket.
    Scores(Ticket),
    /// The commit of the entry at a seq.
    Commit(Seq),
    /// A message from another partition.
    Exchange(&'a Exchange),
}

impl Core {
    /// Prefetches for a batch of steps, in several passes. Each pass follows the pointers that an earlier one
    /// has loaded.
    pub(crate) fn prefetch<'a>(steps: &mut [(&'a Core, PrefetchStep<'a>)]) {
        for (core, step) in &*steps {
            core.prefetch_parts(*step);
        }

        // Scores resume the request that waits for them, so from here on that request stands for the step.
        for (core, step) in &mut *steps {
            if let Some(request) = core.prefetch_primary(*step) {
                *step = PrefetchStep::Request(request);
            }
        }

        let mut rows = SmallVec::<_, { 2 * PREFETCH_BATCH }>::new();
        let mut sessions = SmallVec::<_, PREFETCH_BATCH>::new();
        for &mut (core, step) in steps {
            let add_row = |table, key: &[u8]| {
                if let Some(row) = core.state.store.row_prefetch(table, key) {
                    rows.push(row)
                }
            };
            if let Some(session) = core.visit_keys(step, add_row) {
                sessions.push((&core.state.sessions, session));
            }
        }

        for (records, session) in &sessions {
            records.prefetch(*session);
        }
        RowPrefetch::prefetch_all(&rows);
    }

    /// Prefetches the memory that a step needs whatever its keys are: the configuration, the end of the log
    /// and, for a request, the lease.
    fn prefetch_parts(&self, step: PrefetchStep<'_>) {
        if matches!(step, PrefetchStep::Exchange(_)) {
            return;
        }

        prefetch_value(&self.env.configuration.epoch);
        self.state.tail.prefetch();
        self.state.log.prefetch_end();
        if matches!(step, PrefetchStep::Request(_)) {
            self.state.store.prefetch_lease();
        }
    }

    /// Prefetches the queues that every step of a primary uses. If the step brings scores, it also prefetches the
    /// operation that waits for them, and returns its request.
    fn prefetch_primary(&self, step: PrefetchStep<'_>) -> Option<&Request> {
        let Role::Primary(primary) = &self.role else { return None };
        primary.head.uncommitted.prefetch();

        // Every input and every commit finds these queues empty as a rule, but has to look.
        primary.operations.prefetch_queues();
        prefetch_value(&primary.maintenance.inbox.acknowledgements);

        let PrefetchStep::Scores(ticket) = step else { return None };
        primary.operations.prefetch(primary.score_requests.operation_of(ticket)?)
    }

    /// Calls `visit` with the table and the key of the first records that a step touches. Returns the session
    /// whose request the step executes, if that is known.
    fn visit_keys(&self, step: PrefetchStep<'_>, mut visit: impl FnMut(MapId, &[u8])) -> Option<SessionId> {
        match step {
            PrefetchStep::Request(request) => {
                visit(request.map, request.key.packed());
                // A key with an affinity names an entity, such as a card. Its row may be an event, which
                // updates the summary of that entity's events (its window state).
                if request.key.affinity().is_some()
                    && let Ok(entity) = entity_of(&request.key)
                {
                    visit(request.map.window_states(), entity.packed());
                }
                Some(request.id?.session)
            }
            PrefetchStep::Commit(seq) => self.visit_entry(seq, visit),
            PrefetchStep::Exchange(message) => {
                self.visit_exchange(message, visit);
                None
            }
            PrefetchStep::Scores(_) => None,
        }
    }

    /// Like `visit_keys`, for the uncommitted entry at `seq`.
    fn visit_entry(&self, seq: Seq, mut visit: impl FnMut(MapId, &[u8])) -> Option<SessionId> {
        let tail = &self.state.tail;
        if let Some(entry) = tail.at(seq) {
            if let Some(Change::Put { map, new, .. }) = entry.changes.first() {
                visit(*map, new.key());
            }
            return Some(entry.answered.as_ref()?.id.session);
        }

        // The entry is not among the unpacked ones. A backup keeps those that a link has streamed to it
        // packed.
        let first_seq = tail.packed.front()?.position().seq;
        let index = seq.0.checked_sub(first_seq.0)?;
        let packed = tail.packed.get(index as usize)?;
        packed.as_entry_ref().visit_keys(PREFETCH_BATCH, |table, key| {
            // An outbox is a queue of events for other partitions, so its records are not found by their
            // keys.
            if !table.is_outbox() {
                visit(table, key)
            }
        })
    }

    /// Visits the record that another partition reads, or the window states that it delivers events to.
    fn visit_exchange(&self, message: &Exchange, mut visit: impl FnMut(MapId, &[u8])) {
        match message {
            Exchange::Read(read) => {
                if let Some(map) = self.view().maps.get(&read.map)
                    && let Some(enricher) = &map.enricher
                    && let Some(section) = enricher.section(read.id.section)
                {
                    visit(section.table(), read.key.packed());
                }
            }
            Exchange::Deliver(Delivery { map, events, .. }) => {
                let first_events = events.iter().take(PREFETCH_BATCH);
                for (section, entity, _) in first_events.filter_map(OutboxEvent::parts) {
                    visit(map.section(section).window_states(), entity);
                }
            }
            _ => {}
        }
    }
}
