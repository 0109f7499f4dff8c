//! Counts the records whose effects suggest that a source has the wrong key.

use embergrid_base::row::RowRef;

use crate::{
    partition::{Change, MapView, RecordCounts, RecordOp},
    store::Record,
};

impl RecordCounts {
    /// Counts an applied record, given the change of its row.
    pub(super) fn note(&mut self, op: &RecordOp, change: Option<&Change>, map: &MapView) {
        let (old, new) = change.and_then(Change::row).map_or((None, None), |(_, old, new)| (old, new));
        match (op, &map.rolling) {
            (RecordOp::Remove, _) => {
                self.removals += 1;
                self.unmatched += u32::from(old.is_none());
            }
            (RecordOp::Replace(replacement), Some(_))
                if !replacement.has_new_key && !replacement.if_present =>
            {
                self.replacements += 1;
                self.unmatched += u32::from(old.is_none());
            }
            // A resync puts rows again whose times the origin may have corrected.
            (RecordOp::Put(_), Some(plan))
                if let Some((old, new)) = old.zip(new)
                    && old.source_mark() == new.source_mark() =>
            {
                let time = |row: &Record| RowRef::trusted(&plan.schema, row.value()).ok()?.i64(plan.time);
                self.overwrites += u32::from(time(old) != time(new));
            }
            _ => self.markers += u32::from(op.is_marker()),
        }
    }
}
