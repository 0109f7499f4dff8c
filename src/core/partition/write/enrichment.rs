//! The part of the stage `Prepare` that deals with labels and context (protocol rules 59, 62 and 66).
//!
//! A *label* is a column whose value becomes known after the row was scored, such as `is_fraud`. *Context* is
//! what a row reads from other partitions, in *sections*: each is a lookup of another map's row, or the
//! windows of another entity, such as a payment's merchant. The row also sends an event to each such entity.
//!
//! [`Enrichment::prepare`] dates the labels, and works out the reads and the events, but sends nothing.
//! Everything about them that can reject a write happens here, because once the row is admitted as an event,
//! it has to be committed.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use embergrid_base::row::{Editor, RowRef, Scalar, enrichment::ContextStatus};
use embergrid_definitions::{
    enrich::{Enricher, Rewrite, Section},
    expr::{RowInput, StepBudget},
};
use embergrid_types::{Result, SchemaId, Timestamp};
use smallvec::SmallVec;

use super::{
    admission_time::now_us,
    context::section_names,
    events::report_window_error,
    operation::{Operation, Write},
    reads::{OpenRead, OpenReads, Reads, announce},
    refresh::Refresh,
};
use crate::{
    partition::{
        commit::log_writer::LogWriter,
        delivery::outbox::{Outgoing, check_targets},
        messages::effect::Effect,
        request::Op,
        view::MapView,
    },
    store::Record,
};

/// The reply to a row of history (old data that is loaded) waits for the delivery of its events. It may wait
/// for this many microseconds, or for the map's deadline if that is longer, which slows a load down to the
/// pace of its targets.
const HISTORY_WAIT_US: u64 = 1_000_000;

/// Prepares the writes of one map.
pub(super) struct Enrichment<'a, 'b> {
    log: &'a LogWriter<'b>,
    view: &'a MapView,
    enricher: &'a Enricher,
}

impl<'a, 'b> Enrichment<'a, 'b> {
    /// Returns `None` for a map without labels, context and computed columns.
    pub(super) fn of(log: &'a LogWriter<'b>, view: &'a MapView) -> Option<Self> {
        Some(Enrichment { log, view, enricher: view.enricher.as_ref()? })
    }

    /// Dates and merges the labels of a write, gives it its events for other entities, and returns its
    /// context reads. The partition does not change yet.
    ///
    /// `refresh` says which derived columns a write over a stored row computes again. It is `None` for a new
    /// row.
    pub(super) fn prepare(
        &self,
        op: &Operation,
        write: &mut Write,
        refresh: Option<&Refresh>,
        effects: &mut Vec<Effect>,
    ) -> Result<Option<Box<Reads>>> {
        let request = &*op.request;
        let enricher = self.enricher;
        let schema = &*enricher.schema;
        let rewrite = self.rewrite(op, &write.value, write.old.as_ref())?;
        let mut editor = Editor::new(schema, &write.value)?;

        // Merge the written labels with the stored ones, which may outdate or contradict them.
        for column in enricher.labels.apply(&rewrite, &mut editor)? {
            write.ignored.push(schema.columns()[column].name.clone());
        }
        enricher.labels.check_corrections(&rewrite, |column| match &request.op {
            Op::Update(update) => update.assigns(column),
            Op::Patch(patch) => patch.assigns(schema, column),
            _ => true,
        })?;

        // An overwrite reads only the sections that `refresh` renews. A new row, or one that starts over,
        // reads all.
        let sections = match (rewrite.old, refresh) {
            (Some(old), Some(refresh @ Refresh::Columns(_))) => {
                self.renew_context(&mut editor, old, refresh)?
            }
            _ => self.begin_context(&mut editor, &rewrite)?,
        };
        let steps = StepBudget::for_row();
        let written = RowInput::row(rewrite.new, request.key.payload(), &steps);
        let mut open_reads = find_reads(&mut editor, &sections, &rewrite, &written)?;

        // A changed label is an event for the windows over that label.
        let mut value = editor.finish()?;
        enricher.labels.record_admissions(&rewrite, now_us(self.log), &mut value)?;
        let on_failure = &mut report_window_error(self.view, op, effects);
        let label_events = enricher.relabel(&request.key, &rewrite, &mut value, on_failure)?;

        // The row itself is an event for other entities only once, when it is created.
        let row = RowRef::trusted(schema, &value)?;
        let row_input = RowInput::row(row, request.key.payload(), &steps);
        let mut events = match rewrite.time {
            Some(time) if rewrite.old.is_none() => {
                let schemas = SchemaId(0)..enricher.progress_of(row).sent;
                enricher.events(&row_input, schemas, time, on_failure)?
            }
            _ => Vec::new(),
        };
        events.extend(label_events);

        // A dry run must leave no trace in the windows of other entities.
        if !op.policy.stores {
            events.clear();
        }

        // A target partition takes delivered events even when its memory is full, so the write is rejected
        // here instead (rule 65).
        check_targets(self.log.env, &events)?;

        // The reads of a live row announce its events, so that the targets count them before the row is
        // committed (rule 92).
        if !rewrite.is_history {
            announce(&mut open_reads, enricher, &events);
        }
        let reads = Reads::of(enricher, open_reads, rewrite.time, self.log, op);

        let wait_us =
            if rewrite.is_history { enricher.deadline_us.max(HISTORY_WAIT_US) } else { enricher.deadline_us };
        write.is_pending = enricher.status(row) == Some(ContextStatus::Pending);
        write.outgoing = Outgoing { events, wait_us };
        write.value = value.into();
        Ok(reads)
    }

    /// Describes the write of the packed row `value` in the terms that the rules for labels need.
    fn rewrite<'r>(
        &self,
        op: &Operation,
        value: &'r [u8],
        replaced: Option<&'r Record>,
    ) -> Result<Rewrite<'r>>
    where
        'a: 'r,
    {
        let schema = &*self.enricher.schema;
        let new = RowRef::trusted(schema, value)?;
        let old = replaced.map(|old| RowRef::trusted(schema, old.value())).transpose()?;

        // Partition time stands still while the node does not know the time, and must not pass for the
        // present.
        let wall = self.log.env.now.wall;
        let now = if wall == Timestamp::UNKNOWN { wall } else { self.log.partition_time() };

        // The event time, as the rolling features will take it. With `future = "now"`, they replace a time in
        // the future by the present; a stored row keeps the time that it got then. A time that they reject
        // stays as it is, so that they report the error.
        let time = self.view.rolling.as_ref().map(|plan| {
            let stated_time = plan.stated_time(new);
            match (plan.event_time(stated_time, self.log.partition_time()), old) {
                (Ok(time), Some(old)) if time != stated_time => plan.stated_time(old),
                (Ok(time), _) => time,
                (Err(_), _) => stated_time,
            }
        });

        let is_history = op.policy.defers_context;
        let is_pending = old.is_some_and(|old| self.enricher.status(old) == Some(ContextStatus::Pending));
        let is_put = matches!(op.request.op, Op::Put { .. });
        Ok(Rewrite {
            new,
            old,
            is_put,
            is_history,
            is_pending,
            is_source: op.policy.is_from_source,
            dating: op.policy.dating,
            time,
            now,
        })
    }

    /// Starts the context of a row from scratch: marks all its derived values as missing, until they are
    /// filled. Returns the sections to read, which are all but those whose values a row of history brings
    /// with it.
    fn begin_context(&self, editor: &mut Editor<'_>, rewrite: &Rewrite<'_>) -> Result<Sections<'a>> {
        let enricher = self.enricher;
        let row = rewrite.new;
        editor.mark_derived();

        let mut unread = Sections::new();
        let mut has_sections = false;
        for section in enricher.active() {
            has_sections = true;
            let is_brought = rewrite.is_history && section.columns().any(|column| !row.is_null(column));
            if !is_brought {
                unread.push(section);
                continue;
            }

            // A packed row does not tell a null from a column that the loaded file lacks. So a null stays
            // missing, unless the row says that its lookup has found nothing.
            for column in section.columns() {
                if !row.is_null(column) || section.has_found_nothing(row) {
                    editor.set(column, row.value(column))?;
                }
            }
        }

        if has_sections && let Some(context) = enricher.context {
            let mut status = ContextStatus::Served;
            let mut progress = enricher.progress;
            if rewrite.is_history {
                // A replay fills in the context of history later.
                status = ContextStatus::Pending;
                progress.filled = SchemaId(0);
            }
            editor.set_all(&[
                (context.status, Scalar::Str(&status.text())),
                (context.progress, progress.scalar()),
            ])?;
        }
        Ok(unread)
    }

    /// Returns the sections that an overwrite reads again.
    fn renew_context(
        &self,
        editor: &mut Editor<'_>,
        old: RowRef<'_>,
        refresh: &Refresh,
    ) -> Result<Sections<'a>> {
        let enricher = self.enricher;
        let is_read = |section: &Section| section.columns().any(|column| refresh.renews(column));
        let unread: Sections<'a> = enricher.active().filter(|section| is_read(section)).collect();

        // The row's status names the sections that an earlier write could not read. Those that are now read
        // again in full no longer count as missed.
        if !unread.is_empty()
            && let Some(context) = enricher.context
            && let Some(old_status @ ContextStatus::Missed(_)) = enricher.status(old)
        {
            let stays_missed = |section: &Section| {
                old_status.has_missed(&section.name)
                    && !section.columns().all(|column| refresh.renews(column))
            };
            let missed = section_names(enricher, stays_missed).join(",");
            let status =
                if missed.is_empty() { ContextStatus::Served } else { ContextStatus::Missed(&missed) };
            editor.set(context.status, Scalar::Str(&status.text()))?;
        }
        Ok(unread)
    }
}

type Sections<'a> = SmallVec<&'a Section, 4>;

/// Computes the key of each section from the row, and returns the reads for these keys.
fn find_reads(
    editor: &mut Editor<'_>,
    sections: &[&Section],
    rewrite: &Rewrite<'_>,
    row: &RowInput<'_>,
) -> Result<OpenReads> {
    let mut reads = OpenReads::new();
    for section in sections {
        // If the key depends on a missing value, the section stays missing too.
        if section.lacks_key(rewrite.new) {
            continue;
        }

        match section.key(row) {
            // A null key finds nothing, so its values are known without a read.
            Ok(None) => {
                for (column, value) in section.without_key() {
                    editor.set(column, value)?;
                }
            }
            // History reads nothing now, so a key that cannot be computed does not reject it either.
            _ if rewrite.is_history => {}
            Ok(Some(key)) => reads.push(OpenRead::new(section.number, key)),
            Err(error) => return Err(error),
        }
    }
    Ok(reads)
}
