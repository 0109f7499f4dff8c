//! A snapshot: the rows of the table, and then a sweep of the source's rows that were not among them.
//!
//! Its split counts the rows, and is replaced by each attempt. A complete snapshot is marked by the watermark [`COMPLETE`] and
//! not in the catalog: a power loss that takes rows then takes the mark too, and the snapshot is read again.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::{
    faults,
    follow::Follower,
    overlap::Overlap,
    reading::Reading,
    rows::Row,
    scan::{Scan, Scanned},
    splits::{self, Identity},
    stream::{Cursor, Stream, Until},
};
use crate::{
    decode::{Metadata, too_long},
    definition::SourceDefinition,
    fault::Fallible,
    source::{Context, Decoded, Item, SourceTask, SplitWriter, context::Operation},
    status::Lag,
};
use embergrid_base::types::{Error, Offset, Result, Timestamp};
use embergrid_core::partition::{RecordOp, ReplacementKind};

/// The watermark of a partition that has all its rows of the snapshot, and is swept.
pub(super) const COMPLETE: Offset = Offset::new(i64::MAX as u64);
const BATCH_ROWS: usize = 1024;
const BATCH_BYTES: usize = 256 << 10;

/// One attempt of a snapshot.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Snapshot {
    /// Attempt 0 never has records: it says that a snapshot is due.
    attempt: u64,
    pub(super) inserts: Inserts,
    /// Whether the snapshot has events that are older than the stream's next ones. If not, the stream catches up before each attempt.
    precedes_stream: bool,
    /// Whether the map may have events whose rows fail `where` by now. A first snapshot spares the partitions a record for each.
    is_resync: bool,
    /// None unless the attempt may create rows.
    pub(super) overlap: Option<Overlap>,
}

/// The members whose rows a snapshot creates in the map. Other rows only replace those that the map has.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Inserts {
    All,
    Of(BTreeSet<u32>),
}

impl Inserts {
    pub(super) fn union(self, other: Self) -> Self {
        match (self, other) {
            (Inserts::Of(some), Inserts::Of(others)) => Inserts::Of(&some | &others),
            _ => Inserts::All,
        }
    }

    /// Whether the partitions skip the rows that may have been counted and have expired.
    fn are_upserts(&self, source: &SourceDefinition) -> bool {
        source.entry.skips_expired_rows && *self == Inserts::All && !may_repeat(source)
    }

    pub(super) fn contains(&self, member: u32) -> bool {
        match self {
            Inserts::All => true,
            Inserts::Of(members) => members.contains(&member),
        }
    }
}

impl Snapshot {
    pub(super) fn due(inserts: Inserts, precedes_stream: bool) -> Self {
        Snapshot { attempt: 0, inserts, precedes_stream, is_resync: true, overlap: None }
    }

    /// The snapshot for a new slot. Only a reset without `--force` relies on what the map knows of earlier rows.
    pub(super) fn whole(source: &SourceDefinition) -> Self {
        Snapshot { is_resync: source.entry.skips_expired_rows, ..Snapshot::due(Inserts::All, true) }
    }

    /// Whether another attempt counts no event twice.
    pub(super) fn may_begin(&self, source: &SourceDefinition) -> bool {
        self.overlap.is_none() || may_repeat(source) || self.inserts.are_upserts(source)
    }
}

/// Whether rows may be read twice. In a rolling map, one that has expired in between would be a second event.
pub(super) fn may_repeat(source: &SourceDefinition) -> bool {
    source.map.map.rolling.is_none() || !source.map.map.may_have_lost_rows()
}

/// Whether an unfinished snapshot lets the stream catch up first.
pub(super) async fn awaits_stream(task: &SourceTask) -> Result<bool> {
    match splits::snapshot(task).filter(|(.., snapshot)| !snapshot.precedes_stream) {
        Some((id, split, _)) => Ok(task.open(id, &split).await?.start() != COMPLETE),
        None => Ok(false),
    }
}

/// Commits the snapshot, unless it is complete. Keep the writer: it notices a partition that loses the rows.
pub(super) async fn run(
    follower: &Follower<'_>,
    reading: &Reading<'_>,
    cursor: &mut Cursor,
    described_lsn: u64,
) -> Fallible<Option<SplitWriter>> {
    let task = follower.task;
    let Some((id, split, earlier)) = splits::snapshot(task) else { return Ok(None) };
    if let Some(writer) = Some(task.open(id, &split).await?).filter(|writer| writer.start() == COMPLETE) {
        return Ok(Some(writer));
    }
    if !earlier.may_begin(reading.source) {
        return Err(faults::interrupted(reading.source));
    }
    task.status.set_lag(Lag::default());
    task.status.update(|observed| _ = observed.behind_since_us.get_or_insert(task.mono_us()));
    let scan = Scan::begin(follower.server, follower.session, reading, None).await?;
    if !earlier.precedes_stream {
        // A stream that ends early leaves the rest of the overlap to the next one.
        Stream::run(follower, reading, cursor, described_lsn, Until::Snapshot(&scan.overlap)).await?;
        task.status.set_lag(Lag::default());
    }
    let mut records = Records {
        reading,
        scan,
        inserts: &earlier.inserts,
        is_resync: earlier.is_resync,
        time: task.now(),
        count: 0,
    };
    let mut items = records.next_batch().await?;
    let creates_rows = !items.is_empty() && earlier.inserts != Inserts::Of(BTreeSet::new());
    let overlap = creates_rows.then(|| records.scan.overlap.clone());
    let snapshot = Snapshot { attempt: earlier.attempt + 1, overlap, ..earlier.clone() };
    task.change_splits(splits::replacement(task, [Identity::Snapshot(snapshot.clone())])).await?;
    let (id, split, _) = splits::snapshot(task)
        .filter(|(.., open)| *open == snapshot)
        .ok_or_else(|| Error::unavailable("another node has taken over the snapshot"))?;
    let writer = task.open(id, &split).await?;
    while !items.is_empty() {
        writer.send(items).await;
        items = records.next_batch().await?;
    }
    if reading.removes_rows() {
        writer.sweep(COMPLETE);
    }
    writer.advance(COMPLETE);
    // Splits have no order among each other, and neither a row of the snapshot nor the sweep may undo a change.
    writer.settle(COMPLETE).await;
    Ok(Some(writer))
}

/// The records of a check, each with its text. Their `@time` is 0, since a check has no clock.
pub(super) async fn preview(reading: &Reading<'_>, scan: Scan) -> Result<Vec<Item>> {
    let mut records =
        Records { reading, scan, inserts: &Inserts::All, is_resync: false, time: Timestamp(0), count: 0 };
    let (layout, mut items, mut bytes) = (reading.table_layout(), Vec::new(), 0);
    while bytes < BATCH_BYTES
        && let Some(scanned) = records.scan.next().await?
    {
        let row = scanned.row(&layout);
        bytes += row.size();
        items.push(Item { payload: row.to_json(), ..records.decode(&scanned, &row) });
    }
    Ok(items)
}

/// Decodes the rows of a scan.
struct Records<'a> {
    reading: &'a Reading<'a>,
    scan: Scan,
    inserts: &'a Inserts,
    is_resync: bool,
    time: Timestamp,
    count: u64,
}

impl Records<'_> {
    /// The next records; none at the end.
    async fn next_batch(&mut self) -> Result<Vec<Item>> {
        let (layout, mut items, mut bytes) = (self.reading.table_layout(), Vec::with_capacity(BATCH_ROWS), 0);
        while items.len() < BATCH_ROWS
            && bytes < BATCH_BYTES
            && let Some(scanned) = self.scan.next().await?
        {
            let row = scanned.row(&layout);
            bytes += row.size();
            let item = self.decode(&scanned, &row);
            match item.decoded {
                Err(_) => items.extend([item].into_iter().chain(self.keep(&row))),
                Ok(_) => items.push(item),
            }
        }
        Ok(items)
    }

    fn decode(&mut self, scanned: &Scanned, row: &Row<'_>) -> Item {
        self.count += 1;
        let mut decoded = if scanned.is_oversized() {
            Err(too_long())
        } else if self.is_resync {
            self.reading.mapping.insert(&self.metadata(), row)
        } else {
            self.reading.mapping.write(&self.metadata(), row)
        };
        let is_insert = matches!(self.inserts, Inserts::All) || self.inserts.contains(scanned.member());
        if let Ok(Some(Decoded { op, is_filtered: false, .. })) = &mut decoded {
            if !is_insert {
                op.mark_as(ReplacementKind::Refresh);
            } else if self.inserts.are_upserts(self.reading.source) {
                op.mark_as(ReplacementKind::Upsert);
            }
        }
        let operation = if is_insert { Operation::Insert } else { Operation::Update };
        let mut item = row.item(operation, Some(self.time), Offset::new(self.count), decoded);
        if let Context::Postgres { offset, .. } = &mut item.context {
            *offset = None;
        }
        item
    }

    /// The record that saves the earlier version of an undecodable row from the sweep.
    fn keep(&self, row: &Row<'_>) -> Option<Item> {
        let removal = self
            .reading
            .mapping
            .remove(&self.metadata(), row)
            .ok()
            .filter(|_| self.reading.removes_rows())?;
        Some(row.item(
            Operation::Update,
            None,
            Offset { major: self.count, minor: 1 },
            Ok(Some(Decoded { op: RecordOp::Keep, ..removal })),
        ))
    }

    fn metadata(&self) -> Metadata<'_> {
        Metadata { time: Some(self.time), ..Metadata::of(self.reading.location()) }
    }
}
