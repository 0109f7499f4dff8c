//! Counts what the records of a source's batch have done, for the status of that source.
//!
//! Many records have no visible effect: a delete that finds no row, an update of an event that has expired, a
//! change that is delivered twice. None of these is an error, but users need to see them. Each record is
//! counted just before it is appended, and the [`RecordCounts`] travel back to the source in the reply to its
//! batch.

use embergrid_base::row::RowRef;

use crate::{
    partition::{
        commit::log_writer::LogWriter,
        messages::source_batch::{RecordCounts, RecordOp, ReplacementKind, SourceRecord},
        replica::entry::Change,
        view::{MapView, sources::SourceRules},
        write::record::is_redelivered,
    },
    store::Record,
};

impl RecordCounts {
    /// Counts a record, given the changes that it is about to append.
    #[inline]
    pub(super) fn note(
        &mut self,
        record: &SourceRecord,
        rules: &SourceRules,
        changes: &[Change],
        map: &MapView,
        log: &LogWriter<'_>,
    ) {
        // A snapshot of a table may bring a label (a column such as `is_fraud`) that is true, but has no
        // time. The first such label is reported.
        if record.snapshot.is_some() && self.undated_label.is_none() {
            let row = match changes.first().and_then(Change::row) {
                Some((table, _, new)) if table == map.map.id => new.cloned(),
                _ => log.latest_by_key(map.map.id, record.key.packed()),
            };
            self.undated_label = row.and_then(|row| undated_label(&row, map));
        }

        let creates_row = matches!(changes.first(), Some(Change::Put { old: None, .. }));
        if creates_row {
            // An upstream update that creates a row may have changed its key, and left the row under the old
            // key behind.
            if let RecordOp::Replace(replacement) = &record.op
                && replacement.may_have_moved
            {
                self.untraced += 1;
            }
            return;
        }

        // The changes are not in the log yet, so this is the row that the record has found.
        match log.latest_by_key(map.map.id, record.key.packed()) {
            Some(stored) => self.note_match(record, rules, &stored, map),
            None => self.note_miss(record, map),
        }
    }

    /// Counts a record whose labels are queued until its row is back from the archive.
    pub(super) fn note_queued(&mut self, record: &SourceRecord) {
        // Most records that the source's `where` has dropped never were events.
        if record.is_filtered {
            self.markers += 1;
        } else {
            self.queued += 1;
        }
    }

    /// Counts a record that has found its row.
    fn note_match(&mut self, record: &SourceRecord, rules: &SourceRules, stored: &Record, map: &MapView) {
        if is_redelivered(record, rules, stored, map) {
            self.redelivered += 1;
        }

        match &record.op {
            RecordOp::Keep => self.markers += 1,
            RecordOp::Remove if !record.is_filtered => self.removals += 1,
            RecordOp::Replace(new) if new.kind == ReplacementKind::Update && map.map.is_event_map() => {
                self.replacements += 1;
            }
            // A put with another event time is likely another event under the same key, which no window
            // counts.
            op if let Some(row) = op.event_row()
                && let Some(plan) = &map.rolling
                && plan.time_in(row) != plan.time_in(stored.value()) =>
            {
                self.overwrites += 1;
            }
            _ => {}
        }
    }

    /// Counts a record that has found no row, and has created none.
    fn note_miss(&mut self, record: &SourceRecord, map: &MapView) {
        match &record.op {
            // Markers do not count as records of the source. They stand for a record that the source's
            // `where` filter has dropped, or only keep a row while the source reads its whole table again.
            _ if record.is_filtered => self.markers += 1,
            RecordOp::Keep => self.markers += 1,
            RecordOp::Remove => {
                self.removals += 1;
                self.unmatched += 1;
            }
            RecordOp::Replace(new) if new.kind == ReplacementKind::Update && map.map.is_event_map() => {
                self.replacements += 1;
                self.unmatched += 1;
            }
            RecordOp::Replace(new) if new.kind == ReplacementKind::Upsert => self.skipped += 1,
            _ => {}
        }
    }
}

/// The column of a label that is true without a time, if the row has one. Always `None` in a map without
/// event times, where no window could count the label.
fn undated_label(record: &Record, map: &MapView) -> Option<u16> {
    let row = RowRef::trusted(&map.rolling.as_ref()?.schema, record.value()).ok()?;
    let mut labels = map.enricher.as_ref()?.labels.iter().filter_map(|label| label.dated);
    let undated = labels.find(|label| label.is_true(row) && row.is_null(label.time))?;
    u16::try_from(undated.value).ok()
}
