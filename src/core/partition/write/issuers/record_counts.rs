//! Counts the records whose effects the status of their source reports.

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
        if record.snapshot.is_some() && self.undated_label.is_none() {
            let written = changes.first().and_then(Change::row).filter(|(table, ..)| *table == map.map.id);
            let row = match written {
                Some((_, _, new)) => new.cloned(),
                None => log.latest_by_key(map.map.id, record.key.packed()),
            };
            self.undated_label = row.and_then(|row| undated_label(&row, map));
        }

        let creates_row = matches!(changes.first(), Some(Change::Put { old: None, .. }));
        if creates_row {
            if let RecordOp::Replace(replacement) = &record.op {
                self.untraced += u32::from(replacement.may_have_moved);
            }
            return;
        }

        // The changes are not in the log yet, so this is the row that the record has found.
        match log.latest_by_key(map.map.id, record.key.packed()) {
            Some(stored) => self.note_match(record, rules, &stored, map),
            None => self.note_miss(record, map),
        }
    }

    /// Counts a record that has found its row.
    fn note_match(&mut self, record: &SourceRecord, rules: &SourceRules, stored: &Record, map: &MapView) {
        self.redelivered += u32::from(is_redelivered(record, rules, stored, map));

        match &record.op {
            RecordOp::Keep => self.markers += 1,
            RecordOp::Remove if !record.is_filtered => self.removals += 1,
            RecordOp::Replace(new) if new.kind == ReplacementKind::Update && map.map.is_event_map() => {
                self.replacements += 1;
            }
            op if let (Some(row), Some(plan)) = (op.event_row(), &map.rolling) => {
                self.overwrites += u32::from(plan.time_in(row) != plan.time_in(stored.value()));
            }
            _ => {}
        }
    }

    /// Counts a record that has found no row, and has created none.
    fn note_miss(&mut self, record: &SourceRecord, map: &MapView) {
        match &record.op {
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

/// The column of a label that is true without a time. None also in a map without event times, where no window
/// could count it.
fn undated_label(record: &Record, map: &MapView) -> Option<u16> {
    let row = RowRef::trusted(&map.rolling.as_ref()?.schema, record.value()).ok()?;
    let mut labels = map.enricher.as_ref()?.labels.iter().filter_map(|label| label.dated);
    let undated = labels.find(|label| label.is_true(row) && row.is_null(label.time))?;
    u16::try_from(undated.value).ok()
}
