//! The window states of a map's own entity. They share a log with their rows, so a barrier separates the rows
//! from the journal.

use std::collections::{BTreeMap, HashMap};

use embergrid_base::row::RowRef;
use embergrid_catalog::{JobPart, RebuildScope};
use embergrid_definitions::{
    expr::{Source, StepBudget},
    rolling::WindowState,
};
use embergrid_types::{Key, Result};

use super::check_unexpired;
use crate::{
    job::{
        pace::TimeSlice,
        pass::Target,
        replay::{
            events::{StreamEvent, event_time, rolling_arrival},
            streams::{StreamId, Streams},
        },
    },
    partition::{Mark, created, entity_of},
    store::Record,
};

/// Collects the events of the rows that were created before the journal was `opened`.
pub(super) async fn collect(
    target: &Target<'_>,
    opened: Mark,
    scope: &RebuildScope,
    streams: &mut Streams,
) -> Result<JobPart> {
    let pass = target.pass;
    let map = target.map.map.id;
    let mut part = JobPart::new(target.partition);
    let Some(plan) = &target.map.rolling else { return Ok(part) };
    let mut rows = target.rows()?;
    let outliers = outliers_since(target)?;
    rows.retain(|row| created(plan, row) <= opened.version.0 as i64);
    check_unexpired(pass, target.partition).await?;
    let now = pass.time().await?;
    let mut failures = BTreeMap::new();
    let mut slice = TimeSlice::default();
    let mut add_event = |record: &Record, steps: &StepBudget| -> Result<()> {
        let key = Key::from_packed(record.key())?;
        let row = RowRef::trusted(&plan.schema, record.value())?;
        let entity = entity_of(&key)?;
        if scope.contains(map, entity.packed()) {
            streams.keep(&StreamId(map, entity.clone()));
            let time = event_time(plan, row, now)?;
            let is_outlier = outliers.get(entity.packed()).is_some_and(|since| *since <= time.0);
            let failed = &mut |column: usize| *failures.entry(column).or_insert(0) += 1;
            let packed = plan.event(&Source::row(row, key.payload(), steps), time, is_outlier, failed)?;
            streams.add_event(&StreamEvent::of_rolling(map, key, rolling_arrival(plan, record)?, packed)?);
        }
        Ok(())
    };
    for row in &rows {
        let steps = StepBudget::for_row();
        part.count(row.key(), add_event(row, &steps));
        slice.spend(steps.spent()).await;
    }
    // Each range of entities evaluates all rows, so only the last counts those on which a `where` fails.
    for (column, count) in failures {
        let feature = &plan.schema.columns()[column].name;
        if streams.hashes().contains(&u64::MAX) && pass.job.added_columns().contains(feature) {
            pass.host.count_window_errors(feature, count);
        }
    }
    Ok(part)
}

/// The first unconfirmed time of each entity that has one. Only its live window state knows that (protocol
/// rule 31).
fn outliers_since(target: &Target<'_>) -> Result<HashMap<Vec<u8>, i64>> {
    let since = |state: &Record| Some((state.key().to_vec(), WindowState(state.value()).outliers_since()?));
    Ok(target.records(target.map.map.id.window_states())?.iter().filter_map(since).collect())
}
