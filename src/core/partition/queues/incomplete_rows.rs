//! The shards that a new primary has yet to search for incomplete rows: those that lack a score, or the
//! reasons that explain one (protocol rules 23 and 79).
//!
//! The queues of such rows are lost with the previous primary, but each row carries a flag.
//! `upkeep::incomplete_rows` scans the shards for these flags while the new primary serves.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use embergrid_types::MapId;

use crate::store::{SHARDS, Writer};

/// The shards that are still to be scanned, each as its map and its index.
#[derive(Debug, Default)]
pub(crate) struct IncompleteRows(pub(crate) Vec<(MapId, usize)>);

impl IncompleteRows {
    /// Lists all shards of the maps that have incomplete rows. The store counts those, so no row is visited
    /// yet.
    pub(crate) fn of(store: &Writer) -> Self {
        let maps = store.maps().filter(|map| store.has_incomplete_rows(*map));
        IncompleteRows(maps.flat_map(|map| (0..SHARDS).map(move |shard| (map, shard))).collect())
    }

    /// The time of the next scan, which is due at once while any shard is left.
    pub(crate) fn next_due_us(&self, now_us: u64) -> Option<u64> {
        if self.0.is_empty() { None } else { Some(now_us) }
    }
}
