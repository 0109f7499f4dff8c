//! Enrichment on the write path: everything that can refuse a write, before its event is admitted (protocol
//! rules 59, 62 and 66).

use embergrid_base::row::{Editor, RowRef, Scalar, enrichment::ContextStatus};
use embergrid_definitions::{
    enrich::{Enricher, Progress, Rewrite, Section},
    expr::{Source, StepBudget},
};
use embergrid_types::{Result, SchemaId, Timestamp};
use smallvec::SmallVec;

use super::{
    admission_time::now_us,
    context::section_names,
    events::report_window_error,
    operation::{Operation, Write},
    policy::Issuer,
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

/// The reply to a row of history waits at least this many microseconds for its delivery, which slows a load
/// down to the pace of its targets.
const HISTORY_WAIT_US: u64 = 1_000_000;

/// Prepares the writes of one map.
pub(super) struct Enrichment<'a, 'b> {
    log: &'a LogWriter<'b>,
    view: &'a MapView,
    enricher: &'a Enricher,
}

impl<'a, 'b> Enrichment<'a, 'b> {
    /// None for a map without labels, context and computed columns.
    pub(super) fn of(log: &'a LogWriter<'b>, view: &'a MapView) -> Option<Self> {
        Some(Enrichment { log, view, enricher: view.enricher.as_ref()? })
    }

    /// Settles the labels of a write, and finds its reads and its events. The partition does not change yet.
    /// `refresh` is none for a new row.
    pub(super) fn prepare(
        &self,
        op: &Operation,
        write: &mut Write,
        refresh: Option<&Refresh>,
        effects: &mut Vec<Effect>,
    ) -> Result<Option<Box<Reads>>> {
        let request = &*op.request;
        let replaced = write.old.as_ref();
        let enricher = self.enricher;
        let schema = &*self.enricher.schema;
        let rewrite = self.rewrite(op, &write.value, replaced)?;
        let mut editor = Editor::new(schema, &write.value)?;
        let ignored = enricher.labels.apply(&rewrite, &mut editor)?;
        write.ignored.extend(ignored.into_iter().map(|at| schema.columns()[at].name.clone()));
        enricher.labels.check_corrections(&rewrite, |column| match &request.op {
            Op::Update(update) => update.assigns(column),
            Op::Patch(patch) => patch.assigns(schema, column),
            _ => true,
        })?;
        let unread = match (rewrite.old, refresh) {
            (Some(old), Some(refresh @ Refresh::Columns(_))) => {
                self.renew_context(&mut editor, old, refresh)?
            }
            _ => self.begin_context(&mut editor, &rewrite)?,
        };
        let steps = StepBudget::for_row();
        let mut keys = find_keys(
            &mut editor,
            &unread,
            &rewrite,
            &Source::row(rewrite.new, request.key.payload(), &steps),
        )?;
        let mut value = editor.finish()?;
        enricher.labels.record_admissions(&rewrite, now_us(self.log), &mut value)?;
        let failed = &mut report_window_error(self.view, op, effects);
        let labels = enricher.relabel(&request.key, &rewrite, &mut value, failed)?;
        let row = RowRef::trusted(schema, &value)?;
        let source = Source::row(row, request.key.payload(), &steps);
        let mut events = match rewrite.time.filter(|_| replaced.is_none()) {
            Some(time) => {
                enricher.events(&source, SchemaId(0)..enricher.progress_of(row).sent, time, failed)?
            }
            None => Vec::new(),
        };
        events.extend(labels);
        if !op.policy.stores {
            events.clear();
        }
        check_targets(self.log.env, &events)?;
        let is_pending = enricher.status(row) == Some(ContextStatus::Pending);
        if !rewrite.is_history {
            announce(&mut keys, enricher, &events);
        }
        let reads = Reads::of(enricher, keys, rewrite.time, self.log, op);
        let wait_us = enricher.deadline_us.max(if rewrite.is_history { HISTORY_WAIT_US } else { 0 });
        (write.value, write.outgoing, write.is_pending) =
            (value.into(), Outgoing { events, wait_us }, is_pending);
        Ok(reads)
    }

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
        let now = self.log.env.now.wall;
        let now = if now == Timestamp::UNKNOWN { now } else { self.log.partition_time() };
        let new = RowRef::trusted(schema, value)?;
        let old = replaced.map(|old| RowRef::trusted(schema, old.value())).transpose()?;
        // As the rolling features will take it. A time that they refuse stays, for them to say so.
        let time = self.view.rolling.as_ref().map(|plan| {
            let stated = plan.stated_time(new);
            match plan.event_time(stated, self.log.partition_time()) {
                Ok(time) if time != stated => old.map_or(time, |old| plan.stated_time(old)),
                _ => stated,
            }
        });
        let is_history = op.policy.defers_context;
        let is_pending = old.is_some_and(|old| self.enricher.status(old) == Some(ContextStatus::Pending));
        let is_put = matches!(op.request.op, Op::Put { .. });
        let is_source = matches!(op.issuer, Issuer::Source(..));
        Ok(Rewrite {
            new,
            old,
            is_put,
            is_history,
            is_pending,
            is_source,
            dating: op.policy.dating,
            time,
            now,
        })
    }

    /// Marks the derived values of a new row as missing, until they are filled. Returns the sections that the
    /// row does not bring, as history may.
    fn begin_context(&self, editor: &mut Editor<'_>, rewrite: &Rewrite<'_>) -> Result<Sections<'a>> {
        let enricher = self.enricher;
        let row = rewrite.new;
        editor.mark_derived();
        let is_brought =
            |section: &&Section| rewrite.is_history && section.columns().any(|at| !row.is_null(at));
        for section in enricher.active().filter(is_brought) {
            // A packed row does not tell a null from a column that the file lacks.
            let is_known = |at: &usize| !row.is_null(*at) || section.has_found_nothing(row);
            section.columns().filter(is_known).try_for_each(|at| editor.set(at, row.value(at)))?;
        }
        if let Some(context) = enricher.context.filter(|_| enricher.active().next().is_some()) {
            let (status, progress) = match rewrite.is_history {
                true => (ContextStatus::Pending, Progress { filled: SchemaId(0), ..enricher.progress }),
                false => (ContextStatus::Served, enricher.progress),
            };
            editor.set_all(&[
                (context.status, Scalar::Str(&status.text())),
                (context.progress, progress.scalar()),
            ])?;
        }
        Ok(enricher.active().filter(|section| !is_brought(section)).collect())
    }

    /// Returns the sections that an overwrite reads again, which no longer count as missed.
    fn renew_context(
        &self,
        editor: &mut Editor<'_>,
        old: RowRef<'_>,
        refresh: &Refresh,
    ) -> Result<Sections<'a>> {
        let enricher = self.enricher;
        let is_read = |section: &Section| section.columns().any(|at| refresh.renews(at));
        let unread: Sections<'a> = enricher.active().filter(|section| is_read(section)).collect();

        if let Some((context, status @ ContextStatus::Missed(_))) = enricher.context.zip(enricher.status(old))
            && !unread.is_empty()
        {
            let missed = section_names(enricher, |section| {
                status.has_missed(&section.name) && !section.columns().all(|at| refresh.renews(at))
            })
            .join(",");
            let status =
                if missed.is_empty() { ContextStatus::Served } else { ContextStatus::Missed(&missed) };
            editor.set(context.status, Scalar::Str(&status.text()))?;
        }
        Ok(unread)
    }
}

type Sections<'a> = SmallVec<[&'a Section; 4]>;

/// The keys to read for these sections; none for history. A section whose key is null gets its values at
/// once.
fn find_keys(
    editor: &mut Editor<'_>,
    sections: &[&Section],
    rewrite: &Rewrite<'_>,
    row: &Source<'_>,
) -> Result<OpenReads> {
    let mut keys = OpenReads::new();
    for section in sections.iter().filter(|section| !section.lacks_key(rewrite.new)) {
        match section.key(row).transpose() {
            None => section.without_key().try_for_each(|(at, value)| editor.set(at, value))?,
            Some(_) if rewrite.is_history => {}
            Some(key) => keys.push(OpenRead::new(section.number, key?)),
        }
    }
    Ok(keys)
}
