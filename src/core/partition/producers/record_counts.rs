//! Counts the records whose effects deserve a warning.

use embergrid_base::row::RowRef;

use super::tombstones::{Tombstones, retained_row};
use crate::{
    binding::is_windowless,
    partition::{
        Change, MapView, RecordCounts, RecordOp, ReplacementKind, SourceRecord,
        primary::log_writer::LogWriter,
    },
    store::Record,
};

impl RecordCounts {
    /// Counts a record, given the changes that it is about to append.
    #[inline]
    pub(super) fn note(
        &mut self,
        record: &SourceRecord,
        changes: &[Change],
        map: &MapView,
        log: &LogWriter<'_>,
    ) {
        if map.rolling.is_some() || !matches!(record.op, RecordOp::Put(_)) {
            self.note_effects(record, changes, map, log);
        }
    }

    fn note_effects(
        &mut self,
        record: &SourceRecord,
        changes: &[Change],
        map: &MapView,
        log: &LogWriter<'_>,
    ) {
        let has_row = || log.latest_by_key(map.map.id, record.key.packed()).is_some();
        let change = changes.first().and_then(Change::row).filter(|(table, ..)| *table == map.map.id);
        let (old, new) = change.map_or((None, None), |(_, old, new)| (old, new));
        let is_event = || changes.iter().any(|change| matches!(change, Change::Window { .. }));
        let is_restored =
            || changes.iter().filter_map(Change::row).any(|(table, ..)| table == map.map.id.marks());
        if old.is_none() && new.is_some() && !is_event() {
            let loses_values = record.op.replacement_kind() == Some(ReplacementKind::Move)
                && (!map.map.enrichment.labels.is_empty() || !map.deciders.is_empty());
            self.recreated += u32::from(match is_restored() {
                true => {
                    new.is_some_and(|row| lacks_windows(row, map))
                        || Tombstones { log, map }.precedes_rebuild(record.key.packed())
                }
                false => loses_values || map.counts_events(),
            });
        }
        // Windows find a label by the key of its row, so they miss a reversal under another key.
        if record.op.successor().is_some_and(|next| next.key != record.key) {
            let mut marks =
                changes.iter().filter_map(Change::row).filter(|(table, ..)| *table == map.map.id.marks());
            let moved = marks.find_map(|(.., new)| retained_row(new?)).or_else(|| old.cloned());
            self.recreated += u32::from(moved.is_some_and(|row| has_counted_label(&row, map)));
        }
        if let RecordOp::Replace(replacement) = &record.op {
            let is_missing = || old.is_none() && !is_restored() && (new.is_some() || !has_row());
            self.untraced += u32::from(replacement.may_have_moved && is_missing());
        }
        match (&record.op, &map.rolling) {
            (RecordOp::Remove | RecordOp::Withdraw(_), _) if record.is_filtered => {
                self.markers += u32::from(old.is_none())
            }
            (RecordOp::Remove | RecordOp::Withdraw(_), _) => {
                self.removals += 1;
                self.unmatched += u32::from(old.is_none() && !has_row());
            }
            (RecordOp::Replace(replacement), Some(_)) => match replacement.kind {
                ReplacementKind::Update => {
                    self.replacements += 1;
                    self.unmatched += u32::from(old.is_none() && !is_restored());
                }
                ReplacementKind::Upsert => self.skipped += u32::from(new.is_none()),
                ReplacementKind::Move | ReplacementKind::Refresh => {}
            },
            // A resync puts rows again whose times the origin may have corrected.
            (RecordOp::Put(_), Some(plan))
                if let Some((old, new)) = old.zip(new)
                    && old.source_mark() == new.source_mark() =>
            {
                let time = |row: &Record| plan.time_in(row.value());
                self.overwrites += u32::from(time(old) != time(new));
            }
            _ => self.markers += u32::from(record.op.is_marker()),
        }
    }
}

/// Whether a row is windowless, as when it was retained while the map gained a feature.
fn lacks_windows(row: &Record, map: &MapView) -> bool {
    let Some(plan) = &map.rolling else { return false };
    RowRef::trusted(&plan.schema, row.value()).is_ok_and(|row| is_windowless(row, plan.created))
}

/// Whether a row has a true label that windows count.
fn has_counted_label(row: &Record, map: &MapView) -> bool {
    let (Some(schema), Some(enricher)) = (map.map.schema(), &map.enricher) else { return false };
    let Ok(row) = RowRef::trusted(schema, row.value()) else { return false };
    enricher.windows().any(|(_, windows)| windows.on.is_some_and(|label| label.is_true(row)))
}
