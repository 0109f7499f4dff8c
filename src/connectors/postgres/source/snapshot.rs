//! The snapshot: the rows that the table has after the slot was created.
//!
//! Its split counts the rows, and is replaced by each attempt. A complete snapshot is marked by the watermark [`COMPLETE`] and
//! not in the catalog: a power loss that takes rows then takes the mark too, and the snapshot is read again.

use std::pin::Pin;

use futures_util::TryStreamExt;
use tokio_postgres::{SimpleQueryMessage, SimpleQueryStream};

use super::{Reading, changes::item, overlap::Overlap, rows::Layout};
use crate::{
    decode::{MAX_RECORD_BYTES, Metadata, too_long},
    definition::SourceDefinition,
    fault::{Fallible, Fault},
    postgres::{
        error::failed,
        session::Session,
        table::{Table, quote},
    },
    source::{Item, SourceTask, SplitWriter},
};
use embergrid_base::types::{Error, Offset, Result, SplitId, Timestamp};
use embergrid_core::catalog::{Split, SplitChange};

/// The watermark of a partition that has all its rows of the snapshot.
pub(super) const COMPLETE: Offset = Offset::new(i64::MAX as u64);
const IDENTITY: &str = "snapshot:";
const BATCH_ROWS: usize = 1024;
const BATCH_BYTES: usize = 256 << 10;
/// The characters that are read of each column of an oversized row. The most columns that a table can have then fit a record.
const HEAD_CHARS: usize = 512;

/// The split of an attempt. That of attempt 0 never has records: it says that a snapshot is due. `visible` describes its
/// [`Overlap`] with the stream.
pub(super) fn split(location: &str, attempt: u64, visible: &str) -> Split {
    Split {
        name: format!("{location}/snapshot"),
        identity: format!("{IDENTITY}{attempt}:{visible}"),
        start: Offset::ZERO,
    }
}

/// The number of a split's attempt; none if it is not a snapshot.
pub(super) fn attempt(split: &Split) -> Option<u64> {
    split.identity.strip_prefix(IDENTITY)?.split_once(':')?.0.parse().ok()
}

/// The transactions that the stream must leave out. None if rows may repeat: it then has to remove those of earlier attempts.
pub(super) fn overlap(task: &SourceTask) -> Option<Overlap> {
    let (_, split, _) = find(task).filter(|_| !may_repeat(&task.definition))?;
    Overlap::parse(split.identity.strip_prefix(IDENTITY)?.split_once(':')?.1)
}

/// Whether rows may be read twice. In a rolling map, one that has expired in between would be a second event.
pub(super) fn may_repeat(source: &SourceDefinition) -> bool {
    let map = &source.map.map;
    map.rolling.is_none() || (map.expiry.ttl_ms.is_none() && map.expiry.max_idle_ms.is_none())
}

/// Commits the snapshot, unless it is complete. The writer has to be kept, so that its mark reaches all partitions.
pub(super) async fn run(
    task: &SourceTask,
    session: &Session,
    reading: &Reading<'_>,
) -> Fallible<Option<SplitWriter>> {
    let Some((id, earlier, attempts)) = find(task) else { return Ok(None) };
    if task.open(id, &earlier).await?.start() == COMPLETE {
        return Ok(None);
    }
    if attempts > 0 && !may_repeat(reading.source) {
        let name = &reading.source.entry.connector.name;
        let error = Error::conflict(
            "the snapshot was interrupted, and its expired rows would count twice in rolling features",
        );
        return Err(Fault::Fatal(error.hint(format!(
            "`embergrid connector reset {name} --to earliest --force` reads it again; `embergrid connector resume {name} --skip` goes on without the rest"
        ))));
    }
    let visible = Overlap::begin(session, &reading.table).await?;
    let mut scan = Scan::begin(session, reading, None, Some(task.now())).await?;
    let mut items = scan.next_batch().await?;
    let open =
        if items.is_empty() { Vec::new() } else { vec![split(reading.location(), attempts + 1, &visible)] };
    task.change_splits(SplitChange { close: vec![id], open, ..SplitChange::default() }).await?;
    if items.is_empty() {
        session.run("COMMIT").await?;
        return Ok(None);
    }
    let (id, split, _) = find(task)
        .filter(|(_, _, attempt)| *attempt == attempts + 1)
        .ok_or_else(|| Error::unavailable("another node has taken over the snapshot"))?;
    let writer = task.open(id, &split).await?;
    while !items.is_empty() {
        writer.send(items).await;
        items = scan.next_batch().await?;
    }
    writer.advance(COMPLETE);
    // Splits have no order among each other, and no row of the snapshot may overwrite a change.
    writer.settle(COMPLETE).await;
    session.run("COMMIT").await?;
    Ok(Some(writer))
}

/// The open split of the snapshot, with its attempt.
pub(super) fn find(task: &SourceTask) -> Option<(SplitId, Split, u64)> {
    task.source().splits.iter().find_map(|(id, split)| Some((*id, split.clone(), attempt(split)?)))
}

/// A query of the table's rows. They are read from the socket as they are taken.
pub(super) struct Scan<'a> {
    reading: &'a Reading<'a>,
    layout: Layout,
    /// None after the last row.
    rows: Option<Pin<Box<SimpleQueryStream>>>,
    time: Option<Timestamp>,
    count: u64,
}

impl<'a> Scan<'a> {
    /// Reads any `limit` rows, or else all, which for a rolling map are sorted by event time. `time` is their `@time`.
    pub(super) async fn begin(
        session: &Session,
        reading: &'a Reading<'a>,
        limit: Option<usize>,
        time: Option<Timestamp>,
    ) -> Result<Self> {
        let layout = reading.table_layout();
        let tail = match limit {
            Some(limit) => format!("LIMIT {limit}"),
            None => event_time(reading).map(|time| format!("ORDER BY {time}")).unwrap_or_default(),
        };
        // With a policy that hides rows, the query fails instead of leaving them out.
        session.run("SET row_security = off; SET statement_timeout = 0").await?;
        let query = format!("{} {tail}", select(&reading.table, &layout));
        let rows = Some(Box::pin(session.simple_query_raw(&query).await.map_err(failed)?));
        Ok(Scan { reading, layout, rows, time, count: 0 })
    }

    /// The next records; none at the end.
    pub(super) async fn next_batch(&mut self) -> Result<Vec<Item>> {
        let (mut items, mut bytes) = (Vec::new(), 0);
        let (mapping, topic) = (&self.reading.mapping, self.reading.location());
        while items.len() < BATCH_ROWS
            && bytes < BATCH_BYTES
            && let Some(rows) = &mut self.rows
        {
            match rows.try_next().await.map_err(failed)? {
                Some(SimpleQueryMessage::Row(cells)) => {
                    let is_oversized = matches!(cells.try_get(0), Ok(Some("t")));
                    let cells =
                        (1..cells.len()).map(|at| cells.try_get(at).ok().flatten().map(str::as_bytes));
                    let row = self.layout.row(cells);
                    let metadata = Metadata { key: None, time: self.time, topic, id: None };
                    let decoded = if is_oversized { Err(too_long()) } else { mapping.write(&metadata, &row) };
                    (self.count, bytes) = (self.count + 1, bytes + row.size());
                    items.push(item(Offset::new(self.count), decoded, &row));
                }
                Some(_) => {}
                None => self.rows = None,
            }
        }
        Ok(items)
    }
}

/// Selects from the table, as `t`, whether a row is oversized, and then the text of each column, or null if no input reads it.
/// The server cuts an oversized row, because the client would hold all of it in memory.
fn select(table: &Table, layout: &Layout) -> String {
    let (mut texts, mut size, mut cells) = (Vec::new(), String::from("0::bigint"), String::new());
    for (at, column) in table.columns.iter().enumerate() {
        if !layout.reads(at) {
            cells.push_str(", NULL");
            continue;
        }
        // `concat` gives the text that the stream has; a cast may not. `IS NULL` also holds for a composite of nulls.
        let value = format!("t.{}", quote(&column.name));
        texts.push(format!("CASE WHEN num_nulls({value}) = 0 THEN concat({value}) END AS c{at}"));
        size += &format!(" + coalesce(octet_length(convert_to(texts.c{at}, 'UTF8')), 0)");
        cells +=
            &format!(", CASE WHEN size.is_over THEN left(texts.c{at}, {HEAD_CHARS}) ELSE texts.c{at} END");
    }
    // `OFFSET 0` keeps the planner from computing a text or the size again for each use.
    format!(
        "SELECT size.is_over{cells} FROM {} AS t, LATERAL (SELECT {} OFFSET 0) AS texts, \
         LATERAL (SELECT {size} > {MAX_RECORD_BYTES} AS is_over OFFSET 0) AS size",
        table.own_rows(),
        texts.join(", ")
    )
}

/// The SQL expression of a rolling map's event time, if the table has it in a column or in a document.
fn event_time(reading: &Reading<'_>) -> Option<String> {
    let time = &reading.source.map.map.rolling.as_ref()?.time;
    let field = reading.source.entry.spec.columns.get(time).unwrap_or(time);
    if reading.table.column(field).is_some() {
        return Some(format!("t.{}", quote(field)));
    }
    let (column, path) = field.split_once('.')?;
    let document = format!("to_jsonb(t.{})", quote(&reading.table.column(column)?.name));
    Some(path.split('.').fold(document, |value, step| format!("{value} -> '{}'", step.replace('\'', "''"))))
}
