//! Tombstones: the traces of removed rows whose events the windows still count (protocol rule 97).
//!
//! A tombstone is a row in the map's table of [marks](embergrid_base::types::MapId::marks). It has a hash of the key and the event
//! time, and expires as the window state of an idle entity does.

use embergrid_base::{
    row::RowRef,
    types::{Key, RowVersion, Timestamp},
};
use xxhash_rust::xxh3::xxh3_64;

use super::positions::key_of;
use crate::{
    partition::{Change, MapView, primary::log_writer::LogWriter},
    store::{Parts, Record},
};

/// The bit that sets tombstones apart from the other marks.
const TOMBSTONE: u64 = 1 << 63;

fn tombstone_key(packed: &[u8]) -> Key {
    key_of(xxh3_64(packed) | TOMBSTONE)
}

/// The change that stores the tombstone of a row; none in a map without rolling features.
pub(crate) fn leave_tombstone(log: &LogWriter<'_>, map: &MapView, row: &Record) -> Option<Change> {
    let plan = map.rolling.as_ref()?;
    let time = RowRef::trusted(&plan.schema, row.value()).ok()?.i64(plan.time)?;
    let retention_ms = map.plans().map(|(_, plan)| plan.layout.retention_ms()).max()?;
    let (table, key) = (map.map.id.marks(), tombstone_key(row.key()));
    let new = Record::new(&Parts {
        row_version: RowVersion(log.next_seq().0),
        expires_at: Some(Timestamp(log.partition_time().0.saturating_add(retention_ms))),
        ..Parts::of(key.packed(), &time.to_le_bytes())
    });
    Some(Change::Put { map: table, old: log.latest_by_key(table, key.packed()), new })
}

/// The event time in the tombstone of a key, if it has one.
pub(crate) fn removed_event(log: &LogWriter<'_>, map: &MapView, key: &Key) -> Option<Timestamp> {
    let tombstone = log.latest_by_key(map.map.id.marks(), tombstone_key(key.packed()).packed())?;
    Some(Timestamp(i64::from_le_bytes(*tombstone.value().first_chunk()?)))
}
