//! Enrichment on the write path: everything that can refuse a write, before its event is admitted (protocol rules 59, 62 and
//! 66).

use embergrid_base::{
    row::{RowRef, Scalar, enrichment::ContextStatus, with_scores},
    types::{Error, Key, Result, SchemaId, Timestamp},
};

use super::{
    context::Reads,
    operation::{Operation, Write},
};
use crate::{
    enrich::{Enricher, Progress, Rewrite, Windows},
    expr::{Source, StepBudget},
    partition::{
        MapView, Op,
        delivery::outbox::{Outgoing, check_targets},
        primary::log_writer::LogWriter,
    },
    rolling::Features,
    store::Record,
};

/// The reply to a row of history waits at least this many microseconds for its delivery, which slows a load down to the pace of
/// its targets.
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
    pub(super) fn prepare(&self, op: &Operation, write: &mut Write) -> Result<Option<Box<Reads>>> {
        let (request, replaced) = (&*op.request, write.old.as_ref());
        let (enricher, schema) = (self.enricher, &*self.enricher.schema);
        let rewrite = self.rewrite(op, &write.value, replaced)?;
        let labelled = enricher.labels.apply(&rewrite)?;
        let kept = rewrite.old.filter(|old| self.keeps_context(*old, &rewrite));
        let status = self.first_status(&rewrite).text();
        let mut values: Features<'_> = labelled.values.iter().copied().collect();
        match (kept, enricher.context) {
            (Some(old), _) => values.extend(derived_values(old, rewrite.new)),
            (None, Some(context)) if enricher.active().next().is_some() => values.extend([
                (context.status, Scalar::Str(&status)),
                (context.progress, self.first_progress(&rewrite).scalar()),
            ]),
            (None, _) => {}
        }
        let value = with_scores(schema, &write.value, &values)?;
        let (row, steps) = (RowRef::trusted(schema, &value)?, StepBudget::for_row());
        let source = Source::row(row, request.key.payload(), &steps);
        self.check_sent_events(&request.key, &rewrite, row)?;
        let time_of = |windows: &Windows| match windows.on {
            None => rewrite.time.filter(|_| replaced.is_none()),
            Some(label) => row.i64(label).filter(|_| labelled.turned_true.contains(&label)).map(Timestamp),
        };
        // The series that the row has not been sent with are left to the backfill, for its labels too.
        let mut events = enricher.events(&source, SchemaId(0)..enricher.progress_of(row).sent, time_of)?;
        if !op.policy.stores {
            events.clear();
        }
        check_targets(self.log.env, &events)?;
        let is_pending = enricher.status(row) == Some(ContextStatus::Pending);
        let reads = match kept.is_none() && !is_pending {
            true => Reads::of(enricher, &source, rewrite.time, self.log, request.deadline_us)?,
            false => None,
        };
        let wait_us = enricher.deadline_us.max(if rewrite.is_history { HISTORY_WAIT_US } else { 0 });
        drop((values, labelled));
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
        let (schema, now) = (&*self.enricher.schema, self.log.env.now.wall);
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
        Ok(Rewrite { new, old, is_put, is_history, is_pending, time, now })
    }

    /// Refuses a write that changes the events which a pending row has sent. Its replay would count the new ones, and the live
    /// window states the old ones.
    fn check_sent_events(&self, key: &Key, rewrite: &Rewrite<'_>, new: RowRef<'_>) -> Result<()> {
        let Some((old, plan)) = rewrite.old.filter(|_| rewrite.is_pending).zip(self.view.rolling.as_ref())
        else {
            return Ok(());
        };
        let events = |row: RowRef<'_>, time: Option<Timestamp>| {
            let time_of = |windows: &Windows| windows.on.map_or(time, |label| old.i64(label).map(Timestamp));
            let (steps, sent) = (StepBudget::for_row(), self.enricher.progress_of(old).sent);
            self.enricher.events(&Source::row(row, key.payload(), &steps), SchemaId(0)..sent, time_of)
        };
        if events(old, Some(plan.stated_time(old)))? == events(new, rewrite.time)? {
            return Ok(());
        }
        Err(Error::invalid(
            "the row awaits its replay, and this write changes its time, an entity or a value that context windows have counted",
        )
        .hint("the live windows cannot be corrected: load the corrected history into a new map"))
    }

    /// Whether a write keeps the context of the row that it replaces. Without events, only a label does, and history that
    /// has nothing new: unlike a live write, it could not look up again.
    fn keeps_context(&self, old: RowRef<'_>, rewrite: &Rewrite<'_>) -> bool {
        let (labels, new) = (&self.enricher.labels, rewrite.new);
        let is_omitted = |at: usize| at >= new.schema().data_columns() && new.is_null(at);
        let is_known =
            |at: usize| labels.contains(at) || is_omitted(at) || old.value(at).is_identical(new.value(at));
        self.view.rolling.is_some()
            || labels.is_labelling(old, new, rewrite.is_put)
            || (rewrite.is_history && (0..new.schema().columns().len()).all(is_known))
    }

    fn first_status(&self, rewrite: &Rewrite<'_>) -> ContextStatus<'static> {
        if rewrite.is_history { ContextStatus::Pending } else { ContextStatus::Served }
    }

    fn first_progress(&self, rewrite: &Rewrite<'_>) -> Progress {
        let progress = self.enricher.progress;
        if rewrite.is_history { Progress { filled: SchemaId(0), ..progress } } else { progress }
    }
}

/// The values that the grid has derived for a row, which `new` replaces. They include a null where `new` is a row of history that
/// brings a value: only the write that creates a row may do so.
fn derived_values<'a>(row: RowRef<'a>, new: RowRef<'_>) -> Features<'a> {
    let columns = row.schema().columns().iter().enumerate().filter(|(_, column)| column.is_derived);
    columns
        .map(|(at, _)| (at, row.value(at)))
        .filter(|(at, value)| !value.is_null() || !new.is_null(*at))
        .collect()
}
