//! The whole history of a map with an archive: all its events, with their latest labels and all features.
//!
//! A backfill changes only the rows in memory. So an archived row lacks the features that were added after it
//! was written, and its whole context if it was loaded as history. An export or a backtest computes those on
//! the way, by a replay of all archived rows. They do not fit into memory, so they travel through the sort:
//!
//! 1. The archive is scanned once. Each row adds its events to the streams, and a read to each stream from
//!    which it takes values. A row without a read is complete at once.
//! 2. The streams are folded. A row with one read travels with that read, and is complete when it is folded.
//! 3. A row with several reads waits in a second sort, the *join*, where the values of its reads find it.

use std::mem;

use embergrid_base::row::{Editor, RowRef};
use embergrid_definitions::expr::StepBudget;
use embergrid_types::{Key, KeyRef, MapId, Result, Timestamp};

use super::{
    archived::{ArchivedReads, Carry},
    completion,
    results::Batch,
    spill::{Scratch, damaged},
    streams::{Order, Position, Role, Stream, StreamId, Streams},
    windows::{Read, ReplayedRow, Step, WindowReplay},
};
use crate::{
    job::{
        HostFuture, Sources,
        pace::{BATCH_BYTES, TimeSlice},
    },
    partition::{MapView, ReplayMode},
    store::Record,
};

/// The most rows that a [`HistorySink`] gets at a time.
const BATCH_ROWS: usize = 512;
/// The consecutive rows that share a stream of the join. A stream for each row would be mostly overhead.
const JOINED_ROWS: u32 = 1_024;

/// The receiver of a history.
pub trait HistorySink: Send {
    /// Takes some rows. An error ends the reading.
    fn take(&mut self, rows: Vec<Record>) -> HostFuture<'_, ()>;
}

/// Gives every event in the archive of a map to `sink` once, in no order, and holds about `budget` bytes of
/// events meanwhile. With `recomputes`, all windows are computed again by event time.
///
/// A row on which an expression fails comes as it is, so the features that it lacks are missing.
pub async fn read_history(
    sources: &Sources,
    map: MapId,
    recomputes: bool,
    budget: usize,
    sink: &mut dyn HistorySink,
) -> Result<()> {
    let view = sources.map(map)?;
    let mode = if recomputes { ReplayMode::Recompute } else { ReplayMode::Fill };
    let mut replay = WindowReplay::new(view.clone(), mode)?.with_archived_reads();
    let mut streams = Streams::new(sources.host.scratch(), budget / 2, replay.order());
    let mut join = Join::new(map, sources.host.scratch(), budget / 2);
    let mut output = Output { sources, view, mode, sink, rows: Vec::new(), bytes: 0 };
    let mut slice = TimeSlice::default();

    let started = sources.time().await?;
    let mut scan = sources.scan_archive(map, None).await?;
    while let Some(rows) = scan.next().await? {
        replay.begin_batch(sources, rows.len()).await?;
        for archived in rows {
            let record = archived.record;
            let steps = StepBudget::for_row();

            // A row that was written during the scan may have counted events that the scan has missed.
            let has_events = replay.add_events(&mut streams, &record, &steps).is_ok();
            let mut reads = None;
            if has_events && !is_admitted_after(view, &record, started) {
                reads = replay.add_archived_reads(&mut streams, &record, &steps, Carry::IfNeeded).ok();
            }

            match reads {
                None => output.push(ReplayedRow { record, values: None }).await?,
                Some(ArchivedReads { count: 0, .. }) => output.push(replay.unread(record)).await?,
                Some(ArchivedReads { count: 1, .. }) => {}
                Some(ArchivedReads { index, .. }) => join.add(index, Part::Row, record.bytes()).await?,
            }
            streams.make_room().await?;
            slice.spend(steps.spent()).await;
        }
    }
    replay.end_archive(scan);

    if streams.first_read(|_| true).is_some() {
        let mut streams = replay.end_collection(sources, streams).await?;
        while let Some((id, stream)) = streams.next().await? {
            let mut fold = replay.begin_fold(id, stream);
            while let Some(step) = replay.step(&mut fold).await? {
                let Step::Read(Read { index, archived: Some(archived), .. }) = step else { continue };
                match &archived.row.values {
                    _ if archived.is_whole => output.push(archived.row).await?,
                    Some(Ok(values)) => join.add(index, Part::Values, values).await?,
                    Some(Err(_)) | None => join.add(index, Part::Rejection, &[]).await?,
                }
            }
        }
    }

    join.finish(&replay, &mut output).await?;
    output.flush().await
}

fn is_admitted_after(view: &MapView, record: &Record, time: Timestamp) -> bool {
    let Some(plan) = &view.rolling else { return false };
    RowRef::trusted(&plan.schema, record.value()).is_ok_and(|row| plan.admitted_us(row) > time.as_micros())
}

/// The second sort, which brings each row together with the values of its reads.
struct Join {
    map: MapId,
    streams: Streams,
}

/// An item of the [`Join`]. The items of a row are sorted in this order.
#[derive(Clone, Copy)]
enum Part {
    /// The archived row.
    Row,
    /// A packed row with the values of one read.
    Values,
    /// A read has failed.
    Rejection,
}

impl Join {
    fn new(map: MapId, scratch: Box<dyn Scratch>, budget: usize) -> Self {
        Join { map, streams: Streams::new(scratch, budget, Order::EventTime) }
    }

    /// Adds a part of the row with this index.
    async fn add(&mut self, index: u32, part: Part, bytes: &[u8]) -> Result<()> {
        // The indices count down. With these keys, the rows come out in the order of the archive.
        let ordinal = u32::MAX - index;
        let group = (ordinal / JOINED_ROWS).to_be_bytes();
        let id = StreamId(self.map, Key::new(KeyRef::Bytes(&group), None)?);
        let position = Position { time: Timestamp(ordinal.into()), arrival: part as i64 };

        self.streams.add_read(&id, position, &[part as u8], index, bytes);
        self.streams.make_room().await
    }

    /// Gives all rows to `output`, each with the values of all its reads.
    async fn finish(self, replay: &WindowReplay, output: &mut Output<'_>) -> Result<()> {
        let mut slice = TimeSlice::default();
        let mut streams = self.streams.finish().await?;
        while let Some((_, mut stream)) = streams.next().await? {
            stream.sort();

            let mut next = 0;
            while let Some(row) = join_row(replay, &stream, &mut next)? {
                output.push(row).await?;
                slice.spend(0).await;
            }
        }
        Ok(())
    }
}

/// Joins the parts of the row that begins at the item `next` of a sorted stream, and moves `next` past them.
fn join_row(replay: &WindowReplay, stream: &Stream, next: &mut usize) -> Result<Option<ReplayedRow>> {
    let Some((Role::Read(index), _, _, packed)) = stream.item(*next) else { return Ok(None) };
    let mut row = replay.unread(Record::from_packed(packed.0).map_err(|_| damaged())?);
    *next += 1;

    let schema = &replay.schema;
    let blank = RowRef::trusted(schema, &replay.blank)?;
    let mut editor = Editor::new(schema, &replay.blank)?;
    let mut is_rejected = false;
    while let Some((role, _, part, packed)) = stream.item(*next)
        && role == Role::Read(index)
    {
        *next += 1;
        if part == [Part::Rejection as u8] {
            is_rejected = true;
            continue;
        }

        // Each read has begun with the blank row, and no two reads fill the same column.
        let values = RowRef::trusted(schema, packed.0)?;
        let is_filled =
            |&column: &usize| values.lacks(column) != blank.lacks(column) || values.differs(&blank, column);
        editor.copy(values, (0..schema.columns().len()).filter(is_filled))?;
    }

    row.values = if is_rejected { None } else { Some(Ok(editor.finish()?)) };
    Ok(Some(row))
}

/// Completes rows as a backfill does, and hands them to the sink in batches.
struct Output<'a> {
    sources: &'a Sources,
    view: &'a MapView,
    mode: ReplayMode,
    sink: &'a mut dyn HistorySink,
    /// The rows of the next batch.
    rows: Vec<ReplayedRow>,
    bytes: usize,
}

impl Output<'_> {
    /// Takes a row that has the values of all its windows.
    async fn push(&mut self, row: ReplayedRow) -> Result<()> {
        self.bytes += row.record.size();
        self.rows.push(row);
        if self.rows.len() >= BATCH_ROWS || self.bytes >= BATCH_BYTES { self.flush().await } else { Ok(()) }
    }

    async fn flush(&mut self) -> Result<()> {
        self.bytes = 0;
        let mut slice = TimeSlice::default();
        let mut batch = Batch::new(self.view, self.mode, mem::take(&mut self.rows));
        while !batch.is_empty() {
            let mut complete = Vec::new();
            for ReplayedRow { record, values } in batch.look_up(self.sources, self.view).await? {
                let amendment = match values {
                    Some(Ok(values)) => completion::amend(self.view, self.mode, &record, &values),
                    Some(Err(_)) | None => Ok(None),
                };
                match amendment {
                    Ok(Some(amendment)) => complete.push(amendment.after),
                    Ok(None) | Err(_) => complete.push(record),
                }
                slice.spend(0).await;
            }
            self.sink.take(complete).await?;
        }
        Ok(())
    }
}
