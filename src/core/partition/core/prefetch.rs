//! Prefetches the memory that inputs are about to touch: see [`crate::store::prefetch`].
//!
//! A tick has few writes for each of many partitions, so the end of a replica's log and its sessions are as
//! cold as its rows. Prefetching the replica itself costs more time than it saves.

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
    store::{PREFETCH_BATCH, RowPrefetch, prefetch_value},
};

/// A step that a replica is about to take.
#[derive(Clone, Copy)]
pub enum PrefetchStep<'a> {
    /// A client's write.
    Request(&'a Request),
    /// The scores for a ticket.
    Scores(Ticket),
    /// The entry at a seq is applied.
    Commit(Seq),
    /// A message from another partition.
    Exchange(&'a Exchange),
}

impl Core {
    /// Prefetches for a batch of steps. Each loop follows the pointers that an earlier one has loaded.
    pub(crate) fn prefetch<'a>(steps: &mut [(&'a Core, PrefetchStep<'a>)]) {
        steps.iter().for_each(|(core, step)| core.prefetch_parts(*step));
        for (core, step) in &mut *steps {
            *step = core.prefetch_primary(*step).map_or(*step, PrefetchStep::Request);
        }
        let mut rows = SmallVec::<[_; 2 * PREFETCH_BATCH]>::new();
        let mut sessions = SmallVec::<[_; PREFETCH_BATCH]>::new();
        for &mut (core, step) in steps {
            let add = |table, key: &[u8]| {
                if let Some(row) = core.state.store.row_prefetch(table, key) {
                    rows.push(row)
                }
            };
            if let Some(session) = core.visit_keys(step, add) {
                sessions.push((&core.state.sessions, session));
            }
        }
        sessions.iter().for_each(|(sessions, id)| sessions.prefetch(*id));
        RowPrefetch::prefetch_all(&rows);
    }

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

    /// Returns the request that waits for a step's scores.
    fn prefetch_primary(&self, step: PrefetchStep<'_>) -> Option<&Request> {
        let Role::Primary(primary) = &self.role else { return None };
        primary.head.pending.prefetch();
        let PrefetchStep::Scores(ticket) = step else { return None };
        primary.operations.prefetch(primary.score_requests.operation_of(ticket)?)
    }

    /// Visits the tables and keys of the first records that a step touches. Returns its session.
    fn visit_keys(&self, step: PrefetchStep<'_>, mut visit: impl FnMut(MapId, &[u8])) -> Option<SessionId> {
        match step {
            PrefetchStep::Request(request) => {
                visit(request.map, request.key.packed());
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

    fn visit_entry(&self, seq: Seq, mut visit: impl FnMut(MapId, &[u8])) -> Option<SessionId> {
        let tail = &self.state.tail;
        let Some(entry) = tail.at(seq) else {
            let index = seq.0.checked_sub(tail.packed.front()?.position().seq.0)?;
            return tail.packed.get(index as usize)?.view().visit_keys(PREFETCH_BATCH, |table, key| {
                if !table.is_outbox() {
                    visit(table, key)
                }
            });
        };
        if let Some(Change::Put { map, new, .. }) = entry.changes.first() {
            visit(*map, new.key());
        }
        Some(entry.answered.as_ref()?.id.session)
    }

    fn visit_exchange(&self, message: &Exchange, mut visit: impl FnMut(MapId, &[u8])) {
        match message {
            Exchange::Read(read) => {
                let enricher = self.view().maps.get(&read.map).and_then(|map| map.enricher.as_ref());
                if let Some(section) = enricher.and_then(|enricher| enricher.section(read.id.section)) {
                    visit(section.table(), read.key.packed());
                }
            }
            Exchange::Deliver(Delivery { map, events, .. }) => {
                for (section, entity, _) in events.iter().take(PREFETCH_BATCH).filter_map(OutboxEvent::parts)
                {
                    visit(map.section(section).window_states(), entity);
                }
            }
            _ => {}
        }
    }
}
