//! The source: it creates the slot, then reads the snapshot, then streams.

mod changes;
mod check;
mod overlap;
mod position;
mod probe;
mod replication;
mod rows;
mod slot;
mod snapshot;
mod stream;

use std::time::Duration;

use self::{
    rows::{Domains, Layout},
    slot::Slot,
    snapshot::Scan,
};
use super::{
    session::{Server, Session},
    table::Table,
};
use crate::{
    adapter::Checked,
    decode::Mapping,
    definition::SourceDefinition,
    fault::{Fallible, Fault},
    source::{SourceTask, SplitWriter},
    status::TaskStatus,
};
use embergrid_api::resource::{connection::PostgresConnection, source::Start};
use embergrid_base::types::{Error, Offset, Result, SplitId, Timestamp};
use embergrid_core::catalog::{Seek, Split, SplitChange};

/// Checks the server, the role and the table. Returns up to `preview` of the table's rows.
pub(crate) async fn check_source(
    source: &SourceDefinition,
    connection: &PostgresConnection,
    preview: usize,
) -> Result<Checked> {
    let spec = &source.entry.spec;
    if spec.start == Start::Earliest && spec.columns.values().any(|field| field == "@id") {
        return Err(Error::invalid("the rows of a snapshot have no `@id`")
            .hint("take the key from a column of the table, or set `start = \"latest\"`"));
    }
    let session = Server::new(&source.options, connection)?.connect().await?;
    session.run("SET lock_timeout = '3s'").await?;
    let reading = Reading::new(&session, source).await?.ok_or_else(|| no_table(source))?;
    check::server(&session, &reading, &connection.user).await?;
    check::table(&session, &reading).await?;
    let warning = check::unique_key(&session, &reading).await?;
    let items =
        Scan::begin(&session, &reading, Some(preview), Some(PREVIEW_TIME)).await?.next_batch().await?;
    Ok(Checked { items, warning })
}

/// The `@time` of a preview's rows. A check has no clock.
const PREVIEW_TIME: Timestamp = Timestamp(0);

/// Reads a table until an error.
pub(crate) async fn run_source(task: &SourceTask, connection: &PostgresConnection) -> Fallible<()> {
    let source = &task.definition;
    let server = Server::new(&source.options, connection)?;
    let session = server.connect().await?;
    let Some(reading) = Reading::new(&session, source).await? else {
        return Err(if task.seek().is_some() { no_table(source).into() } else { slot_lost(task) });
    };
    // Not only for us: without a replica identity, a published table refuses updates.
    check::table(&session, &reading).await?;
    let slot = Slot::new(&session, source);
    if let Some(seek) = task.seek() {
        // A stale task must not drop the slot of its successor.
        task.require_lease()?;
        let change = match seek {
            Seek::To(start) => begin(&reading, &slot, start).await?,
            Seek::Skip => skip(task, &reading, &slot).await?,
        };
        task.change_splits(change).await?;
    }
    let (id, split) = find_stream(task).ok_or_else(|| slot_lost(task))?;
    let writer = task.open(id, &split).await?;
    let described_lsn = verify(task, &slot, &writer).await?;
    if described_lsn < writer.furthest().major {
        return give_up_rewound(task, &slot).await;
    }
    task.status.update(|observed| observed.warnings = Vec::from_iter(check::absent_columns(&reading)));
    task.status.connected();
    let _snapshot = snapshot::run(task, &session, &reading).await?;
    stream::run(task, &server, &reading, &slot, &writer, described_lsn).await
}

/// Measures the WAL that the slot keeps, for ever. It holds no session in between, which would be in the way of the
/// maintenance for which a source is paused.
pub(crate) async fn watch_source(
    source: &SourceDefinition,
    connection: &PostgresConnection,
    status: &TaskStatus,
) {
    loop {
        let measured = async {
            let session = Server::new(&source.options, connection)?.connect().await?;
            Slot::new(&session, source).wal_bytes().await
        };
        // A running source reports the same errors.
        let wal_bytes = measured.await.ok().flatten();
        status.update(|observed| observed.wal_bytes = wal_bytes);
        tokio::time::sleep(WATCH_INTERVAL).await;
    }
}

const WATCH_INTERVAL: Duration = Duration::from_secs(5);

/// Drops the slot and the publication of a source that was deleted.
pub(crate) async fn clean_up_source(
    source: &SourceDefinition,
    connection: &PostgresConnection,
) -> Result<()> {
    let removed = async {
        let session = Server::new(&source.options, connection)?.connect().await?;
        Slot::new(&session, source).remove().await
    };
    let name = source.external_name();
    let remedy =
        format!("it keeps WAL: run `SELECT pg_drop_replication_slot('{name}'); DROP PUBLICATION {name}`");
    removed.await.map_err(|error| error.hint(remedy))
}

/// A source with its table: all that is needed to decode rows.
struct Reading<'a> {
    source: &'a SourceDefinition,
    table: Table,
    mapping: Mapping,
    domains: Domains,
}

impl<'a> Reading<'a> {
    /// None if the table does not exist.
    async fn new(session: &Session, source: &'a SourceDefinition) -> Result<Option<Self>> {
        let Some(table) = Table::find(session, source.entry.spec.location()).await? else { return Ok(None) };
        let domains = Domains::load(session).await?;
        Ok(Some(Reading { source, table, domains, mapping: Mapping::new(source)? }))
    }

    fn location(&self) -> &'a str {
        self.source.entry.spec.location()
    }

    fn layout(&self, columns: &[(&str, u32)]) -> Layout {
        Layout::new(&self.mapping, &self.domains, columns)
    }

    fn table_layout(&self) -> Layout {
        let columns = self.table.columns.iter().map(|column| (column.name.as_str(), column.type_id));
        self.layout(&columns.collect::<Vec<_>>())
    }
}

/// Creates the slot. Returns the splits of a source that begins at `start`.
async fn begin(reading: &Reading<'_>, slot: &Slot<'_>, start: Start) -> Fallible<SplitChange> {
    if let Start::At(_) = start {
        let name = &reading.source.entry.connector.name;
        let remedy = format!("run `embergrid connector reset {name} --to earliest`, or `--to latest`");
        return Err(Fault::Fatal(Error::invalid("a PostgreSQL source cannot start at a time").hint(remedy)));
    }
    let mut open = vec![new_stream(reading, slot).await?];
    open.extend((start == Start::Earliest).then(|| snapshot::split(reading.location(), 0, "")));
    Ok(SplitChange { open, ..SplitChange::default() })
}

/// Gives up what is missing: the changes that the slot no longer has, a `TRUNCATE`, a snapshot that may not be repeated.
async fn skip(task: &SourceTask, reading: &Reading<'_>, slot: &Slot<'_>) -> Result<SplitChange> {
    let mut change = SplitChange::default();
    match (find_stream(task), slot.state().await?) {
        (Some((id, split)), Some(state)) => {
            let kept = position::past_truncate(task.positions(id, &split).await?.kept);
            change.skip.push((id, kept.max(Offset::new(state.confirmed))));
        }
        (stream, _) => {
            change.close.extend(stream.map(|(id, _)| id));
            change.open.push(new_stream(reading, slot).await?);
        }
    }
    if let Some((id, split, attempts)) = snapshot::find(task) {
        let is_complete = task.positions(id, &split).await?.kept == snapshot::COMPLETE;
        // The split records the overlap with its stream. A new slot has none, and a restored database reuses its LSNs.
        if is_complete && change.open.is_empty() {
            change.skip.push((id, snapshot::COMPLETE));
        } else if is_complete || (attempts > 0 && !snapshot::may_repeat(reading.source)) {
            change.close.push(id);
        }
    }
    Ok(change)
}

async fn new_stream(reading: &Reading<'_>, slot: &Slot<'_>) -> Result<Split> {
    let lsn = slot.create(&reading.table).await?;
    Ok(Split {
        name: reading.location().to_owned(),
        identity: format!("slot:{lsn}"),
        start: Offset::new(lsn),
    })
}

fn find_stream(task: &SourceTask) -> Option<(SplitId, Split)> {
    let source = task.source();
    source
        .splits
        .iter()
        .find(|(_, split)| snapshot::attempt(split).is_none())
        .map(|(id, split)| (*id, split.clone()))
}

/// Fails unless the slot has all changes that the writer wants. Returns the end of the WAL.
async fn verify(task: &SourceTask, slot: &Slot<'_>, writer: &SplitWriter) -> Fallible<u64> {
    let state = slot.state().await?.ok_or_else(|| slot_lost(task))?;
    if state.confirmed > writer.start().major {
        return Err(missing(task, "the replication slot has moved past changes that the map does not have"));
    }
    Ok(state.end)
}

/// Fails because the WAL ends before a watermark, so that new changes would be skipped as repeats. It drops the slot: once the
/// WAL has grown back, nothing else would tell a later attempt.
async fn give_up_rewound(task: &SourceTask, slot: &Slot<'_>) -> Fallible<()> {
    task.require_lease()?;
    slot.remove().await?;
    Err(missing(
        task,
        "the database has lost changes that were already read, as by a restore from a disk snapshot",
    ))
}

fn slot_lost(task: &SourceTask) -> Fault {
    let slot = task.definition.external_name();
    missing(
        task,
        &format!("the replication slot `{slot}` is lost, or its publication or its table was dropped"),
    )
}

fn missing(task: &SourceTask, problem: &str) -> Fault {
    let name = &task.definition.entry.connector.name;
    Fault::Fatal(Error::conflict(problem.to_owned()).hint(format!(
        "`embergrid connector resume {name} --skip` goes on with the next change, and leaves the map as it is; \
         `embergrid connector reset {name} --to earliest` reads the table again but removes no row, so empty the map first"
    )))
}

fn no_table(source: &SourceDefinition) -> Error {
    Error::invalid(format!("the table `{}` does not exist", source.entry.spec.location()))
        .hint("check `table` and the connection's `database`; names are case-sensitive")
}
