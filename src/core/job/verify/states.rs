//! The second stage of a verification: compares live window states with rebuilt ones, while writes go on.
//!
//! A *window state* is the summary of an entity's events from which its features are served. This stage folds
//! a new one from the stored rows, as a rebuild does, and compares the features of both. Before it reads the
//! rows, the primary opens a *journal* of the events that arrive from then on. So every event of the entity
//! is known: each is in the rows that were read, or in the journal (protocol rule 91).
//!
//! But the live state is read at a moment of its own, and the job cannot tell how much of the journal it
//! includes. So the job reads the journal before and after it. The live state has all events of the first
//! reading, and a prefix of the second. It is right if it equals the rebuilt state after any such prefix.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use std::{collections::BTreeMap, ops::RangeInclusive, sync::Arc};

use embergrid_catalog::{JobPart, RebuildScope};
use embergrid_definitions::rolling::{Features, Horizons, Plan, WindowState};
use embergrid_types::{MapId, PartitionId, Result, Timestamp};

use super::{
    comparison::{EventTimes, FeatureColumn, Outcome, Outcomes, Pair, Place, feature_columns},
    report, sampled_hashes,
};
use crate::{
    job::{
        Pass,
        pace::{BATCH_BYTES, TimeSlice},
        pass::Target,
        rebuild::{
            Collected, Journalled, collect,
            swap::{fold, fold_stream, unseen},
        },
        replay::streams::{Order, SortedStreams, Stream, StreamId, Streams},
    },
    partition::{JobWork, JournalPosition, JournalReading, Rebuild, WorkReply},
    store::Record,
};

/// Compares the window states in all `open` partitions, those that have not finished this stage, and reports
/// those partitions.
pub(in crate::job) async fn verify(pass: &Pass, open: &[PartitionId]) -> Result<()> {
    let view = pass.map()?;
    let mut features = feature_columns(view);
    features.retain(|_, features| !features.is_empty());
    let sections: Vec<_> = features.keys().copied().filter(|id| *id != view.map.id).collect();
    let has_own_features = features.contains_key(&view.map.id);

    let mut check = StateCheck {
        pass,
        hashes: sampled_hashes(pass)?,
        features,
        outcomes: Outcomes::new(view),
        parts: open.iter().map(|partition| (*partition, JobPart::new(*partition))).collect(),
        slice: TimeSlice::default(),
    };

    // The events of a section, the windows of another entity, are in all partitions. Those of the map's own
    // entity are in the partition of its window state, so these are compared one partition at a time, unless
    // each would take a scan of the archive.
    if !sections.is_empty() {
        check.compare_partitions(open, sections).await?;
    }
    if has_own_features {
        let at_once = if view.map.archive.is_some() { open.len() } else { 1 };
        for partitions in open.chunks(at_once) {
            check.compare_partitions(partitions, vec![view.map.id]).await?;
        }
    }

    report(pass, check.parts.into_values().collect(), check.outcomes.into_findings());
    Ok(())
}

/// The state of this stage during one pass.
struct StateCheck<'a> {
    pass: &'a Pass,
    /// The sample: the hashes of the window states that are compared.
    hashes: RangeInclusive<u64>,
    /// The features to compare, by the id of their map or section.
    features: BTreeMap<MapId, Vec<FeatureColumn<'a>>>,
    outcomes: Outcomes<'a>,
    /// The counts of the rows in each open partition.
    parts: BTreeMap<PartitionId, JobPart>,
    slice: TimeSlice,
}

/// A rebuilt window state that awaits its comparison.
struct Rebuilt<'a> {
    id: StreamId,
    plan: &'a Plan,
    state: Record,
    /// The events that were read from the rows, and from which `state` was folded.
    pulled: Stream,
    /// The bytes of its journal that have been read.
    offset: usize,
    /// The latest event time among the expired rows, whose events `state` lacks.
    horizon: Option<Timestamp>,
}

impl<'a> StateCheck<'a> {
    /// Compares the window states in `partitions` that belong to `ids`, the map or its sections.
    async fn compare_partitions(&mut self, partitions: &[PartitionId], ids: Vec<MapId>) -> Result<()> {
        let pass = self.pass;
        let is_backfill = false;
        let rebuild = Rebuild::new(RebuildScope::new(ids, &[]), is_backfill, pass.budget);
        let streams = Streams::new(pass.host.scratch(), pass.budget, Order::EventTime);
        let collected = collect(pass, partitions, &rebuild, streams.of_sample(self.hashes.clone())).await?;
        let Some(Collected { journals, parts, horizons, mut streams }) = collected else { return Ok(()) };

        for Journalled { target, journal, .. } in journals {
            self.compare_streams(&target, &journal, &mut streams, &horizons).await?;
        }

        // The sections and the own entity have the same rows, so the later counts replace the earlier ones.
        // Only open partitions are reported.
        for part in parts {
            if let Some(counted) = self.parts.get_mut(&part.partition) {
                *counted = part;
            }
        }
        Ok(())
    }

    /// Rebuilds a window state from each *stream*, the events that were read for one entity, in one
    /// partition. It compares them in batches.
    async fn compare_streams(
        &mut self,
        target: &Target<'_>,
        journal: &Arc<Rebuild>,
        streams: &mut SortedStreams,
        horizons: &Horizons,
    ) -> Result<()> {
        let mut batch = Vec::new();
        let mut bytes = 0;
        let mut stream_bytes = 0;
        while let Some((id, mut pulled)) = streams.next_in(target.partition).await? {
            let StreamId(map, entity) = &id;
            let Some((_, plan)) = target.map.plans().find(|(plan_id, _)| plan_id == map) else { continue };
            let horizon = horizons.get(*map);
            let state = fold_stream(&plan.layout, entity, &mut pulled, &mut self.slice).await;
            bytes += state.size();
            stream_bytes += pulled.size();
            batch.push(Rebuilt { id, plan, state, pulled, offset: 0, horizon });

            if batch.len() >= self.pass.batch_rows()
                || bytes >= BATCH_BYTES
                || stream_bytes >= self.pass.budget
            {
                self.compare_batch(target, journal, std::mem::take(&mut batch)).await?;
                bytes = 0;
                stream_bytes = 0;
            }
        }

        if !batch.is_empty() {
            self.compare_batch(target, journal, batch).await?;
        }
        Ok(())
    }

    /// Reads the live window states of a batch between two readings of the journal, and compares each.
    async fn compare_batch(
        &mut self,
        target: &Target<'_>,
        journal: &Arc<Rebuild>,
        mut batch: Vec<Rebuilt<'_>>,
    ) -> Result<()> {
        // The reply waits until the journalled events are committed, so the live states have them. Nothing
        // slow happens before the second reading, because each event that arrives in between adds a prefix
        // that a wrong live state could match by chance.
        let before = read_journal(target, journal, &batch).await?;
        let mut live_states = Vec::new();
        for (rebuilt, reading) in batch.iter_mut().zip(&before) {
            let StreamId(id, entity) = &rebuilt.id;
            live_states.push(target.reader.read(id.window_states(), entity.packed(), || target.now_us())?);
            rebuilt.offset = reading.as_ref().map_or(0, |reading| reading.events.len());
        }
        let after = read_journal(target, journal, &batch).await?;

        let now = self.pass.time().await?;
        for (((rebuilt, live), before), after) in batch.into_iter().zip(live_states).zip(before).zip(after) {
            // An entity that was forgotten during the job has nothing to compare.
            let (Some(before), Some(after)) = (before, after) else { continue };
            let live = WindowState(live.as_ref().map_or(&[], Record::value));
            if !is_forgotten_as_idle(&rebuilt, live, now) {
                self.compare_state(target, rebuilt, live, &before, &after).await;
            }
        }
        Ok(())
    }

    /// Compares the features of one live window state with those of its rebuilt one. `before` and `after` are
    /// the readings of the journal around the read of `live`.
    async fn compare_state(
        &mut self,
        target: &Target<'_>,
        rebuilt: Rebuilt<'_>,
        live: WindowState<'_>,
        before: &JournalReading,
        after: &JournalReading,
    ) {
        let Rebuilt { id, plan, state, pulled, horizon, .. } = rebuilt;
        let Some(features) = self.features.get(&id.0) else { return };
        let layout = &*plan.layout;

        // The live state has all `earlier` events. It may have any prefix of the `later` ones.
        let earlier = unseen(&before.events, Some(&pulled), layout, target.map);
        let later = unseen(&after.events, None, layout, target.map);

        // Both states are read at the time of the entity's last event, when its windows hold the most. That
        // event may be a reversal, which takes a label back.
        let mut times = EventTimes::new(target.map, horizon.is_some());
        let mut last_time = live.newest();
        for event in pulled.items().map(|(.., event)| event).chain(earlier.iter().chain(&later).copied()) {
            times.add(event.time());
            last_time = last_time.max(Some(event.time()));
        }
        let Some(read_at) = last_time.map(Timestamp) else { return };

        // Two kinds of features are left out: those that await their backfill and are not served yet, and
        // those whose windows reach back to expired rows.
        let ready_series = if id.0 == target.map.map.id {
            before.ready_series
        } else {
            plan.series_upto(target.map.map.enrichment.ready)
        };
        let mut served = plan.features(live, ready_series, read_at, None);
        if let Some(horizon) = horizon {
            served.remove(plan.incomplete_columns(0..ready_series, read_at, horizon));
        }

        let count_unequal = |state: &Record| {
            let recomputed = plan.features(WindowState(state.value()), ready_series, read_at, None);
            features
                .iter()
                .map(|feature| feature.compare(pair(&served, &recomputed, feature.column), &times, read_at))
                .filter(|outcome| matches!(outcome, Outcome::Approximate | Outcome::Differing))
                .count()
        };

        // Find the prefix of the later events after which the rebuilt state is nearest to the live one.
        let mut state = fold(layout, &state, earlier, &mut self.slice).await;
        let mut fewest_unequal = count_unequal(&state);
        let mut nearest = state.clone();
        for event in later {
            state = fold(layout, &state, vec![event], &mut self.slice).await;
            let unequal = count_unequal(&state);
            if unequal < fewest_unequal {
                fewest_unequal = unequal;
                nearest = state.clone();
            }
        }

        // Only the comparison with that state counts.
        let recomputed = plan.features(WindowState(nearest.value()), ready_series, read_at, None);
        let place = Place { stream: &id, row: None };
        for feature in features {
            let pair = pair(&served, &recomputed, feature.column);
            let outcome = feature.compare(pair, &times, read_at);
            self.outcomes.count(place, *feature, pair, outcome);
        }
    }
}

fn pair<'a>(served: &'a Features<'_>, recomputed: &'a Features<'_>, column: usize) -> Pair<'a> {
    Pair { served: served.get(column), recomputed: recomputed.get(column) }
}

/// Whether an entity rightly has no live window state. The primary drops the state of an idle entity, once
/// its newest event is so old that no timely event can count it.
fn is_forgotten_as_idle(rebuilt: &Rebuilt<'_>, live: WindowState<'_>, now: Timestamp) -> bool {
    let newest = WindowState(rebuilt.state.value()).newest().unwrap_or(i64::MIN);
    live.newest().is_none() && newest.saturating_add(rebuilt.plan.layout.reach_ms()) <= now.0
}

/// Reads the journalled events of each window state in a batch, from its offset on. A reading is `None` if a
/// user has had the entity forgotten.
async fn read_journal(
    target: &Target<'_>,
    journal: &Arc<Rebuild>,
    batch: &[Rebuilt<'_>],
) -> Result<Vec<Option<JournalReading>>> {
    let mut positions = Vec::with_capacity(batch.len());
    for rebuilt in batch {
        let StreamId(id, entity) = &rebuilt.id;
        positions.push(JournalPosition { id: *id, entity: entity.clone(), offset: rebuilt.offset });
    }

    match target.submit(JobWork::ReadJournal(journal.clone(), positions)).await? {
        WorkReply::Journal(readings) => Ok(readings),
        reply => Err(reply.unexpected()),
    }
}
