//! The hash under which a row is found among the uncommitted entries, and among the locks of keys.

use embergrid_types::MapId;

use crate::store::KeyHash;

/// The hash of a key and its map. Two keys that collide share a lock, which costs time and nothing else.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct MapKeyHash(pub(crate) u64);

impl MapKeyHash {
    /// Mixes the map's id into the hash of a key, so that equal keys of different maps do not collide.
    pub(crate) fn of(map: MapId, hash: KeyHash) -> MapKeyHash {
        MapKeyHash(hash.number() ^ u64::from(map.0).wrapping_mul(0xD6E8_FEB8_6659_FD93))
    }
}
