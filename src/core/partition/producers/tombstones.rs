//! Tombstones: the traces of rows that were removed from the map of a source (protocol rule 97).
//!
//! A tombstone is a row in the map's table of [marks](embergrid_base::types::MapId::marks), under a hash of the key. It has the
//! event time, and expires as the window state of an idle entity does. If the origin still has the row, the tombstone also
//! *retains* the stored record for its return. To *strip* a tombstone is to drop that record.
//!
//! A sweep retains its events briefly too, since a table that was emptied may be refilled with them (rule 98).

use embergrid_base::{
    mutant::Mutant,
    types::{Key, RowVersion, Timestamp},
};
use xxhash_rust::xxh3::xxh3_64;

use super::{
    positions::{Positions, id_of, key_of},
    sweep::{is_stale, with_mark},
};
use crate::{
    partition::{Change, MapView, primary::log_writer::LogWriter},
    store::{Parts, Record, SourceMark},
};

/// The bit that sets tombstones apart from the other marks.
const TOMBSTONE: u64 = 1 << 63;
/// The id of the mark that has the seq at which the last rebuild began.
pub(crate) const LAST_REBUILD: u64 = TOMBSTONE - 1;
/// The stored time of a row without an event.
const NO_TIME: i64 = i64::MIN;
/// A row is retained for the longest window, and at least for a week: a manual review may outlast short windows.
const MIN_RETENTION_MS: i64 = 7 * 86_400_000;
/// A swept row is retained only for an hour: the origin has removed it, perhaps for good.
const SWEPT_RETENTION_MS: i64 = 3_600_000;

/// The content of a tombstone. The default is that of a key without one.
#[derive(Debug, Default)]
pub(crate) struct Tombstone {
    /// The time of the event that the windows have counted.
    pub(crate) time: Option<Timestamp>,
    /// The retained record, under the key that the origin now has for it.
    pub(crate) row: Option<Record>,
    /// The sweep that has removed the retained record, stored as the tombstone's own source mark. The origin may give the key of
    /// such a row to another one, so only a write with the same `time` restores it.
    pub(crate) swept_by: Option<SourceMark>,
}

impl Tombstone {
    /// Unpacks a mark; none if it is no tombstone.
    fn unpack(mark: &Record) -> Option<Self> {
        let (time, row) = mark.value().split_first_chunk().filter(|_| is_tombstone(mark))?;
        let time = Some(i64::from_le_bytes(*time)).filter(|time| *time != NO_TIME);
        Some(Tombstone {
            time: time.map(Timestamp),
            row: Record::from_packed(row).ok(),
            swept_by: mark.source_mark(),
        })
    }

    fn pack(&self) -> Vec<u8> {
        let mut packed = self.time.map_or(NO_TIME, |time| time.0).to_le_bytes().to_vec();
        packed.extend_from_slice(self.row.as_ref().map_or(&[], Record::bytes));
        packed
    }

    fn stripped(&self) -> Self {
        Tombstone { time: self.time, ..Tombstone::default() }
    }
}

/// Whether a row of a table of marks is a tombstone.
pub(crate) fn is_tombstone(mark: &Record) -> bool {
    id_of(mark).is_some_and(|id| id & TOMBSTONE != 0)
}

/// The record that a row of a table of marks retains.
pub fn retained_row(mark: &Record) -> Option<Record> {
    Tombstone::unpack(mark)?.row
}

/// Whether two keys are sure to share their partition and their windows, so that a tombstone can follow its row between them.
pub fn stays_with_entity(from: &Key, to: &Key) -> bool {
    from == to || (from.affinity().is_some() && from.affinity() == to.affinity())
}

fn mark_key(packed: &[u8]) -> Key {
    key_of(xxh3_64(packed) | TOMBSTONE)
}

/// Reads the tombstones of a map at the end of the log, and builds their changes. Keys are those of the map's rows.
#[derive(Clone, Copy)]
pub(crate) struct Tombstones<'a> {
    pub(crate) log: &'a LogWriter<'a>,
    pub(crate) map: &'a MapView,
}

impl Tombstones<'_> {
    pub(crate) fn get(self, key: &[u8]) -> Tombstone {
        self.get_newer(key, None)
    }

    /// The tombstone of a key, unless its `stored` row was written later.
    pub(crate) fn get_newer(self, key: &[u8], stored: Option<&Record>) -> Tombstone {
        let mark =
            self.mark(key).filter(|mark| stored.is_none_or(|row| row.row_version() < mark.row_version()));
        let found = mark.as_ref().and_then(Tombstone::unpack);
        // Another key may have the same hash.
        found.filter(|found| found.row.as_ref().is_none_or(|row| row.key() == key)).unwrap_or_default()
    }

    /// The change for a row that is removed for good.
    pub(crate) fn bury(self, row: &Record) -> Option<Change> {
        self.put(row.key(), &self.of_row(row).stripped())
    }

    /// The change for a row that the sweep of `mark` has removed. Only an event is retained: its time identifies it.
    pub(crate) fn retain_swept(self, row: &Record, mark: SourceMark) -> Option<Change> {
        let time @ Some(_) = self.of_row(row).time else { return self.bury(row) };
        self.put(row.key(), &Tombstone { time, row: Some(with_mark(row, mark)), swept_by: Some(mark) })
    }

    /// The change that drops the retained record of a key; none if there is none.
    pub(crate) fn strip(self, key: &[u8]) -> Option<Change> {
        let found = Some(self.get(key)).filter(|found| found.row.is_some())?;
        self.put(key, &found.stripped()).filter(|_| !Mutant::RetainsDeletedRows.is_on())
    }

    /// The change that saves the retained record of a key from the sweep of `mark`. Its retention does not start again.
    pub(crate) fn keep(self, key: &[u8], mark: SourceMark) -> Option<Change> {
        let old = self.mark(key)?;
        let found = Tombstone::unpack(&old)?;
        let row = found.row.as_ref().filter(|row| row.key() == key && is_stale(row, mark))?;
        let kept = Tombstone { row: Some(with_mark(row, mark)), ..found };
        let new = Record::new(&Parts { value: &kept.pack(), ..old.parts() });
        Some(Change::Ttl { map: self.map.map.id.marks(), old, new })
    }

    /// The change that notes the start of a rebuild, which leaves out the rows of all present tombstones.
    pub(crate) fn note_rebuild(self) -> Option<Change> {
        Some(Positions(self.log).raise(self.map.map.id.marks(), LAST_REBUILD, &self.log.next_seq().0)?.0)
    }

    /// Whether the windows were rebuilt since a key got its tombstone.
    pub(crate) fn precedes_rebuild(self, key: &[u8]) -> bool {
        let rebuilt: u64 = Positions(self.log).get(self.map.map.id.marks(), LAST_REBUILD);
        self.mark(key).is_some_and(|mark| mark.row_version().0 < rebuilt)
    }

    /// The change that leaves no trace of a key.
    pub(crate) fn erase(self, key: &[u8]) -> Option<Change> {
        self.put(key, &Tombstone::default())
    }

    /// The changes for a row that the origin has under the key `to`, in this partition. The same entry has `removed` it from the
    /// key `from`, or an earlier one has. The row gets `new_value`, if there is one. A swept row is dropped, since the
    /// origin's row may be another.
    pub(crate) fn carry(
        self,
        from: &Key,
        to: &Key,
        removed: Option<&Record>,
        new_value: Option<&[u8]>,
        may_retain: bool,
    ) -> [Option<Change>; 2] {
        let (from, to) = (from.packed(), to.packed());
        let Tombstone { time, row, swept_by } =
            removed.map_or_else(|| self.get(from), |row| self.of_row(row));
        // A retry may repeat a move, whose row is at its new key already.
        let has_arrived = || row.is_none() && (time.is_none() || self.get(to).time.is_some());
        if removed.is_none() && new_value.is_none() && swept_by.is_none() && (from == to || has_arrived()) {
            return [None, None];
        }
        let row = row.filter(|_| may_retain && swept_by.is_none()).map(|row| {
            Record::new(&Parts { key: to, value: new_value.unwrap_or(row.value()), ..row.parts() })
        });
        let carried = Tombstone { time, row, swept_by: None };
        [self.put(to, &carried), if from == to { None } else { self.put(from, &carried.stripped()) }]
    }

    /// The row in the table of marks that has the tombstone of a key.
    fn mark(self, key: &[u8]) -> Option<Record> {
        self.log.latest_by_key(self.map.map.id.marks(), mark_key(key).packed())
    }

    fn of_row(self, row: &Record) -> Tombstone {
        let time = self.map.rolling.as_ref().and_then(|plan| plan.time_in(row.value()));
        Tombstone { time, row: Some(row.clone()), swept_by: None }
    }

    /// The change that stores a tombstone, or removes it if it is empty.
    fn put(self, key: &[u8], tombstone: &Tombstone) -> Option<Change> {
        let (table, key) = (self.map.map.id.marks(), mark_key(key));
        let old = self.log.latest_by_key(table, key.packed());
        if tombstone.time.is_none() && tombstone.row.is_none() {
            return Some(Change::Remove { map: table, old: old? });
        }
        let new = Record::new(&Parts {
            row_version: RowVersion(self.log.next_seq().0),
            expires_at: Some(self.expiry(tombstone)),
            source_mark: tombstone.swept_by,
            ..Parts::of(key.packed(), &tombstone.pack())
        });
        Some(Change::Put { map: table, old, new })
    }

    /// The time at which a tombstone is stripped, or else removed. A retained row expires no later than it would in the map.
    fn expiry(self, tombstone: &Tombstone) -> Timestamp {
        let after = |ms: i64| Timestamp(self.log.partition_time().0.saturating_add(ms));
        let window_ms = self.map.plans().map(|(_, plan)| plan.layout.retention_ms()).max().unwrap_or(0);
        let Some(row) = &tombstone.row else { return after(window_ms) };
        let idle = self.map.map.expiry.max_idle_ms.and_then(|ms| i64::try_from(ms).ok()).map(after);
        let retention_ms = tombstone.swept_by.map_or(window_ms.max(MIN_RETENTION_MS), |_| SWEPT_RETENTION_MS);
        idle.into_iter().chain(row.expires_at()).fold(after(retention_ms), Ord::min)
    }
}
