//! Prefetches the rows that inputs are about to touch: see [`crate::store::prefetch`].

use super::Core;
use crate::{
    partition::{Body, Frame, Request},
    store::{PREFETCH_BATCH, PrefetchGuard},
};
use embergrid_base::types::{MapId, Seq};

impl Core {
    /// The row that a request names.
    pub(crate) fn row_of_request(&self, request: &Request) -> Option<PrefetchGuard<'_>> {
        self.row_of_key(request.map, request.key.packed())
    }

    /// The first rows that are replaced if this frame advances the commit point.
    pub(crate) fn rows_of_frame(&self, frame: &Frame) -> impl Iterator<Item = PrefetchGuard<'_>> {
        let committed = match frame.body {
            Body::Prepare { committed, .. } | Body::Beacon { committed, .. } => committed,
            Body::Prepared { upto } => upto,
            _ => Seq(0),
        };
        let entries = self.state.tail.iter().take_while(move |entry| entry.position.seq <= committed);
        entries.take(PREFETCH_BATCH).filter_map(|entry| {
            let (map, old, new) = entry.changes.first()?.row()?;
            self.row_of_key(map, new.or(old)?.key())
        })
    }

    fn row_of_key(&self, map: MapId, key: &[u8]) -> Option<PrefetchGuard<'_>> {
        self.state.store.prefetch(map, self.state.store.hash(key))
    }
}
