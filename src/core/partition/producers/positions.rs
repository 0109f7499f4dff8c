//! Positions: monotonic values that commit with the rows that they count (protocol rules 64, 69 and 83).
//!
//! Each is a row of a hidden table, under the id of its split, job or source partition. So it is replicated,
//! logged, copied and checksummed with the rows.

use embergrid_types::{JobId, Key, KeyRef, MapId, RowVersion, SplitId};

use crate::{
    partition::{Change, View, primary::log_writer::LogWriter},
    store::Record,
};

/// The value of a position. The default is that of a position without a row.
pub(crate) trait Monotonic: Default {
    fn is_above(&self, other: &Self) -> bool;
    fn pack(&self) -> impl AsRef<[u8]>;
    fn unpack(packed: &[u8]) -> Option<Self>;

    fn of(row: Option<&Record>) -> Self {
        row.and_then(|row| Self::unpack(row.value())).unwrap_or_default()
    }
}

impl Monotonic for u64 {
    fn is_above(&self, other: &Self) -> bool {
        self > other
    }

    fn pack(&self) -> impl AsRef<[u8]> {
        self.to_le_bytes()
    }

    fn unpack(packed: &[u8]) -> Option<Self> {
        Some(u64::from_le_bytes(*packed.first_chunk()?))
    }
}

/// The key of a position's row.
#[inline]
pub(super) fn key_of(id: u64) -> Key {
    Key::new(KeyRef::I64(id.cast_signed()), None).expect("an integer is a valid key")
}

/// The inverse of [`key_of`].
pub(crate) fn id_of(row: &Record) -> Option<u64> {
    if let KeyRef::I64(id) = KeyRef::from_packed(row.key()).ok()? { Some(id.cast_unsigned()) } else { None }
}

/// Reads the positions at the end of the log, and builds the changes that move them.
pub(crate) struct Positions<'a>(pub(crate) &'a LogWriter<'a>);

impl Positions<'_> {
    pub(crate) fn get<P: Monotonic>(&self, table: MapId, id: u64) -> P {
        P::of(self.0.latest_by_key(table, key_of(id).packed()).as_ref())
    }

    /// The change by which the next entry raises a position, and its value before; none if it is that high
    /// already.
    #[inline]
    pub(crate) fn raise<P: Monotonic>(&self, table: MapId, id: u64, to: &P) -> Option<(Change, P)> {
        let key = key_of(id);
        let row_version = RowVersion(self.0.next_seq().0);
        let old = self.0.latest_by_key(table, key.packed());
        let before = Some(P::of(old.as_ref())).filter(|before| to.is_above(before))?;
        let new = Record::with_version(key.packed(), to.pack().as_ref(), row_version);
        Some((Change::Put { map: table, old, new }, before))
    }

    /// The changes that drop the positions of the splits, sources and jobs that a catalog version does not
    /// have.
    pub(crate) fn drop_closed(&self, view: &View) -> Vec<Change> {
        let splits = self.retain(MapId::WATERMARKS, |id| view.splits.contains_key(&SplitId(id)));
        let jobs = self.retain(MapId::JOB_POSITIONS, |id| view.updates.contains_key(&JobId(id as u32)));
        [splits, jobs].concat()
    }

    fn retain(&self, table: MapId, is_open: impl Fn(u64) -> bool) -> Vec<Change> {
        let rows = (0..).map_while(|shard| self.0.state.store.shard(table, shard)).flatten();
        rows.filter(|row| !id_of(row).is_some_and(&is_open))
            .filter_map(|row| {
                Some(Change::Remove { map: table, old: self.0.latest_by_key(table, row.key())? })
            })
            .collect()
    }
}
