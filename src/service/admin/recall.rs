//! The calls that bring rows back from a map's archive, and that list, retry and discard its queued labels
//! (protocol rule 120).
//!
//! A label is *queued* in its partition if its event has left memory, and a job applies it later. The
//! handlers here change those queues, start that job without waiting for the archiver to do so, and watch the
//! queues until the job has settled them. A request for a row is queued like a label, so the same job serves
//! it.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use embergrid_api::{
    admin::{
        DiscardFailedLabels, Discarded, FailedLabel, FailedLabels, ListFailedLabels, Recall, Recalled, RowKey,
    },
    report::job::JobState,
    resource::{Applied, Spec, map::MapSpec},
};
use embergrid_base::row::{Found, KeySearch, RowRef};
use embergrid_catalog::{Action, Catalog, Command, Need};
use embergrid_core::partition::{Barrier, JobWork, MapView, QueueCounts, QueueEdit, QueuedLabel, WorkReply};
use embergrid_net::{Lane, Net};
use embergrid_node::runtime::Grid;
use embergrid_types::{Backoff, Class, Error, Key, MapId, PartitionId, Result, Timestamp, counted};
use futures_util::{FutureExt, StreamExt, stream};
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::time::sleep;

use crate::{
    access::{Caller, Context, Handle},
    flow_control::offload::always_offload,
    peers::gather::{self, PartitionRequest, Parts, gather},
    query::complete_key,
    service::Service,
};

/// The most keys of one call.
const MAX_KEYS: usize = 1_000;
/// The limits of a list of failed labels.
const MAX_LISTED: usize = 10_000;
const MAX_LISTED_BYTES: usize = 2 << 20;
/// The most queues that one log entry changes.
const BATCH: usize = 256;
/// The partitions of a node that wait for such an entry at the same time.
const PARALLEL: usize = 16;
/// The longest wait of one attempt for the delivery of events, in microseconds.
const DELIVERY_WAIT_US: u64 = 1_000_000;
/// The delays between two looks at the queues.
const POLL: Backoff = Backoff::new(Duration::from_millis(10), Duration::from_millis(250));

impl Handle<Recall> for Service {
    async fn handle(&self, cx: &mut Context, Recall { map, keys, retry }: Recall) -> Result<Recalled> {
        if retry {
            cx.check(Need::Direct(Action::Update(&map)))?;
        }
        let map = self.map(&map)?;
        let id = map.map.id;
        let keys = parse_keys(&map, &keys)?;
        cx.catalog.check_recall(&map.map)?;
        // The audit log must not contain keys.
        cx.act.add_details([counted(keys.len() as u64, "key")]);
        cx.act.add_details(retry.then(|| "retries failed labels".to_owned()));

        let complete = self.complete_keys(&cx.caller, &map, &keys).boxed().await?;
        if retry {
            edit(&self.grid, Edit { map: id, edit: QueueEdit::Retry, keys: keys.clone() }).await?;
        }
        if !keys.is_empty() {
            let keys = complete.iter().flatten().cloned().collect();
            edit(&self.grid, Edit { map: id, edit: QueueEdit::RequestRow, keys }).await?;
        }

        let mut recalled = self.settle(id).boxed().await?;
        for (key, complete) in keys.iter().zip(complete) {
            match complete {
                Some(key) if self.has_row(&cx.caller, &map, &key).await? => {
                    recalled.found.push(row_key(&key))
                }
                _ => recalled.not_found.push(row_key(key)),
            }
        }
        Ok(recalled)
    }
}

impl Handle<ListFailedLabels> for Service {
    async fn handle(
        &self,
        _: &mut Context,
        ListFailedLabels { map }: ListFailedLabels,
    ) -> Result<FailedLabels> {
        let map = self.map(&map)?;
        let has_archive = map.map.archive.is_some();
        let counts = count(&self.grid, map.map.id, None).await?;

        let mut listed = Listed::default();
        let take = |_, labels: Vec<(Key, QueuedLabel)>| {
            for (key, label) in labels {
                listed.push(key, label);
            }
        };
        gather(&self.grid, &List { map: map.map.id, has_archive }, self.grid.partitions(), take).await?;
        listed.labels.sort_by(|(key, label), (other_key, other)| {
            (label.queued_at, key).cmp(&(other.queued_at, other_key))
        });

        let map = self.latest(&map);
        let labels =
            listed.labels.iter().map(|(key, label)| describe(&map, key, label)).collect::<Result<_>>()?;
        if has_archive {
            Ok(FailedLabels { waiting: counts.waiting, failed: counts.failed, labels })
        } else {
            Ok(FailedLabels { waiting: 0, failed: counts.waiting + counts.failed, labels })
        }
    }
}

impl Handle<DiscardFailedLabels> for Service {
    async fn handle(&self, cx: &mut Context, request: DiscardFailedLabels) -> Result<Discarded> {
        let map = self.map(&request.map)?;
        let keys = parse_keys(&map, &request.keys)?;
        let discarded = edit(&self.grid, Edit { map: map.map.id, edit: QueueEdit::Discard, keys }).await?;
        cx.act.add_details([counted(discarded, "label")]);
        Ok(Discarded { discarded })
    }
}

impl Service {
    /// Waits until all that is queued in a map now is applied or has failed, and starts recalls for that.
    async fn settle(&self, map: MapId) -> Result<Recalled> {
        let first = count(&self.grid, map, None).await?;

        // Later labels are not waited for, or a source could keep this call from ever ending.
        let mut left = first;
        let mut backoff = POLL;
        while left.needs_recall() {
            self.keep_recalling(map, left.waiting).await?;
            sleep(backoff.next_delay(fastrand::u64(..))).await;
            left = count(&self.grid, map, first.last_queued_at).await?;
        }

        // A label has left its queue before it has reached the windows of other entities, and the caller's
        // next write is to count it.
        gather(&self.grid, &AwaitDelivery(map), self.grid.partitions(), |_, ()| ()).await?;

        let applied = (first.waiting + first.failed).saturating_sub(left.failed);
        Ok(Recalled { applied, failed: left.failed, ..Recalled::default() })
    }

    /// Starts a recall unless the map has one. Fails if that one makes no progress.
    async fn keep_recalling(&self, map: MapId, waiting: u64) -> Result<()> {
        let catalog = self.grid.catalog();
        let Some(job) = catalog.unfinished_recall(map) else {
            let map = catalog.map_by_id(map).ok_or_else(|| Error::not_found("the map was dropped"))?;
            let new = catalog.new_recall(map, waiting, self.grid.time_of_day())?;
            return self.grid.propose(Command::StartJob(new)).await.map(drop);
        };

        let id = job.id;
        match (job.state, job.pause_reason.as_deref()) {
            (JobState::Paused, reason) => {
                let reason = reason.unwrap_or("a user has asked for that");
                Err(Error::conflict(format!("job {id}, which recalls the rows, is paused: {reason}"))
                    .hint(format!("the labels stay queued until `embergrid job resume {id}`")))
            }
            (_, Some(reason)) => {
                Err(Error::unavailable(format!("job {id}, which recalls the rows, is stalled: {reason}"))
                    .hint("the labels stay queued, and the job goes on by itself"))
            }
            (_, None) => Ok(()),
        }
    }

    /// Gives each key its affinity, from memory or from the archive. `None` stands for an id that neither
    /// has.
    async fn complete_keys(
        &self,
        caller: &Caller,
        map: &Arc<MapView>,
        keys: &[Key],
    ) -> Result<Vec<Option<Key>>> {
        let Some(mut search) = KeySearch::new(keys.iter()) else {
            return Ok(keys.iter().cloned().map(Some).collect());
        };

        self.find_keys(caller, map, &mut search).await?;
        let complete = |key| match search.find(key) {
            Found::Absent => Ok(None),
            Found::One(_) | Found::Ambiguous => complete_key(&search, map, key).map(Some),
        };
        keys.iter().map(complete).collect()
    }

    async fn has_row(&self, caller: &Caller, map: &MapView, key: &Key) -> Result<bool> {
        match self.get(caller, map, key).boxed().await {
            Ok(_) => Ok(true),
            Err(error) if error.class == Class::NotFound => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Adds a warning to each applied map that loses its archive while labels wait for it.
    pub(crate) async fn warn_of_waiting_labels(
        &self,
        before: &Catalog,
        after: &Catalog,
        report: &mut [Applied],
    ) -> Result<()> {
        for applied in report.iter_mut().filter(|applied| applied.resource.kind == MapSpec::KIND) {
            let map = after.map(&applied.resource.name)?;
            let had_archive = before.map_by_id(map.id).is_some_and(|old| old.archive.is_some());
            if !had_archive || map.archive.is_some() {
                continue;
            }

            let waiting = count(&self.grid, map.id, None).await?.waiting;
            if waiting > 0 {
                applied.changes.push(format!(
                    "warning: without the archive, {} cannot be applied; see `embergrid map recall {} --list`",
                    counted(waiting, "queued label"),
                    map.name
                ));
            }
        }
        Ok(())
    }
}

fn parse_keys(map: &MapView, keys: &[RowKey]) -> Result<Vec<Key>> {
    if keys.len() > MAX_KEYS {
        let message = format!("the call has {}, more than 1,000", counted(keys.len() as u64, "key"));
        return Err(Error::invalid(message).hint("split them among several calls"));
    }
    keys.iter().map(|row| Key::parse(&row.key, map.map.key_kind, row.affinity.as_deref())).collect()
}

fn row_key(key: &Key) -> RowKey {
    let affinity = key.affinity().map(|affinity| String::from_utf8_lossy(affinity).into_owned());
    RowKey { key: key.text(), affinity }
}

fn describe(map: &MapView, key: &Key, label: &QueuedLabel) -> Result<FailedLabel> {
    // A label that the map's schema no longer reads is listed without its values.
    let schema = map.map.schema_to_update()?;
    let mut values = serde_json::Map::new();
    if let Ok(row) = RowRef::trusted(schema, &label.patch.values) {
        for column in (0..schema.data_columns()).filter(|column| label.patch.assigns(schema, *column)) {
            values.insert(schema.columns()[column].name.clone(), json!(row.value(column)));
        }
    }

    let reason = match &label.failure {
        Some(failure) => failure.reason(),
        None => "the map no longer has an archive",
    };
    let RowKey { key, affinity } = row_key(key);
    Ok(FailedLabel {
        key,
        affinity,
        values,
        queued_at: label.queued_at.to_string(),
        reason: reason.to_owned(),
    })
}

/// Registers the handlers for the requests of other nodes.
pub(crate) fn serve(grid: &Grid, net: &Net) {
    gather::serve::<Count>(grid, net);
    gather::serve::<AwaitDelivery>(grid, net);
    gather::serve::<List>(grid, net);
    gather::serve::<Edit>(grid, net);
}

/// Asks the primaries to count all that is queued in a map, or what was queued up to a time.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Count {
    map: MapId,
    upto: Option<Timestamp>,
}

async fn count(grid: &Grid, map: MapId, upto: Option<Timestamp>) -> Result<QueueCounts> {
    let mut total = QueueCounts::default();
    gather(grid, &Count { map, upto }, grid.partitions(), |_, counts| total += counts).await?;
    Ok(total)
}

impl PartitionRequest for Count {
    const NAME: &'static str = "server.count_queued_labels";
    type Part = QueueCounts;

    async fn answer(&self, grid: &Grid, partitions: Vec<PartitionId>) -> Parts<QueueCounts> {
        let Count { map, upto } = *self;
        let mut parts = Vec::new();
        for partition in partitions {
            let counts = match grid.label_queues(map, partition) {
                Ok(queues) if queues.len() <= BATCH => QueueCounts::of(&queues, upto),
                Ok(queues) => always_offload(move || QueueCounts::of(&queues, upto)).await,
                Err(error) => Err(error),
            };
            parts.push((partition, counts));
        }
        parts
    }
}

/// Asks the primaries to answer when all events that a map has sent to other partitions so far have arrived.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct AwaitDelivery(MapId);

impl PartitionRequest for AwaitDelivery {
    const NAME: &'static str = "server.await_delivery";
    type Part = ();

    async fn answer(&self, grid: &Grid, partitions: Vec<PartitionId>) -> Parts<()> {
        let part = |partition| async move { (partition, self.in_partition(grid, partition).await) };
        stream::iter(partitions).map(part).buffer_unordered(PARALLEL).collect().await
    }
}

impl AwaitDelivery {
    async fn in_partition(&self, grid: &Grid, partition: PartitionId) -> Result<()> {
        let barrier = |barrier| grid.submit_work(self.0, partition, JobWork::Barrier(barrier));
        let upto = barrier(Barrier::Committed).await?.into_position()?;

        // Another attempt would take a later position, which a busy map may never have delivered at once.
        let until_us = grid.mono_us() + DELIVERY_WAIT_US;
        let mut backoff = POLL;
        loop {
            match barrier(Barrier::Delivered(upto)).await {
                Err(error) if error.is_transient() && grid.mono_us() < until_us => {
                    sleep(backoff.next_delay(fastrand::u64(..))).await;
                }
                reply => return reply.map(drop),
            }
        }
    }
}

/// Asks the primaries for the failed labels of a map. Without an archive, that is all labels.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct List {
    map: MapId,
    has_archive: bool,
}

/// Failed labels with their keys, as many as a list may have.
#[derive(Default)]
struct Listed {
    labels: Vec<(Key, QueuedLabel)>,
    /// The number and the bytes of all labels that were added, even if they have been taken out since.
    count: usize,
    bytes: usize,
}

impl Listed {
    fn is_full(&self) -> bool {
        self.count >= MAX_LISTED || self.bytes >= MAX_LISTED_BYTES
    }

    /// Adds a label, unless the list is full.
    fn push(&mut self, key: Key, label: QueuedLabel) {
        if self.is_full() {
            return;
        }
        let reason_bytes = label.failure.as_ref().map_or(0, |failure| failure.reason().len());
        self.count += 1;
        self.bytes += key.packed().len() + label.patch.size() + reason_bytes;
        self.labels.push((key, label));
    }
}

impl List {
    /// Adds the failed labels of one partition to a list.
    fn add(&self, grid: &Grid, partition: PartitionId, listed: &mut Listed) -> Result<()> {
        for stored in grid.label_queues(self.map, partition)? {
            if listed.is_full() {
                break;
            }
            for label in stored.unpack()?.labels {
                if !self.has_archive || !label.waits(stored.has_row) {
                    listed.push(stored.key()?, label);
                }
            }
        }
        Ok(())
    }
}

impl PartitionRequest for List {
    const NAME: &'static str = "server.list_failed_labels";
    const LANE: Lane = Lane::Bulk;
    type Part = Vec<(Key, QueuedLabel)>;

    async fn answer(&self, grid: &Grid, partitions: Vec<PartitionId>) -> Parts<Self::Part> {
        // The partitions of a node share the limits of one list.
        let mut listed = Listed::default();
        let mut parts = Vec::new();
        for partition in partitions {
            let added = self.add(grid, partition, &mut listed);
            let labels = std::mem::take(&mut listed.labels);
            parts.push((partition, added.map(|()| labels)));
            tokio::task::yield_now().await;
        }
        parts
    }
}

/// Asks the primaries to change queues. Each answers with the number of labels that it has changed.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Edit {
    map: MapId,
    edit: QueueEdit,
    /// The rows that are requested. For the other edits, these keys select among the queues: one without an
    /// affinity matches all with its id, and an empty list matches all.
    keys: Vec<Key>,
}

async fn edit(grid: &Grid, request: Edit) -> Result<u64> {
    let mut total = 0;
    gather(grid, &request, grid.partitions(), |_, count| total += count).await?;
    Ok(total)
}

impl PartitionRequest for Edit {
    const NAME: &'static str = "server.edit_label_queues";
    const LANE: Lane = Lane::Bulk;
    type Part = u64;

    async fn answer(&self, grid: &Grid, partitions: Vec<PartitionId>) -> Parts<u64> {
        let keys = &BTreeSet::from_iter(&self.keys);
        let part = |partition| async move { (partition, self.in_partition(grid, partition, keys).await) };
        stream::iter(partitions).map(part).buffer_unordered(PARALLEL).collect().await
    }
}

impl Edit {
    /// Makes the edit in one partition. `wanted` has its keys.
    async fn in_partition(
        &self,
        grid: &Grid,
        partition: PartitionId,
        wanted: &BTreeSet<&Key>,
    ) -> Result<u64> {
        let mut keys = Vec::new();
        if self.edit == QueueEdit::RequestRow {
            keys.extend(wanted.iter().copied().filter(|key| grid.partition_of(key) == partition).cloned());
        } else {
            for stored in grid.label_queues(self.map, partition)? {
                let key = stored.key()?;
                let id = Key::new(key.payload(), None)?;
                if wanted.is_empty() || wanted.contains(&key) || wanted.contains(&id) {
                    keys.push(key);
                }
            }
        }

        let mut count = 0;
        for batch in keys.chunks(BATCH) {
            match grid
                .submit_work(self.map, partition, JobWork::EditQueues(self.edit, batch.to_vec()))
                .await?
            {
                WorkReply::Settled(settled) => count += settled.tally.done,
                other => return Err(other.unexpected()),
            }
        }
        Ok(count)
    }
}
