//! The shards that a new primary has yet to search for rows that lack a score or its reasons (protocol rules
//! 23 and 79).

use embergrid_types::MapId;

use crate::store::{SHARDS, Writer};

/// The shards that are still to be scanned, by map and index.
#[derive(Debug, Default)]
pub(crate) struct IncompleteRows(pub(crate) Vec<(MapId, usize)>);

impl IncompleteRows {
    /// The search in the committed rows of a store. It visits none of them yet.
    pub(crate) fn of(store: &Writer) -> Self {
        let maps = store.maps().filter(|map| store.has_incomplete_rows(*map));
        IncompleteRows(maps.flat_map(|map| (0..SHARDS).map(move |shard| (map, shard))).collect())
    }

    pub(crate) fn next_due_us(&self, now_us: u64) -> Option<u64> {
        (!self.0.is_empty()).then_some(now_us)
    }
}
