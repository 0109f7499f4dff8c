//! Writes a snapshot, the present rows of a source's table, to the map (protocol rule 98). A source takes one
//! at its start, and for each *resync* after a change that its stream does not carry.
//!
//! A state map, in which each write replaces the row, takes all rows. A *sweep* then removes the source's
//! rows that were not among them. In an event map, a row is written once, and only its *labels* (columns
//! whose values come later) change. There a row of the snapshot sets the labels of its stored event. If there
//! is none, and the row cannot be one that has expired or was erased, it is loaded as *history*, without the
//! decision that a live write gets: today's rules must not decide last month's payments.
//!
//! The snapshot is a *split* of the source, an ordered sequence of records whose offsets count the rows. An
//! interrupted snapshot starts over in a new split. Each partition keeps a *watermark*, the last offset that
//! it has applied, and a complete snapshot is recorded as the watermark [`COMPLETE`] and not in the catalog.
//! So a power loss that takes rows takes that watermark too, and the snapshot is read again.
//!
//! A *member* is the table, one of its partitions or one of its children.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use std::collections::BTreeSet;

use embergrid_core::partition::{RecordOp, ReplacementKind, SnapshotKind};
use embergrid_types::{Error, Offset, Result, Timestamp};
use serde::{Deserialize, Serialize};

use super::{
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
    /// Whether the snapshot has events that are older than the stream's next ones. If not, the stream catches
    /// up before each attempt.
    precedes_stream: bool,
    /// The members that were created while the source followed the table. Their rows are live events that the
    /// stream has missed.
    created: BTreeSet<u32>,
    /// Whether it also inserts the events that may have expired or been erased.
    is_forced: bool,
    /// The time at which its first attempt began.
    began_at: Option<Timestamp>,
    /// The transactions that the attempt's rows contain. `None` unless the attempt may create rows.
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

    pub(super) fn contains(&self, member: u32) -> bool {
        match self {
            Inserts::All => true,
            Inserts::Of(members) => members.contains(&member),
        }
    }
}

impl Snapshot {
    /// The snapshot of an automatic resync.
    pub(super) fn due(inserts: Inserts, created: BTreeSet<u32>) -> Self {
        let precedes_stream = !created.is_empty();
        Snapshot {
            attempt: 0,
            inserts,
            precedes_stream,
            created,
            is_forced: false,
            began_at: None,
            overlap: None,
        }
    }

    /// The snapshot for a new slot.
    pub(super) fn whole(source: &SourceDefinition) -> Self {
        let is_forced = source.entry.is_forced;
        Snapshot { precedes_stream: true, is_forced, ..Snapshot::due(Inserts::All, BTreeSet::new()) }
    }

    /// Whether the next attempt may insert rows other than those of [created](Self::created) members.
    fn inserts_old_rows(&self) -> bool {
        match &self.inserts {
            Inserts::All => true,
            Inserts::Of(members) => !members.is_subset(&self.created),
        }
    }

    /// The way in which the next attempt writes a row of a member. `None` stands for a plain put, which
    /// inserts the row whatever its age.
    fn replacement_kind(&self, member: u32, puts_events: bool) -> Option<ReplacementKind> {
        if !self.inserts.contains(member) {
            return Some(ReplacementKind::Refresh);
        }

        // After an interrupted attempt, a row of a created member may already have been inserted, and have
        // expired.
        let is_certainly_new = self.attempt == 0 && self.created.contains(&member);
        if !puts_events || self.is_forced || is_certainly_new {
            return None;
        }
        Some(ReplacementKind::Upsert)
    }

    /// Whether a row of a member with this event time has been inserted while the source was running.
    ///
    /// An attempt that follows an interruption also reads the rows that were inserted meanwhile, and the
    /// stream then leaves those out. As history, they would never be decided.
    fn is_live(&self, member: u32, time: Option<Timestamp>) -> bool {
        if self.created.contains(&member) {
            return true;
        }
        match (self.began_at, time) {
            (Some(began_at), Some(time)) => time > began_at,
            _ => false,
        }
    }
}

/// Whether the old rows of a source's table are loaded as history, or written like live rows.
pub(super) fn kind(reading: &Reading<'_>) -> SnapshotKind {
    if reading.mapping.puts_events && !reading.source.entry.spec.live {
        SnapshotKind::History
    } else {
        SnapshotKind::Live
    }
}

/// Whether an unfinished snapshot lets the stream catch up first.
pub(super) async fn awaits_stream(task: &SourceTask) -> Result<bool> {
    let Some((id, split, snapshot)) = splits::snapshot(task) else { return Ok(false) };
    if snapshot.precedes_stream {
        return Ok(false);
    }
    Ok(task.open(id, &split).await?.start() != COMPLETE)
}

/// Reads and commits the source's snapshot, unless it has none or that is complete. The caller should keep
/// the returned writer, which notices a partition that loses the rows.
pub(super) async fn run(
    follower: &Follower<'_>,
    reading: &Reading<'_>,
    cursor: &mut Cursor,
    described_lsn: u64,
) -> Fallible<Option<SplitWriter>> {
    let task = follower.task;
    let Some((id, split, earlier)) = splits::snapshot(task) else { return Ok(None) };
    let writer = task.open(id, &split).await?;
    if writer.start() == COMPLETE {
        return Ok(Some(writer));
    }
    drop(writer);

    // During a snapshot, the lag is the time since the source fell behind, even in an earlier attempt.
    task.status.set_lag(Lag::default());
    task.status.update(|observed| _ = observed.behind_since_us.get_or_insert(task.mono_us()));
    let began_at = earlier.began_at.or(task.now().known().ok());
    let scan = Scan::begin(follower.server, follower.session, reading, None).await?;

    // The source shows as running only from here on, so that a row which is inserted after that is never
    // taken for history.
    task.status.connected();
    if !earlier.precedes_stream {
        // A stream that ends early leaves the rest of the overlap to the next one.
        Stream::run(follower, reading, cursor, described_lsn, Until::Snapshot(&scan.overlap)).await?;
        task.status.set_lag(Lag::default());
    }

    // The first batch is read before the attempt is recorded, since it shows whether the table has any rows.
    let mut records = Records { reading, scan, snapshot: &earlier, time: task.now(), count: 0 };
    let mut items = records.next_batch().await?;
    let creates_rows = !items.is_empty() && earlier.inserts != Inserts::Of(BTreeSet::new());
    let overlap = creates_rows.then(|| records.scan.overlap.clone());
    if creates_rows && earlier.inserts_old_rows() && kind(reading) == SnapshotKind::History {
        task.announce_history().await?;
    }

    // Each attempt has a new split, since its rows may come in another order than those of the last one.
    let snapshot = Snapshot { attempt: earlier.attempt + 1, began_at, overlap, ..earlier.clone() };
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

    // Splits have no order among each other. So the stream may only go on once every partition has applied
    // all of this, or a row of the snapshot or the sweep could undo a later change.
    writer.settle(COMPLETE).await;
    Ok(Some(writer))
}

/// Decodes the rows that a check of the source shows to the user, each with its text. Their `@time` is 0,
/// since a check has no clock.
pub(super) async fn preview(reading: &Reading<'_>, mut scan: Scan) -> Result<Vec<Item>> {
    let time = Some(Timestamp(0));
    let layout = reading.table_layout();

    let mut items = Vec::new();
    let mut bytes = 0;
    while bytes < BATCH_BYTES
        && let Some(scanned) = scan.next().await?
    {
        let row = scanned.row(&layout);
        bytes += row.size();
        let metadata = Metadata { time, ..Metadata::of(reading.location()) };
        let decoded =
            if scanned.is_oversized() { Err(too_long()) } else { reading.mapping.write(&metadata, &row) };
        let item = row.item(Operation::Insert, time, Offset::new(items.len() as u64 + 1), decoded);
        items.push(Item { payload: row.to_json(), ..item });
    }
    Ok(items)
}

/// Decodes the rows of a scan.
struct Records<'a> {
    reading: &'a Reading<'a>,
    scan: Scan,
    /// The snapshot as it was before this attempt.
    snapshot: &'a Snapshot,
    time: Timestamp,
    /// The number of rows so far, which is the offset of the latest one.
    count: u64,
}

impl Records<'_> {
    /// The next records; empty at the end.
    async fn next_batch(&mut self) -> Result<Vec<Item>> {
        let layout = self.reading.table_layout();
        let mut items = Vec::with_capacity(BATCH_ROWS);
        let mut bytes = 0;
        while items.len() < BATCH_ROWS
            && bytes < BATCH_BYTES
            && let Some(scanned) = self.scan.next().await?
        {
            let row = scanned.row(&layout);
            bytes += row.size();

            let item = self.decode(&scanned, &row);
            let is_undecodable = item.decoded.is_err();
            items.push(item);
            if is_undecodable && let Some(keep) = self.keep(&row) {
                items.push(keep);
            }
        }
        Ok(items)
    }

    fn decode(&mut self, scanned: &Scanned, row: &Row<'_>) -> Item {
        self.count += 1;
        let mut decoded = if scanned.is_oversized() {
            Err(too_long())
        } else {
            self.reading.mapping.insert(&self.metadata(), row)
        };
        let member = scanned.member();
        if let Ok(Some(decoded)) = &mut decoded {
            self.classify(member, decoded);
        }

        let operation =
            if self.snapshot.inserts.contains(member) { Operation::Insert } else { Operation::Update };
        let mut item = row.item(operation, Some(self.time), Offset::new(self.count), decoded);
        // A retry recognizes the row of a snapshot by its lack of an offset in the stream.
        if let Context::Postgres { offset, .. } = &mut item.context {
            *offset = None;
        }
        item
    }

    /// Tells the partition what to do with a row of a member if the map lacks it.
    fn classify(&self, member: u32, decoded: &mut Decoded) {
        // A row outside `where` brings only its labels, and is never inserted.
        if !decoded.is_filtered
            && let Some(kind) = self.snapshot.replacement_kind(member, self.reading.mapping.puts_events)
        {
            decoded.op.mark_as(kind);
        }

        let time = match (self.reading.source.map.rolling.as_ref(), decoded.op.event_row()) {
            (Some(plan), Some(row)) => plan.time_in(row),
            _ => None,
        };
        let is_live = self.snapshot.is_live(member, time);
        decoded.snapshot = Some(if is_live { SnapshotKind::Live } else { kind(self.reading) });
    }

    /// The record that saves the earlier version of an undecodable row from the sweep.
    fn keep(&self, row: &Row<'_>) -> Option<Item> {
        if !self.reading.removes_rows() {
            return None;
        }

        let removal = self.reading.mapping.remove(&self.metadata(), row).ok()?;
        Some(row.item(
            Operation::Update,
            None,
            // This offset lies between the row's own and that of the next row.
            Offset { major: self.count, minor: 1 },
            Ok(Some(Decoded { op: RecordOp::Keep, ..removal })),
        ))
    }

    fn metadata(&self) -> Metadata<'_> {
        Metadata { time: Some(self.time), ..Metadata::of(self.reading.location()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_first_attempt_knows_that_the_rows_of_a_created_member_are_new() {
        let first = Snapshot::due(Inserts::Of([2, 3].into()), [2].into());
        let kinds = |snapshot: &Snapshot| [1, 2, 3].map(|member| snapshot.replacement_kind(member, true));
        let [refresh, upsert] = [ReplacementKind::Refresh, ReplacementKind::Upsert].map(Some);
        assert_eq!(kinds(&first), [refresh, None, upsert]);
        assert_eq!(kinds(&Snapshot { attempt: 1, ..first }), [refresh, upsert, upsert]);
    }

    #[test]
    fn rows_that_are_newer_than_an_interrupted_attempt_are_live() {
        let first = Snapshot::due(Inserts::All, BTreeSet::new());
        let second = Snapshot { attempt: 1, began_at: Some(Timestamp(10)), ..first.clone() };
        let times = [None, Some(Timestamp(10)), Some(Timestamp(11))];
        assert_eq!(times.map(|time| first.is_live(1, time)), [false; 3]);
        assert_eq!(times.map(|time| second.is_live(1, time)), [false, false, true]);
    }
}
