//! The window states of a map's own entity. They share a log with their rows, so a barrier separates the rows from the journal.

use std::{collections::BTreeMap, sync::Arc};

use embergrid_base::{
    row::RowRef,
    types::{Key, Result, Timestamp},
};

use super::{check_unexpired, failure_for_refusals, keep_live_states, swap::fold_and_swap};
use crate::{
    catalog::JobPart,
    expr::{Source, StepBudget},
    job::{
        pace::TimeSlice,
        pass::Target,
        replay::{
            events::{StreamEvent, event_time},
            streams::{StreamId, Streams},
        },
    },
    partition::{JobWork, Rebuild, WorkReply, created, entity_of},
    rolling::{Plan, WindowState},
    store::Record,
};

/// Rebuilds all series or, in a backfill, the added ones, which it then makes ready.
pub(in crate::job) async fn rebuild(target: &Target<'_>, rebuild: Rebuild) -> Result<JobPart> {
    let (Target { pass, partition, .. }, rebuild) = (target, Arc::new(rebuild));
    let Some(rows) = Rows::read(target, &rebuild).await? else { return Ok(JobPart::new(*partition)) };
    check_unexpired(pass, *partition).await?;
    let (part, failures) = rows.swap().await?;
    if rebuild.is_backfill {
        target.submit(JobWork::Activate).await?;
    }
    let failures =
        failures.into_iter().map(|(column, count)| (&rows.plan.schema.columns()[column].name, count));
    for (feature, count) in failures.filter(|(feature, _)| pass.job.added_columns().contains(feature)) {
        pass.host.count_window_errors(feature, count);
    }
    Ok(part)
}

/// The number of rows on which the `where` of a feature has failed, by its column.
type Failures = BTreeMap<usize, u64>;

/// The rows of a partition that were created before its journal was opened.
struct Rows<'a> {
    target: &'a Target<'a>,
    rebuild: &'a Arc<Rebuild>,
    plan: &'a Plan,
    rows: Vec<Record>,
    /// The live window states, sorted by entity.
    states: Vec<Record>,
    now: Timestamp,
}

impl<'a> Rows<'a> {
    /// None if there is nothing to rebuild.
    async fn read(target: &'a Target<'a>, rebuild: &'a Arc<Rebuild>) -> Result<Option<Self>> {
        let Some(plan) = &target.map.rolling else { return Ok(None) };
        target.pass.await_writes(&[target.partition]).await?;
        let WorkReply::Reached(opened) = target.submit(JobWork::OpenJournal(rebuild.clone())).await? else {
            return Ok(None);
        };
        let (mut rows, mut states) = (target.rows()?, target.records(target.map.map.id.window_states())?);
        rows.retain(|row| created(plan, row) <= opened.version.0 as i64);
        states.retain(|state| rebuild.scope.contains(target.map.map.id, state.key()));
        states.sort_unstable_by(|one, other| one.key().cmp(other.key()));
        Ok(Some(Rows { target, rebuild, plan, rows, states, now: target.pass.time().await? }))
    }

    async fn swap(&self) -> Result<(JobPart, Failures)> {
        let (mut streams, mut slice) = (Streams::new(0, self.target.pass.budget), TimeSlice::default());
        loop {
            let (mut part, mut failures) = (JobPart::new(self.target.partition), Failures::new());
            if !self.rebuild.is_backfill {
                keep_live_states(self.target, self.rebuild, &mut streams).await?;
            }
            for row in &self.rows {
                let steps = StepBudget::for_row();
                part.count(row.key(), self.add_event(row, &steps, &mut streams, &mut failures));
                slice.spend(steps.spent()).await;
            }
            if let Some(failed) = failure_for_refusals(self.target.pass, &part) {
                return Ok((failed, failures));
            }
            fold_and_swap(self.target, self.rebuild, streams.drain()).await?;
            if !streams.begin_next_pass() {
                return Ok((part, failures));
            }
        }
    }

    fn add_event(
        &self,
        record: &Record,
        steps: &StepBudget,
        streams: &mut Streams,
        failures: &mut Failures,
    ) -> Result<()> {
        let (key, row) =
            (Key::from_packed(record.key())?, RowRef::trusted(&self.plan.schema, record.value())?);
        let (map, entity) = (self.target.map.map.id, entity_of(&key)?);
        if !self.rebuild.scope.contains(map, entity.packed()) {
            return Ok(());
        }
        streams.keep(&StreamId(map, entity.clone()));
        let (time, source) = (event_time(self.plan, row, self.now)?, Source::row(row, key.payload(), steps));
        let failed = &mut |column| *failures.entry(column).or_default() += 1;
        let packed = self.plan.event(&source, time, self.is_outlier(&entity, time), failed)?;
        streams.add_event(&StreamEvent::of_rolling(map, key, packed)?);
        Ok(())
    }

    /// A row does not say whether its time is unconfirmed, but the live window state does (protocol rule 31).
    fn is_outlier(&self, entity: &Key, time: Timestamp) -> bool {
        let found = self.states.binary_search_by_key(&entity.packed(), Record::key).ok();
        found
            .and_then(|at| WindowState(self.states[at].value()).outliers_since())
            .is_some_and(|since| since <= time.0)
    }
}
