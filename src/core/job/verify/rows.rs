//! The first stage of a verification: checks that the features stored in rows are those that a backfill would
//! compute for them.
//!
//! A *rolling feature* is an aggregate over the earlier events of a row's entity, such as a card. The stage
//! replays the events of a sample of the entities, in the order in which they became known. The events of one
//! entity and the reads of its rows form a *stream*. For each read, the recomputed features are compared with
//! those in the row. Nothing is written: the differences go into the job's report.
//!
//! If the map has an archive, the rows that have left memory are compared too.

use embergrid_base::row::{CORRECTED, RowRef, Scalar};
use embergrid_catalog::JobPart;
use embergrid_types::{PartitionId, Result};

use super::{
    comparison::{EventTimes, FeatureColumn, Outcomes, Pair, Place, feature_columns, looked_up_columns},
    report, sampled_hashes,
};
use crate::{
    job::{
        Pass,
        pace::TimeSlice,
        replay::{
            lookups::lookups_reading,
            read_partitions,
            streams::{Order, Stream, StreamId, Streams},
            windows::{Read, ReplayedRow, Step, WindowReplay},
        },
    },
    partition::{Barrier, MapView, ReplayMode},
};

/// Verifies as many of the `open` partitions, those that have not finished this stage, as fit the memory
/// budget, and reports them. A later pass takes the others.
pub(in crate::job) async fn verify(pass: &Pass, open: &[PartitionId]) -> Result<()> {
    let view = pass.map()?;
    let mut replay = WindowReplay::new(view.clone(), ReplayMode::Recompute)?;
    if view.map.archive.is_some() {
        replay = replay.with_archived_reads();
    }
    let (targets, others) = read_partitions(pass, open, &mut replay).await?;

    // All windows are computed, as in a recompute, but in the order in which the grid came to know the
    // events.
    let streams = Streams::new(pass.host.scratch(), pass.budget, Order::Knowledge);
    let mut streams =
        replay.collect(&pass.sources(), &others, streams.of_sample(sampled_hashes(pass)?)).await?;

    let mut features = feature_columns(view);
    features.extend(looked_up_columns(&pass.view, view));
    let mut check = RowCheck { view, outcomes: Outcomes::new(view), slice: TimeSlice::default() };
    while let Some((id, stream)) = streams.next().await? {
        let Some(features) = features.get(&id.0) else { continue };
        // The precision of looked-up windows depends on the settings of the map that keeps them.
        let Some(keeper) = pass.view.maps.get(&id.0.owner()) else { continue };
        let times = EventTimes::new(keeper, replay.has_horizon(id.0));
        check.compare_stream(&mut replay, &id, stream, features, times).await?;
    }

    // Count the rows of each partition for its report, and note how many of them a user has corrected since
    // their first write.
    let RowCheck { outcomes, mut slice, .. } = check;
    let mut findings = outcomes.into_findings();
    let schema = replay.schema().clone();
    let corrected = schema.require(CORRECTED)?;
    let mut archived = replay.archived_readers.take().unwrap_or_default();
    findings.corrected_rows += archived.corrected;
    let mut parts = Vec::new();
    for (target, rows) in targets.iter().zip(replay.into_partitions()) {
        // The results are void if the map has changed meanwhile, or an erasure has removed rows that they
        // quote. This barrier then fails, and the pass starts over.
        target.barrier(Barrier::Definition).await?;

        let mut part =
            archived.parts.remove(&target.partition).unwrap_or_else(|| JobPart::new(target.partition));
        for ReplayedRow { record, values } in rows {
            let row = RowRef::trusted(&schema, record.value())?;
            if !row.is_null(corrected) {
                findings.corrected_rows += 1;
            }
            part.count(record.key(), values.transpose().map_err(|error| *error));
            slice.spend(0).await;
        }
        parts.push(part);
    }

    report(pass, parts, findings);
    Ok(())
}

/// The state that the comparisons of all streams share.
struct RowCheck<'a> {
    view: &'a MapView,
    outcomes: Outcomes<'a>,
    slice: TimeSlice,
}

impl<'a> RowCheck<'a> {
    /// Folds a stream, and compares the stored and the recomputed features of every row that reads from it.
    async fn compare_stream(
        &mut self,
        replay: &mut WindowReplay,
        id: &StreamId,
        stream: Stream,
        features: &[FeatureColumn<'a>],
        mut times: EventTimes,
    ) -> Result<()> {
        let mut fold = replay.begin_fold(id.clone(), stream);
        while let Some(step) = replay.step(&mut fold).await? {
            self.slice.spend(0).await;

            // The times of the events before a read tell whether its values must be exact or may be
            // approximate.
            let Read { index, time, archived } = match step {
                Step::Read(read) => read,
                Step::Event(time) => {
                    times.add(time.0);
                    continue;
                }
            };

            let row = match &archived {
                Some(archived) => &archived.row,
                None => replay.row(index),
            };
            let Some(Ok(values)) = &row.values else { continue };
            let served = RowRef::trusted(replay.schema(), row.record.value())?;
            let recomputed = RowRef::trusted(replay.schema(), values)?;

            // Two lookups may name the same windows with different keys. Only the columns of those whose key
            // is this entity were read here.
            let is_looked_up = id.0.owner() != self.view.map.id;
            let lookups =
                if is_looked_up { lookups_reading(self.view, id, &row.record)? } else { Vec::new() };

            let place = Place { stream: id, row: Some(row.record.key()) };
            for feature in features {
                if is_looked_up && !lookups.iter().any(|lookup| lookup.has_copy_in(feature.column)) {
                    continue;
                }

                let pair = Pair {
                    served: known(served, feature.column),
                    recomputed: known(recomputed, feature.column),
                };
                let outcome = feature.compare(pair, &times, time);
                self.outcomes.count(place, *feature, pair, outcome);
            }
        }
        Ok(())
    }
}

/// Returns the value of a column, or `None` if it is missing: its read was missed or too late, it awaits a
/// backfill, or its window reaches back to rows that have expired.
fn known(row: RowRef<'_>, column: usize) -> Option<Scalar<'_>> {
    if row.lacks(column) { None } else { Some(row.value(column)) }
}
