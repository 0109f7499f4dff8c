//! Collects the events for a rebuild, which computes *window states*, the summaries of an entity's events,
//! again from the stored rows. This module handles those of a map's own entity, such as the card of a
//! payment.
//!
//! The caller has already opened a *journal*, in which the primary records the events that it appends from
//! then on. The entity's rows and its window state are in the same partition, and so share one log. The
//! position at which the journal was opened therefore divides the events exactly: those of the rows that were
//! created up to there are collected here, and all later ones are in the journal (protocol rule 36). That
//! also holds for the rows in an archive, which is read once for all partitions.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use std::collections::{BTreeMap, HashMap};

use embergrid_base::{row::RowRef, topology::partition_of_packed};
use embergrid_catalog::{JobPart, RebuildScope};
use embergrid_definitions::{
    expr::StepBudget,
    rolling::{Plan, WindowState},
};
use embergrid_types::{Key, Result, Timestamp};

use super::Journalled;
use crate::{
    archive::ArchivedRow,
    job::{
        Pass,
        pace::{TimeSlice, yield_now},
        pass::Target,
        replay::{
            events::{Pulled, StreamEvent, event_time, rolling_arrival},
            streams::Streams,
        },
    },
    partition::{MapView, created, entity_of},
    store::Record,
};

/// Adds the events of the rows that were created before the journals were opened to `streams`, which has a
/// list of events for each window state.
pub(super) async fn collect(
    pass: &Pass,
    targets: &[Journalled<'_>],
    scope: &RebuildScope,
    streams: &mut Streams,
) -> Result<Pulled> {
    let mut pulled = Pulled::default();
    let Some(mut collector) = Collector::new(pass.map()?, scope, streams) else { return Ok(pulled) };

    for Journalled { target, opened, .. } in targets {
        let mut rows = target.rows()?;
        collector.outliers = outliers_since(target)?;
        rows.retain(|row| created(collector.plan, row) <= opened.version.0 as i64);

        let now = pass.time().await?;
        let mut part = JobPart::new(target.partition);
        for row in &rows {
            collector.add(row, now, &mut part).await?;
        }

        pulled.parts.push(part);
        pulled.horizons.merge(&pass.horizons(target.partition).await?);
    }

    collector.report_failures(pass);
    Ok(pulled)
}

/// Like [`collect`], for a map with an archive, of which it needs only the events from `since` on.
/// `earlier_commit` is the number of a commit of the archive from before the journals were opened.
pub(super) async fn collect_archived(
    pass: &Pass,
    targets: &[Journalled<'_>],
    scope: &RebuildScope,
    since: Option<Timestamp>,
    earlier_commit: u64,
    streams: &mut Streams,
) -> Result<Pulled> {
    let mut pulled = Pulled::default();
    let Some(mut collector) = Collector::new(pass.map()?, scope, streams) else { return Ok(pulled) };

    let mut partitions = HashMap::new();
    for (index, Journalled { target, opened, .. }) in targets.iter().enumerate() {
        yield_now().await;
        collector.outliers.extend(outliers_since(target)?);
        partitions.insert(target.partition, (index, opened.version));
        pulled.parts.push(JobPart::new(target.partition));
    }

    let sources = pass.sources();
    let mut scan = sources.scan_archive_for_job(pass.job.map, since).await?;
    while let Some(rows) = scan.next().await? {
        yield_now().await;
        let now = pass.time().await?;
        for ArchivedRow { record, commit } in rows {
            let partition = partition_of_packed(record.key(), pass.partition_count);
            let Some(&(index, opened)) = partitions.get(&partition) else { continue };

            // After a restore, the older rows have their versions from another log, so those may be higher
            // than any in this one.
            if commit <= earlier_commit || created(collector.plan, &record) <= opened.0 as i64 {
                collector.add(&record, now, &mut pulled.parts[index]).await?;
            }
        }
    }

    pulled.horizons = scan.horizons();
    collector.report_failures(pass);
    Ok(pulled)
}

/// Turns rows into the events of a rebuild.
struct Collector<'a> {
    view: &'a MapView,
    plan: &'a Plan,
    scope: &'a RebuildScope,
    streams: &'a mut Streams,
    /// The result of [`outliers_since`] for the entities of the rows.
    outliers: HashMap<Vec<u8>, i64>,
    /// For the column of each feature, the number of rows on which its `where` has failed.
    failures: BTreeMap<usize, u64>,
    slice: TimeSlice,
}

impl<'a> Collector<'a> {
    /// Returns `None` for a map without rolling features.
    fn new(view: &'a MapView, scope: &'a RebuildScope, streams: &'a mut Streams) -> Option<Self> {
        Some(Collector {
            view,
            plan: view.rolling.as_ref()?,
            scope,
            streams,
            outliers: HashMap::new(),
            failures: BTreeMap::new(),
            slice: TimeSlice::default(),
        })
    }

    /// Adds the event of a row, and counts the row in the report of its partition.
    async fn add(&mut self, record: &Record, now: Timestamp, part: &mut JobPart) -> Result<()> {
        let steps = StepBudget::for_row();
        part.count(record.key(), self.add_event(record, now, &steps));
        self.slice.spend(steps.spent()).await;
        self.streams.make_room().await
    }

    fn add_event(&mut self, record: &Record, now: Timestamp, steps: &StepBudget) -> Result<()> {
        let map = self.view.map.id;
        let key = Key::from_packed(record.key())?;
        let row = RowRef::trusted(&self.plan.schema, record.value())?;
        let entity = entity_of(&key)?;
        if !self.scope.contains(map, entity.packed()) {
            return Ok(());
        }

        let time = event_time(self.plan, row, now)?;
        let is_outlier = self.outliers.get(entity.packed()).is_some_and(|since| *since <= time.0);
        let failed = &mut |column: usize| *self.failures.entry(column).or_insert(0) += 1;
        let packed = self.view.event_of(record, steps, time, is_outlier, failed)?;
        let arrival = rolling_arrival(self.plan, record)?;
        self.streams.keep_event(&StreamEvent::of_rolling(map, key, arrival, packed)?);
        Ok(())
    }

    /// Counts the failures of the features that the job adds. Those of the others were counted before.
    fn report_failures(self, pass: &Pass) {
        for (column, count) in self.failures {
            let feature = &self.plan.schema.columns()[column].name;
            if pass.job.added_columns().contains(feature) {
                pass.host.count_window_errors(feature, count);
            }
        }
    }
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
