//! The stage of a recall: the job that brings rows back from a map's archive, and applies the labels that are
//! queued for them (protocol rule 120).
//!
//! A lookup in the archive costs about the same for one key as for thousands. So a node collects the keys of
//! all its partitions, and asks for many at once. It then hands each primary its keys with what was found for
//! them. The primary stores the rows, and applies the labels.
//!
//! The job keeps no position. A label leaves its queue in the entry that applies it, so a pass that starts
//! over finds only the rest. Labels that are queued during a pass may be left to the next job.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use std::collections::BTreeMap;

use embergrid_base::row::{RowRef, with_scores};
use embergrid_catalog::{JobPart, JobTask};
use embergrid_definitions::enrich::Progress;
use embergrid_types::{Error, Key, PartitionId, Result, Timestamp};

use super::{
    Pass,
    pace::{TimeSlice, next_batch},
    pass::Target,
};
use crate::{
    archive::Selection,
    partition::{
        FoundEvent, JobWork, LabelFailure, MapView, RESTORED, RecalledKey, ReplayMode, StoredQueue,
        WorkReply, with_features,
    },
    store::{Lineage, Parts, Record},
};

/// The most keys of one lookup in the archive.
const LOOKUP_KEYS: usize = 16_384;
/// The most bytes of rows that one lookup keeps. Its other keys are looked up again.
const LOOKUP_BYTES: usize = 32 << 20;
/// The most batches that wait for their commits at the same time.
const BATCHES_IN_FLIGHT: usize = 16;
/// The primary applies the labels of a batch without a pause, so a key counts as this many rows.
const KEY_COST: usize = 2;

/// The keys of one lookup, each with the index of its partition among those of the pass, and with the place
/// of its event as far as it is known.
type Lookup = BTreeMap<Key, (usize, FoundEvent)>;

/// Settles all that waits in these partitions, and reports them.
pub(super) async fn recall(pass: &Pass, partitions: &[PartitionId]) -> Result<()> {
    // The catalog ends a recall when an erasure starts, but this pass may have begun in between.
    let map = pass.map()?;
    if pass.job.task != (JobTask::Recall { erasures: map.map.erasures }) {
        return Err(Error::conflict("an erasure has started since the recall"));
    }

    let targets: Vec<_> = partitions.iter().map(|at| pass.target(*at)).collect::<Result<_>>()?;
    let mut parts: Vec<_> = partitions.iter().map(|at| JobPart::new(*at)).collect();

    // Without an archive, the labels stay as they are. Users can still list and discard them.
    if map.map.archive.is_some() {
        let mut lookup = Lookup::new();
        let mut slice = TimeSlice::default();
        for (index, target) in targets.iter().enumerate() {
            for stored in StoredQueue::read_all(&target.reader, map.map.id, || target.now_us())? {
                slice.spend(0).await;
                if !stored.unpack()?.waits(stored.has_row) {
                    continue;
                }

                // An event counts as missing until the archive returns it.
                let found = if stored.has_row {
                    FoundEvent::InMemory
                } else {
                    FoundEvent::Failed(LabelFailure::Missing)
                };
                lookup.insert(stored.key()?, (index, found));
                if lookup.len() >= LOOKUP_KEYS {
                    lookup = settle(pass, &targets, lookup, &mut parts).await?;
                }
            }
        }
        while !lookup.is_empty() {
            lookup = settle(pass, &targets, lookup, &mut parts).await?;
        }
    }

    for part in parts {
        pass.host.report(part);
    }
    Ok(())
}

/// Looks keys up, has their primaries settle them, and adds the results to `parts`. Returns the keys whose
/// rows did not fit into memory.
async fn settle(
    pass: &Pass,
    targets: &[Target<'_>],
    lookup: Lookup,
    parts: &mut [JobPart],
) -> Result<Lookup> {
    let (found, postponed) = pass.retry(|| look_up(pass, lookup.clone())).await?;

    let map = pass.map()?;
    let now = pass.time().await?;
    let mut by_partition = vec![Vec::new(); targets.len()];
    for (key, (index, found)) in found {
        by_partition[index].push(RecalledKey { key, found });
    }

    let mut batches = Vec::new();
    for (index, keys) in by_partition.into_iter().enumerate() {
        let mut keys = keys.into_iter();
        let prepare = |mut recalled: RecalledKey, _: &_| {
            let FoundEvent::Archived(row) = &recalled.found else { return Ok(Some((0, recalled))) };
            let bytes = row.size();
            recalled.found = match row_to_store(map, row, now) {
                Ok(row) => FoundEvent::Archived(row),
                Err(error) => {
                    FoundEvent::Failed(LabelFailure::Rejected(JobPart::truncated(&error.to_string())))
                }
            };
            Ok(Some((bytes, recalled)))
        };
        while let Some(batch) = next_batch(&mut keys, pass.batch_rows() / KEY_COST, prepare).await? {
            batches.push((index, JobWork::Recall(batch.into())));
        }
    }

    // Most partitions have few keys, so their commits overlap. Work is sent before its future is polled.
    for group in batches.chunks(BATCHES_IN_FLIGHT) {
        let mut replies = Vec::new();
        for (index, work) in group {
            replies.push((*index, targets[*index].submit(work.clone())));
        }
        for (index, reply) in replies {
            let settled = match reply.await? {
                WorkReply::Settled(settled) => *settled,
                other => return Err(other.unexpected()),
            };
            let part = &mut parts[index];
            part.tally += settled.tally;
            part.rejection = part.rejection.take().or(settled.rejection);
        }
    }
    Ok(postponed)
}

/// Reads the archived rows of the keys that have none in memory. Returns the keys with their results, and
/// the keys that were left out to bound the memory.
async fn look_up(pass: &Pass, mut lookup: Lookup) -> Result<(Lookup, Lookup)> {
    let mut postponed = Lookup::new();
    let absent = lookup.iter().filter(|(_, (_, found))| !matches!(found, FoundEvent::InMemory));
    let keys: Vec<Key> = absent.map(|(key, _)| key.clone()).collect();
    if keys.is_empty() {
        return Ok((lookup, postponed));
    }

    let size = |found: &FoundEvent| if let FoundEvent::Archived(row) = found { row.size() } else { 0 };
    let mut reader = pass.host.read_archive(pass.map()?, Selection { since: None, keys: Some(keys) }).await?;
    let mut bytes = 0;
    while let Some(rows) = reader.next().await? {
        // The rows come by day. So if a key was used for several events, the latest replaces the others.
        for row in rows {
            if let Some((_, found)) = lookup.get_mut(&Key::from_packed(row.record.key())?) {
                bytes = bytes - size(found) + row.record.size();
                *found = FoundEvent::Archived(row.record);
            }
        }

        while bytes > LOOKUP_BYTES
            && let Some((key, (index, mut found))) = lookup.pop_last()
        {
            bytes -= size(&found);
            if matches!(found, FoundEvent::Archived(_)) {
                found = FoundEvent::Failed(LabelFailure::Missing);
            }
            postponed.insert(key, (index, found));
        }
    }
    Ok((lookup, postponed))
}

/// An archived row as it comes back into memory at the time `now`.
pub(crate) fn row_to_store(map: &MapView, archived: &Record, now: Timestamp) -> Result<Record> {
    // A backfill sends the events of archived rows without changing the archive. If the row still seemed to
    // owe them, another backfill would send them twice, and its labels would not reach the added windows.
    let mut marked = None;
    if let Some(enricher) = &map.enricher
        && let Some(context) = enricher.context
    {
        let row = RowRef::trusted(&enricher.schema, archived.value())?;
        let progress = Progress { sent: enricher.progress.sent, ..enricher.progress_of(row) };
        marked =
            Some(with_scores(&enricher.schema, archived.value(), &[(context.progress, progress.scalar())])?);
    }

    // The archive lacks the computed columns that were added since. This mode keeps all scores.
    let value = marked.as_deref().unwrap_or(archived.value());
    let computed = with_features(map, archived, value, ReplayMode::Recompute, &mut Vec::new())?;

    // By its version, the archiver knows that it has the row. Nothing is owed to it: an old event that was
    // never scored must not be scored by today's model.
    Ok(Record::new(&Parts {
        row_version: RESTORED,
        expires_at: Some(map.recalled_until(now)),
        unscored: false,
        lineage: computed.lineage().map(|entry| Lineage { owed_reasons: None, ..entry }).collect(),
        ..computed.parts()
    }))
}
