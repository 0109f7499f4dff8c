//! The two calls of an archiver to a partition, which run on the node of its primary.
//!
//! A [`PageQuery`] finds what has happened above a watermark, while writes go on. New events are the rows with
//! versions above it. Later changes are in the table of *unarchived changes*, each with the row before and
//! after. So the page does not depend on the moment at which the scan has seen a row: if an event has changed
//! or gone since it was written, its first change has it as it was. For that, the table is read after the rows.
//!
//! A [`Release`] follows the commit of that page, and frees the memory of what is archived.

use std::{collections::HashSet, sync::Arc};

use embergrid_base::mutant::Mutant;
use embergrid_types::{CatalogVersion, Error, MapId, Result, RowVersion, SchemaId, Timestamp};
use serde::{Deserialize, Serialize};

use super::{Watermark, image::TimeColumns};
use crate::{
    job::{HostFuture, yield_now},
    partition::{
        ArchivePosition, ArchiveStep, JobWork, MapView, QueueCounts, RESTORED, StoredQueue, UnarchivedChange,
        WorkReply,
    },
    store::{Cursor, NotServing, Reader, Record},
};

/// A scan gives its thread to other tasks after about this many rows.
const SLICE_ROWS: usize = 16_384;

/// The same for the queues of labels, which have to be decoded.
const SLICE_QUEUES: usize = 2_048;

/// The most rows, and bytes, that one log entry removes.
const BATCH_ROWS: usize = 256;
const BATCH_BYTES: usize = 256 << 10;

/// A partition whose primary is on this node.
pub trait LocalPartition: Send + Sync {
    /// The archived map as this node knows it.
    fn view(&self) -> &Arc<MapView>;

    /// The reader of the primary's present tenure.
    fn reader(&self) -> &Reader;

    /// Reads the monotonic clock, in microseconds.
    fn mono_us(&self) -> u64;

    /// Hands work to the primary, once.
    fn submit(&self, work: JobWork) -> HostFuture<'_, WorkReply>;
}

/// A request for the next events and changes of a partition.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct PageQuery {
    /// The map.
    pub map: MapId,
    /// The [version](embergrid_catalog::Archive::since) of its archive.
    pub(super) since: CatalogVersion,
    /// The schema by which the archiver reads rows.
    pub(super) schema: SchemaId,
    /// The partition's watermark, if it has one.
    pub(super) after: Option<Watermark>,
    /// The page ends after the version with which it reaches this size.
    pub(super) max_bytes: usize,
}

/// The answer to a [`PageQuery`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Page {
    /// The end of the log when the scan began.
    pub(super) position: ArchivePosition,
    /// The page has everything up to this version, which is that of `position` unless the page is full.
    pub(super) upto: RowVersion,
    /// In the order of the log.
    pub(super) items: Vec<Item>,
    /// The labels that are queued for archived rows (protocol rule 120).
    pub(super) queued: QueueCounts,
}

/// Something that has happened to a row.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum Item {
    /// It was created.
    Event(Record),
    /// It was changed, or removed if `new` is `None`.
    Change { old: Record, new: Option<Record> },
}

impl Item {
    /// The row that was created, or the row before the change.
    pub(super) fn row(&self) -> &Record {
        let (Item::Event(row) | Item::Change { old: row, .. }) = self;
        row
    }

    pub(super) fn key(&self) -> &[u8] {
        self.row().key()
    }

    pub(super) fn size(&self) -> usize {
        match self {
            Item::Event(row) => row.size(),
            Item::Change { old, new } => old.size() + new.as_ref().map_or(0, Record::size),
        }
    }
}

impl Page {
    /// Whether it has everything up to its position.
    pub(super) fn is_complete(&self) -> bool {
        self.upto == self.position.version
    }
}

impl PageQuery {
    /// Reads the page.
    ///
    /// # Errors
    /// A transient error or a `conflict` if the primary has moved, or the map's definition differs from the
    /// archiver's.
    pub async fn run(&self, partition: &dyn LocalPartition) -> Result<Page> {
        check_definition(partition.view(), self.since, self.schema)?;
        let position = position(partition).await?;
        let after = match self.after {
            Some(watermark) if watermark.generation == position.generation => watermark.version,
            Some(watermark) if Mutant::KeepsWatermarkAcrossGenerations.is_on() => watermark.version,
            _ => RowVersion(0),
        };
        let is_wanted = |version: RowVersion| after < version && version <= position.version;

        let mut rows = scan(partition, self.map, |row| is_wanted(row.row_version())).await?;

        // An entry changes a row before it adds the record of that change. After this wait, the table has
        // every change that the scan has seen.
        self::position(partition).await?;
        let table = self.map.unarchived_changes();
        let mut changes = scan(partition, table, |change| change.row_version() > after).await?;
        changes.sort_unstable_by(|one, other| one.key().cmp(other.key()));
        if Mutant::ReadsChangesBeforeRows.is_on() {
            self::position(partition).await?;
            rows = scan(partition, self.map, |row| is_wanted(row.row_version())).await?;
        }

        // A row is a new event unless a change has given it its version. Changes beyond the position are
        // left to a later page, but tell what their rows were before.
        let mut items = Vec::new();
        let mut seen = HashSet::new();
        for change in &changes {
            let UnarchivedChange { version, old, new } = UnarchivedChange::unpack(change)?;
            if is_wanted(old.row_version()) && seen.insert(state_of(&old)) {
                items.push((old.row_version(), Item::Event(old.clone())));
            }
            seen.extend(new.as_ref().map(state_of));
            if is_wanted(version) {
                items.push((version, Item::Change { old, new }));
            }
        }
        for row in rows {
            if seen.is_empty() || !seen.contains(&state_of(&row)) {
                items.push((row.row_version(), Item::Event(row)));
            }
        }

        items.sort_by_key(|(version, _)| *version);
        let upto = last_version_within(&items, self.max_bytes).unwrap_or(position.version);
        let items = items.into_iter().take_while(|(version, _)| *version <= upto).map(|(_, item)| item);
        Ok(Page { position, upto, items: items.collect(), queued: count_queued(partition, self.map).await? })
    }
}

async fn count_queued(partition: &dyn LocalPartition, map: MapId) -> Result<QueueCounts> {
    let mut counts = QueueCounts::default();
    for queues in StoredQueue::read_all(partition.reader(), map, || partition.mono_us())?.chunks(SLICE_QUEUES)
    {
        counts += QueueCounts::of(queues, None)?;
        yield_now().await;
    }
    Ok(counts)
}

/// Identifies a row between two writes.
fn state_of(row: &Record) -> (Vec<u8>, RowVersion) {
    (row.key().to_vec(), row.row_version())
}

/// The version with which sorted items exceed a size; none if they do not.
fn last_version_within(items: &[(RowVersion, Item)], max_bytes: usize) -> Option<RowVersion> {
    let mut bytes = 0;
    for (version, item) in items {
        bytes += item.size();
        if bytes > max_bytes {
            return Some(*version);
        }
    }
    None
}

/// Tells a partition what the archive has, so that it frees the memory of that.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Release {
    /// The map.
    pub map: MapId,
    /// The [version](embergrid_catalog::Archive::since) of its archive.
    pub(super) since: CatalogVersion,
    /// The schema by which the archiver reads rows.
    pub(super) schema: SchemaId,
    /// The partition's watermark in a committed manifest.
    pub(super) watermark: Watermark,
    /// Cluster time, against which expiry times are compared.
    pub(super) now: Timestamp,
    /// Rows with earlier event times expire whatever their expiry times.
    pub(super) oldest_kept: Option<Timestamp>,
    /// Rows that repeat an event which had expired. They expire at once, because the archive has the original.
    pub(super) repeats: Vec<Record>,
}

impl Release {
    /// Removes the archived changes from their table, and expires the archived rows that are due.
    ///
    /// # Errors
    /// As for [`PageQuery::run`].
    pub async fn run(&self, partition: &dyn LocalPartition) -> Result<()> {
        let view = partition.view();
        check_definition(view, self.since, self.schema)?;
        let Watermark { generation, version, .. } = self.watermark;

        let table = self.map.unarchived_changes();
        let archived = scan(partition, table, |change| change.row_version() <= version).await?;
        submit_all(partition, archived, |batch| ArchiveStep::Trim(generation, batch)).await?;

        let columns = TimeColumns::of(view)?;
        let is_due = |row: &Record| {
            if row.row_version() > version {
                return false;
            }
            if row.expires_at().is_some_and(|time| time <= self.now) {
                return true;
            }

            // A row that was recalled from the archive is old, and stays until its expiry time all the same.
            let is_recalled = row.row_version() == RESTORED;
            !is_recalled && columns.event_time(row).is_ok_and(|time| Some(time) < self.oldest_kept)
        };
        let mut due = scan(partition, self.map, is_due).await?;

        // One entry must not expire a row twice.
        let mut repeats = self.repeats.clone();
        repeats.retain(|row| row.row_version() <= version && !is_due(row));
        due.extend(repeats);
        submit_all(partition, due, |batch| ArchiveStep::Expire(generation, batch)).await
    }
}

/// Fails unless this node knows the map as the archiver does. The primary checks the same for `view`.
fn check_definition(view: &MapView, since: CatalogVersion, schema: SchemaId) -> Result<()> {
    let has_same_archive = view.map.archive.as_ref().is_some_and(|archive| archive.since == since);
    if !has_same_archive || view.map.schema().map(|schema| schema.id()) != Some(schema) {
        return Err(Error::conflict("the map's definition has changed while it was archived"));
    }
    Ok(())
}

async fn position(partition: &dyn LocalPartition) -> Result<ArchivePosition> {
    match partition.submit(JobWork::Archive(ArchiveStep::Position)).await? {
        WorkReply::Archive(position) => Ok(position),
        other => Err(other.unexpected()),
    }
}

/// The committed records of a table that satisfy a condition.
async fn scan(
    partition: &dyn LocalPartition,
    table: MapId,
    is_wanted: impl Fn(&Record) -> bool,
) -> Result<Vec<Record>> {
    let reader = partition.reader();
    reader.begun()?;

    let mut found = Vec::new();
    let mut visited = 0;
    let mut next = Some(Cursor::default());
    while let Some(cursor) = next {
        let records;
        (records, next) = match reader.scan(table, cursor) {
            // A hidden table is created with its first record.
            Err(NotServing::NoMap) if table != table.owner() => break,
            scanned => scanned?,
        };

        visited += records.len();
        found.extend(records.into_iter().filter(&is_wanted));
        if visited >= SLICE_ROWS {
            visited = 0;
            yield_now().await;
        }
    }

    reader.check(partition.mono_us())?;
    Ok(found)
}

/// Hands records to the primary in batches.
async fn submit_all(
    partition: &dyn LocalPartition,
    records: Vec<Record>,
    step: impl Fn(Vec<Record>) -> ArchiveStep,
) -> Result<()> {
    let mut records = records.into_iter().peekable();
    while records.peek().is_some() {
        let mut batch = Vec::new();
        let mut bytes = 0;
        while batch.len() < BATCH_ROWS
            && bytes < BATCH_BYTES
            && let Some(record) = records.next()
        {
            bytes += record.size();
            batch.push(record);
        }
        partition.submit(JobWork::Archive(step(batch))).await?;
    }
    Ok(())
}
