//! Compares the features that rows have stored with those of a replay.

use embergrid_base::row::{CORRECTED, RowRef, Scalar};
use embergrid_catalog::JobPart;
use embergrid_types::{PartitionId, Result};

use super::{
    comparison::{EventTimes, FeatureColumn, Outcomes, Pair, Place, feature_columns},
    report, sampled_hashes,
};
use crate::{
    job::{
        Pass,
        pace::TimeSlice,
        replay::{
            read_partitions,
            streams::{Role, Stream, StreamId},
            windows::{ReplayedRow, WindowReplay},
        },
    },
    partition::Barrier,
};

/// Compares as many of the open partitions as fit the memory budget.
pub(in crate::job) async fn verify(pass: &Pass, open: &[PartitionId]) -> Result<()> {
    let view = pass.map()?;
    let mut replay = WindowReplay::of_sample(view.clone(), sampled_hashes(pass)?, pass.budget)?;
    let (targets, others) = read_partitions(pass, open, &mut replay).await?;

    let features = feature_columns(view);
    let mut check = RowCheck { outcomes: Outcomes::new(view), slice: TimeSlice::default() };
    loop {
        for (id, stream) in replay.compute_range(pass, &others).await? {
            let Some(features) = features.get(&id.0) else { continue };
            let times = EventTimes::new(view, replay.has_horizon(id.0));
            check.compare_stream(&replay, &id, &stream, features, times).await?;
        }
        if !replay.begin_next_range() {
            break;
        }
    }

    let RowCheck { outcomes, mut slice } = check;
    let mut findings = outcomes.into_findings();
    let schema = replay.schema().clone();
    let corrected = schema.require(CORRECTED)?;
    let mut parts = Vec::new();
    for (target, rows) in targets.iter().zip(replay.into_partitions()) {
        // The results are void if the map has changed meanwhile, or an erasure has removed rows that they
        // quote.
        target.barrier(Barrier::Definition).await?;

        let mut part = JobPart::new(target.partition);
        for ReplayedRow { record, values } in rows {
            findings.corrected_rows +=
                u64::from(!RowRef::trusted(&schema, record.value())?.is_null(corrected));
            part.count(record.key(), values.transpose().map_err(|error| *error));
            slice.spend(0).await;
        }
        parts.push(part);
    }
    report(pass, parts, findings);
    Ok(())
}

struct RowCheck<'a> {
    outcomes: Outcomes<'a>,
    slice: TimeSlice,
}

impl<'a> RowCheck<'a> {
    /// Compares the values that rows have read from a stream, which the replay has folded.
    async fn compare_stream(
        &mut self,
        replay: &WindowReplay,
        id: &StreamId,
        stream: &Stream,
        features: &[FeatureColumn<'a>],
        mut times: EventTimes,
    ) -> Result<()> {
        for (role, at, key, _) in stream.items() {
            self.slice.spend(0).await;
            let Role::Read(index) = role else {
                times.add(at.0);
                continue;
            };

            let row = replay.row(index);
            let Some(Ok(values)) = &row.values else { continue };
            let served = RowRef::trusted(replay.schema(), row.record.value())?;
            let recomputed = RowRef::trusted(replay.schema(), values)?;

            let place = Place { stream: id, row: Some(key) };
            for feature in features {
                let pair = Pair {
                    served: known(served, feature.column),
                    recomputed: known(recomputed, feature.column),
                };
                self.outcomes.count(place, *feature, pair, feature.compare(pair, &times, at));
            }
        }
        Ok(())
    }
}

/// None if the value is missing: its read was missed or too late, it awaits a backfill, or its window reaches
/// back to the horizon.
fn known(row: RowRef<'_>, column: usize) -> Option<Scalar<'_>> {
    (!row.lacks(column)).then(|| row.value(column))
}
