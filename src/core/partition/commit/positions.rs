//! Reads and raises [positions](crate::partition::replica::positions) at the primary.
//!
//! A *position* records progress, and only ever rises: the last applied offset of a source's split (such as a
//! Kafka topic partition), the last key that an update job has visited, or the last event that another
//! partition has delivered. It is a row of a hidden table, and changes in the same log entry as the rows that
//! it counts. So after a failover, the new primary knows exactly which work is done.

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
    /// The position with this id, including uncommitted changes. It is `P::default()` if none is stored.
    pub(crate) fn get<P: Monotonic>(&self, table: MapId, id: u64) -> P {
        P::of(self.0.latest_by_key(table, key_of(id).packed()).as_ref())
    }

    /// The change by which the next entry raises a position to `to`, and the position before it. Returns
    /// `None` if the position is that high already.
    #[inline]
    pub(crate) fn raise<P: Monotonic>(&self, table: MapId, id: u64, to: &P) -> Option<(Change, P)> {
        let Positions(log) = self;
        let key = key_of(id);
        let old = log.latest_by_key(table, key.packed());
        let before = P::of(old.as_ref());
        if !to.is_above(&before) {
            return None;
        }

        let row_version = RowVersion(log.next_seq().0);
        let new = Record::with_version(key.packed(), to.pack().as_ref(), row_version);
        Some((Change::Put { map: table, old, new }, before))
    }

    /// The changes that drop the positions of the splits and jobs that a catalog version no longer has.
    pub(crate) fn drop_closed(&self, view: &View) -> Vec<Change> {
        let splits = self.remove_closed(MapId::WATERMARKS, |id| view.splits.contains_key(&SplitId(id)));
        let jobs =
            self.remove_closed(MapId::JOB_POSITIONS, |id| view.updates.contains_key(&JobId(id as u32)));
        [splits, jobs].concat()
    }

    /// The changes that remove those positions of a table whose ids are not open.
    fn remove_closed(&self, table: MapId, is_open: impl Fn(u64) -> bool) -> Vec<Change> {
        let Positions(log) = self;
        let committed_rows = (0..).map_while(|shard| log.state.store.shard(table, shard)).flatten();

        let mut removals = Vec::new();
        for row in committed_rows {
            if id_of(&row).is_some_and(&is_open) {
                continue;
            }
            // An uncommitted entry may have raised or removed the position since.
            if let Some(old) = log.latest_by_key(table, row.key()) {
                removals.push(Change::Remove { map: table, old });
            }
        }
        removals
    }
}
