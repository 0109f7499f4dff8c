//! Collects the events for a rebuild, which computes *window states*, the summaries of an entity's events,
//! again from the stored rows. This module handles those of a map's own entity, such as the card of a
//! payment.
//!
//! The caller has already opened a *journal*, in which the primary records the events that it appends from
//! then on. The entity's rows and its window state are in the same partition, and so share one log. The
//! position at which the journal was opened therefore divides the events exactly: those of the rows that were
//! created up to there are collected here, and all later ones are in the journal (protocol rule 36).
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use std::collections::{BTreeMap, HashMap};

use embergrid_base::row::RowRef;
use embergrid_catalog::{JobPart, RebuildScope};
use embergrid_definitions::{expr::StepBudget, rolling::WindowState};
use embergrid_types::{Key, Result};

use super::check_unexpired;
use crate::{
    job::{
        pace::TimeSlice,
        pass::Target,
        replay::{
            events::{StreamEvent, event_time, rolling_arrival},
            streams::Streams,
        },
    },
    partition::{BarrierPosition, created, entity_of},
    store::Record,
};

/// Adds the events of the rows that were created before the journal was `opened` to `streams`, which has a
/// list of events for each window state. Returns the counts of those rows.
pub(super) async fn collect(
    target: &Target<'_>,
    opened: BarrierPosition,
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
    // For the column of each feature, the number of rows on which its `where` has failed.
    let mut failures = BTreeMap::new();
    let mut add_event = |streams: &mut Streams, record: &Record, steps: &StepBudget| -> Result<()> {
        let key = Key::from_packed(record.key())?;
        let row = RowRef::trusted(&plan.schema, record.value())?;
        let entity = entity_of(&key)?;
        if !scope.contains(map, entity.packed()) {
            return Ok(());
        }

        let time = event_time(plan, row, now)?;
        let is_outlier = outliers.get(entity.packed()).is_some_and(|since| *since <= time.0);
        let failed = &mut |column: usize| *failures.entry(column).or_insert(0) += 1;
        let packed = target.map.event_of(record, steps, time, is_outlier, failed)?;
        let arrival = rolling_arrival(plan, record)?;
        streams.keep_event(&StreamEvent::of_rolling(map, key, arrival, packed)?);
        Ok(())
    };

    let mut slice = TimeSlice::default();
    for row in &rows {
        let steps = StepBudget::for_row();
        part.count(row.key(), add_event(streams, row, &steps));
        slice.spend(steps.spent()).await;
        streams.make_room().await?;
    }

    for (column, count) in failures {
        let feature = &plan.schema.columns()[column].name;
        if pass.job.added_columns().contains(feature) {
            pass.host.count_window_errors(feature, count);
        }
    }
    Ok(part)
}

/// Returns the time from which an entity's events are outliers, by the packed key of each entity that has
/// any.
///
/// An *outlier* is an event whose time is far ahead of the entity's others, and not yet confirmed by a later
/// event. It may come from a wrong clock, so the window state keeps a fallback without it. The rows do not
/// show which events are outliers: only the live window state knows (protocol rule 31).
fn outliers_since(target: &Target<'_>) -> Result<HashMap<Vec<u8>, i64>> {
    let mut outliers = HashMap::new();
    for state in target.records(target.map.map.id.window_states())? {
        if let Some(since) = WindowState(state.value()).outliers_since() {
            outliers.insert(state.key().to_vec(), since);
        }
    }
    Ok(outliers)
}
