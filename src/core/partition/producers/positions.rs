//! The progress of sources and update jobs: rows of hidden tables, which commit together with the rows that they count (protocol
//! rules 69 and 83).

use embergrid_base::types::{JobId, MapId, Offset, RowVersion, SplitId};

use crate::{
    partition::{Change, JobPosition, View, Watermark, primary::log_writer::LogWriter},
    store::Record,
};

/// Reads the positions at the end of the log, and builds the changes that move them.
pub(crate) struct Positions<'a>(pub(crate) &'a LogWriter<'a>);

impl Positions<'_> {
    /// The watermark of a split at the end of the log.
    pub(super) fn watermark(&self, split: SplitId, start: Offset) -> Offset {
        let key = Watermark::key(split);
        let row = self.0.latest_by_key(MapId::WATERMARKS, key.packed());
        Watermark::offset(row.as_ref(), start)
    }

    /// The change by which the next entry raises a watermark; none if it is that high already.
    pub(super) fn raise_watermark(&self, split: SplitId, to: Offset) -> Option<Change> {
        let key = Watermark::key(split);
        let old = self.0.latest_by_key(MapId::WATERMARKS, key.packed());
        (Watermark::offset(old.as_ref(), Offset::ZERO) < to).then(|| Change::Put {
            map: MapId::WATERMARKS,
            old,
            new: Watermark::row(&key, to, RowVersion(self.0.next_seq().0)),
        })
    }

    /// The position of a job at the end of the log.
    pub(super) fn position_row(&self, job: JobId) -> Option<Record> {
        let key = JobPosition::key(job);
        self.0.latest_by_key(MapId::JOB_POSITIONS, key.packed())
    }

    /// The change by which the next entry stores a position; none if the log has it already.
    pub(super) fn move_position(&self, job: JobId, position: &JobPosition) -> Option<Change> {
        let (old, new) = (self.position_row(job), position.row(job, RowVersion(self.0.next_seq().0)));
        let has_moved = old
            .as_ref()
            .map_or_else(|| *position != JobPosition::default(), |old| old.value() != new.value());
        has_moved.then_some(Change::Put { map: MapId::JOB_POSITIONS, old, new })
    }

    /// The changes that drop the positions of the splits and jobs that a catalog version does not have.
    pub(crate) fn drop_closed(&self, view: &View) -> Vec<Change> {
        let is_closed =
            |row: &Record| Watermark::split(row).is_none_or(|split| !view.splits.contains_key(&split));
        let is_over = |row: &Record| JobPosition::job(row).is_none_or(|job| !view.updates.contains_key(&job));
        [self.removals(MapId::WATERMARKS, is_closed), self.removals(MapId::JOB_POSITIONS, is_over)].concat()
    }

    /// The changes that remove the obsolete ones among the committed rows of a small table.
    fn removals(&self, table: MapId, is_obsolete: impl Fn(&Record) -> bool) -> Vec<Change> {
        let store = &self.0.state.store;
        let rows = (0..).map_while(|shard| store.shard(table, shard)).flatten().filter(is_obsolete);
        rows.filter_map(|row| self.0.latest_by_key(table, row.key()))
            .map(|old| Change::Remove { map: table, old })
            .collect()
    }
}
