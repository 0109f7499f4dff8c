//! Prefetches the rows that inputs are about to touch: see [`crate::store::prefetch`].

use embergrid_base::types::{MapId, Seq};

use super::Core;
use crate::{
    partition::{Body, Delivery, Exchange, Frame, OutboxEvent, Request},
    store::{PREFETCH_BATCH, PrefetchGuard},
};

impl Core {
    /// The row that a request names.
    pub(crate) fn row_of_request(&self, request: &Request) -> Option<PrefetchGuard<'_>> {
        self.row_of_key(request.map, request.key.packed())
    }

    /// Visits the first records that an entry from a link replaces.
    pub(crate) fn rows_of_entry<'a>(&'a self, seq: Seq, mut visit: impl FnMut(PrefetchGuard<'a>)) {
        let packed = &self.state.tail.packed;
        let index = packed.front().and_then(|first| seq.0.checked_sub(first.position().seq.0));
        if let Some(entry) = index.and_then(|index| packed.get(index as usize)) {
            entry.view().visit_keys(PREFETCH_BATCH, |table, key| {
                self.row_of_key(table, key).into_iter().for_each(&mut visit)
            });
        }
    }

    /// Visits the first records that a frame from another partition reads.
    pub(crate) fn rows_of_frame<'a>(&'a self, frame: &Frame, mut visit: impl FnMut(PrefetchGuard<'a>)) {
        let mut add =
            |(table, key): (MapId, &[u8])| self.row_of_key(table, key).into_iter().for_each(&mut visit);
        match &frame.body {
            Body::Exchange { message: Exchange::Read(read), .. } => {
                let enricher = self.view().maps.get(&read.map).and_then(|map| map.enricher.as_ref());
                if let Some(section) = enricher.and_then(|enricher| enricher.section(read.id.section)) {
                    add((section.table(), read.key.packed()));
                }
            }
            Body::Exchange { message: Exchange::Deliver(Delivery { map, events, .. }), .. } => {
                let events = events.iter().take(PREFETCH_BATCH).filter_map(OutboxEvent::parts);
                events
                    .map(|(section, entity, _)| (map.section(section).window_states(), entity))
                    .for_each(add);
            }
            _ => {}
        }
    }

    fn row_of_key(&self, map: MapId, key: &[u8]) -> Option<PrefetchGuard<'_>> {
        self.state.store.prefetch(map, self.state.store.hash(key))
    }
}
