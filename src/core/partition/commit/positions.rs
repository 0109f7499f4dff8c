//! The [positions](crate::partition::replica::positions) of splits, jobs and source partitions, as the
//! primary reads and raises them.

use embergrid_types::{JobId, MapId, RowVersion, SplitId};

use super::log_writer::LogWriter;
use crate::{
    partition::{
        replica::{
            entry::Change,
            positions::{Monotonic, id_of, key_of},
        },
        view::View,
    },
    store::Record,
};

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
