//! Prefetches the rows that inputs are about to touch: see [`crate::store::prefetch`].

use embergrid_base::types::MapId;

use super::Core;
use crate::{
    partition::{Body, Change, Delivery, Exchange, Frame, OutboxEvent, Request},
    store::{PREFETCH_BATCH, PrefetchGuard},
};

impl Core {
    /// The row that a request names.
    pub(crate) fn row_of_request(&self, request: &Request) -> Option<PrefetchGuard<'_>> {
        self.row_of_key(request.map, request.key.packed())
    }

    /// Visits the first records that a frame reads, or replaces by advancing the commit point.
    pub(crate) fn rows_of_frame<'a>(&'a self, frame: &Frame, mut visit: impl FnMut(PrefetchGuard<'a>)) {
        let mut add =
            |(table, key): (MapId, &[u8])| self.row_of_key(table, key).into_iter().for_each(&mut visit);
        match &frame.body {
            Body::Prepare { committed, .. }
            | Body::Beacon { committed, .. }
            | Body::Prepared { upto: committed } => {
                let entries = self.state.tail.iter().take_while(|entry| entry.position.seq <= *committed);
                entries
                    .flat_map(|entry| &entry.changes)
                    .take(PREFETCH_BATCH)
                    .filter_map(replaced)
                    .for_each(add);
            }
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

/// The table and the key of the record that a change replaces.
fn replaced(change: &Change) -> Option<(MapId, &[u8])> {
    match change {
        Change::Window { map, change } => Some((map.window_states(), change.record().key())),
        change => change.row().and_then(|(map, old, new)| Some((map, new.or(old)?.key()))),
    }
}
