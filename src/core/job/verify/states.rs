//! Compares live window states with rebuilt ones, while writes go on.
//!
//! A rebuild knows every event of an entity: each is in the rows that it has read, or in its journal
//! (protocol rule 91). But a live window state is read at a moment of its own. So the job reads the journal
//! before and after it. The live state has all events of the first reading and some of the second, in their
//! order; it is right if it equals the rebuilt state at any of those points.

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
            collect_range,
            swap::{fold, fold_stream, unseen},
        },
        replay::streams::{Order, Stream, StreamId, Streams},
    },
    partition::{JobWork, JournalPosition, JournalReading, Rebuild, WorkReply},
    store::Record,
};

/// Compares the window states in all open partitions.
pub(in crate::job) async fn verify(pass: &Pass, open: &[PartitionId]) -> Result<()> {
    let view = pass.map()?;
    let mut features = feature_columns(view);
    features.retain(|_, features| !features.is_empty());
    let sections = Vec::from_iter(features.keys().copied().filter(|id| *id != view.map.id));
    let has_own_features = features.contains_key(&view.map.id);

    let mut check = StateCheck {
        pass,
        hashes: sampled_hashes(pass)?,
        features,
        outcomes: Outcomes::new(view),
        parts: open.iter().map(|partition| (*partition, JobPart::new(*partition))).collect(),
        slice: TimeSlice::default(),
    };

    // The events of a section are in all partitions, and those of the map's own entity in the partition of
    // its window state.
    if !sections.is_empty() {
        let all = Vec::from_iter((0..pass.partition_count).map(PartitionId));
        check.compare_partitions(open, sections, &all).await?;
    }
    if has_own_features {
        for partition in open.chunks(1) {
            check.compare_partitions(partition, vec![view.map.id], partition).await?;
        }
    }

    report(pass, check.parts.into_values().collect(), check.outcomes.into_findings());
    Ok(())
}

struct StateCheck<'a> {
    pass: &'a Pass,
    hashes: RangeInclusive<u64>,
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
    /// The events of the rows.
    pulled: Stream,
    /// The bytes of its journal that `state` has taken into account.
    offset: usize,
    horizon: Option<Timestamp>,
}

impl<'a> StateCheck<'a> {
    /// Compares the window states of a map or of its sections in `partitions`, whose events come from the
    /// rows in `sources`.
    async fn compare_partitions(
        &mut self,
        partitions: &[PartitionId],
        ids: Vec<MapId>,
        sources: &[PartitionId],
    ) -> Result<()> {
        let pass = self.pass;
        let targets =
            Vec::from_iter(pass.await_writes(partitions).await?.into_iter().map(|(target, _)| target));
        let rebuild = Rebuild::new(RebuildScope::new(ids, &[]), false, pass.budget);
        let mut streams = Streams::new(self.hashes.clone(), pass.budget, Order::EventTime);

        while let Some(mut range) = collect_range(pass, &targets, &rebuild, &mut streams).await? {
            // After the rows were read, so that it covers those that have expired meanwhile.
            let mut horizons = Horizons::default();
            for source in sources {
                horizons.merge(&pass.horizons(*source).await?);
            }

            for (target, journal) in targets.iter().zip(&range.journals) {
                let streams = range.streams.remove(&target.partition).unwrap_or_default();
                self.compare_streams(target, journal, streams, &horizons).await?;
            }
            for part in range.parts {
                self.parts.entry(part.partition).and_modify(|counted| *counted = part);
            }
            if !streams.begin_next_pass() {
                break;
            }
        }
        Ok(())
    }

    async fn compare_streams(
        &mut self,
        target: &Target<'_>,
        journal: &Arc<Rebuild>,
        streams: BTreeMap<StreamId, Stream>,
        horizons: &Horizons,
    ) -> Result<()> {
        let mut batch = Vec::new();
        let mut bytes = 0;
        for (id, mut pulled) in streams {
            let Some((_, plan)) = target.map.plans().find(|(of, _)| *of == id.0) else { continue };
            let state = fold_stream(&plan.layout, &id.1, &mut pulled, &mut self.slice).await;
            bytes += state.size();
            batch.push(Rebuilt { horizon: horizons.get(id.0), id, plan, state, pulled, offset: 0 });

            if batch.len() >= self.pass.batch_rows || bytes >= BATCH_BYTES {
                self.compare_batch(target, journal, std::mem::take(&mut batch)).await?;
                bytes = 0;
            }
        }
        if batch.is_empty() { Ok(()) } else { self.compare_batch(target, journal, batch).await }
    }

    async fn compare_batch(
        &mut self,
        target: &Target<'_>,
        journal: &Arc<Rebuild>,
        mut batch: Vec<Rebuilt<'_>>,
    ) -> Result<()> {
        // The reply waits until these events are committed, so the live states have them. Nothing slow
        // happens until the second reading: the fewer events it has, the fewer ways there are to be right.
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
        let earlier = unseen(&before.events, Some(&pulled), layout);
        let later = unseen(&after.events, None, layout);

        // Both states are read at the time of the entity's last event, when its windows hold the most. That
        // may be a reversal.
        let mut times = EventTimes::new(target.map, horizon.is_some());
        let mut last_time = live.newest();
        for event in pulled.items().map(|(.., event)| event).chain(earlier.iter().chain(&later).copied()) {
            times.add(event.time());
            last_time = last_time.max(Some(event.time()));
        }
        let Some(at) = last_time.map(Timestamp) else { return };

        // A series that awaits its backfill is not served yet.
        let ready = if id.0 == target.map.map.id {
            before.ready_series
        } else {
            plan.series_upto(target.map.map.enrichment.ready)
        };
        let mut served = plan.features(live, ready, at, None);
        if let Some(horizon) = horizon {
            served.remove(plan.incomplete_columns(0..ready, at, horizon));
        }
        let count_unequal = |state: &Record| {
            let recomputed = plan.features(WindowState(state.value()), ready, at, None);
            let outcomes = features
                .iter()
                .map(|feature| feature.compare(pair(&served, &recomputed, feature.column), &times, at));
            outcomes.filter(|outcome| matches!(outcome, Outcome::Approximate | Outcome::Differing)).count()
        };

        let mut state = fold(layout, &state, earlier, &mut self.slice).await;
        let mut nearest = (count_unequal(&state), state.clone());
        for event in later {
            state = fold(layout, &state, vec![event], &mut self.slice).await;
            let unequal = count_unequal(&state);
            if unequal < nearest.0 {
                nearest = (unequal, state.clone());
            }
        }

        let recomputed = plan.features(WindowState(nearest.1.value()), ready, at, None);
        for feature in features {
            let pair = pair(&served, &recomputed, feature.column);
            self.outcomes.count(
                Place { stream: &id, row: None },
                *feature,
                pair,
                feature.compare(pair, &times, at),
            );
        }
    }
}

fn pair<'a>(served: &'a Features<'_>, recomputed: &'a Features<'_>, column: usize) -> Pair<'a> {
    Pair { served: served.get(column), recomputed: recomputed.get(column) }
}

/// Whether an entity rightly has no live window state, because no timely event can count any of its events.
fn is_forgotten_as_idle(rebuilt: &Rebuilt<'_>, live: WindowState<'_>, now: Timestamp) -> bool {
    let newest = WindowState(rebuilt.state.value()).newest().unwrap_or(i64::MIN);
    live.newest().is_none() && newest.saturating_add(rebuilt.plan.layout.reach_ms()) <= now.0
}

/// The journalled events of each window state after its offset; none for one that was forgotten on request.
async fn read_journal(
    target: &Target<'_>,
    journal: &Arc<Rebuild>,
    batch: &[Rebuilt<'_>],
) -> Result<Vec<Option<JournalReading>>> {
    let position = |Rebuilt { id: StreamId(id, entity), offset, .. }: &Rebuilt<'_>| JournalPosition {
        id: *id,
        entity: entity.clone(),
        offset: *offset,
    };
    let positions = batch.iter().map(position).collect();
    match target.submit(JobWork::ReadJournal(journal.clone(), positions)).await? {
        WorkReply::Journal(readings) => Ok(readings),
        reply => Err(reply.unexpected()),
    }
}
