//! The changes of stored rows that a map's archive does not have yet (protocol rule 119).
//!
//! The archiver finds new events by their row versions, so a new event costs the write path nothing. That
//! would not do for later changes: a late score keeps the row's version, a removal leaves no row, and a label
//! may be taken back before the archiver has seen it. So the entry that changes a stored row of an archived
//! map also adds a record to a hidden table, with the row before and after (a *transactional outbox*). The
//! archiver removes the record when the archive has the change.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use embergrid_types::{Error, Key, KeyRef, MapId, Result, RowVersion, Seq};

use super::log_writer::LogWriter;
use crate::{
    partition::{
        replica::entry::{Change, Changes},
        view::View,
    },
    store::Record,
};

/// A change of a stored row.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct UnarchivedChange {
    /// The seq of the entry that has made it.
    pub(crate) version: RowVersion,
    pub(crate) old: Record,
    /// `None` if the row was removed.
    pub(crate) new: Option<Record>,
}

impl UnarchivedChange {
    /// Decodes a record of the hidden table. Its value is the length of the old row in four little-endian
    /// bytes, then that row, and then the new row if there is one.
    pub(crate) fn unpack(record: &Record) -> Result<Self> {
        let malformed = || Error::internal("an unarchived change is malformed");
        let (len, rows) = record.value().split_first_chunk().ok_or_else(malformed)?;
        let (old, new) = rows.split_at_checked(u32::from_le_bytes(*len) as usize).ok_or_else(malformed)?;

        let old = Record::from_packed(old).map_err(|_| malformed())?;
        let new =
            if new.is_empty() { None } else { Some(Record::from_packed(new).map_err(|_| malformed())?) };
        Ok(UnarchivedChange { version: record.row_version(), old, new })
    }
}

/// Adds a record to the entry `seq` for each of its changes of a stored row in an archived map.
#[inline(never)]
pub(super) fn add_unarchived_changes(view: &View, seq: Seq, changes: &mut Changes) {
    for index in 0..changes.len() {
        let (map, old, new) = match &changes[index] {
            Change::Put { map, old: Some(old), new } | Change::Scored { map, old, new } => {
                (*map, old, new.bytes())
            }
            Change::Remove { map, old } => (*map, old, &[][..]),
            _ => continue,
        };
        if !view.archived.contains(&map) {
            continue;
        }

        // One entry may change many rows. Their records sort by their keys into the order of the log.
        let id = (u128::from(seq.0) << 64 | index as u128).to_be_bytes();
        let key = Key::new(KeyRef::Bytes(&id), None).expect("16 bytes are a valid key");
        let value = [&(old.size() as u32).to_le_bytes(), old.bytes(), new].concat();
        let record = Record::with_version(key.packed(), &value, RowVersion(seq.0));
        changes.push(Change::Put { map: map.unarchived_changes(), old: None, new: record });
    }
}

impl LogWriter<'_> {
    /// The changes that remove the unarchived changes of maps that no longer have an archive. No archiver
    /// would ever remove them, and no erasure would find them.
    pub(crate) fn drop_unarchived_changes(&self, view: &View) -> Vec<Change> {
        let store = &self.state.store;
        let hidden = store.tables().rev().take_while(|table| *table >= MapId::HIDDEN);

        let mut removals = Vec::new();
        for table in hidden.filter(|table| *table == table.unarchived_changes()) {
            if view.archived.contains(&table.owner()) || !view.maps.contains_key(&table.owner()) {
                continue;
            }
            for record in (0..).map_while(|shard| store.shard(table, shard)).flatten() {
                let latest = self.latest_by_key(table, record.key());
                removals.extend(latest.map(|old| Change::Remove { map: table, old }));
            }
        }
        removals
    }
}
