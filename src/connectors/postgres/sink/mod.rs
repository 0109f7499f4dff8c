//! The sink: rows and checkpoint commit in one transaction (protocol rules 76 and 77).

mod batch;
mod cell;
mod describe;
mod key;
mod layout;
mod mirror;
mod rounding;
mod setup;
mod statement;

use std::{
    collections::{BTreeMap, HashSet},
    time::Duration,
};

use embergrid_api::resource::{connection::PostgresConnection, warning::WarningKind};
use embergrid_catalog::Checkpoint;
use embergrid_types::{Error, Key, Result};
use futures_util::future::BoxFuture;
use tokio_postgres::types::Type;

use self::{
    layout::{Cells, parse_key},
    mirror::Mirror,
    setup::Tables,
    statement::Statement,
};
use super::{
    error::failed,
    session::{Server, Session},
};
use crate::{
    definition::SinkDefinition,
    fault::{Fallible, Fault},
    sink::{Change, Item, Op, Policy, Rejected, Rivals, Target},
    status::TaskStatus,
};

const POLICY: Policy = Policy {
    max_bytes: 4 << 20,
    max_age: Duration::from_millis(50),
    stores_checkpoint: true,
    commits_empty: true,
    is_fencing_durable: true,
};

/// The most changes of a refused key that are written one by one.
const RETRIED_CHANGES: usize = 8;

/// The settings of each transaction of a sink.
const TRANSACTION: &str = concat!(
    // The server ends the transaction of a task that has stalled, and so frees the checkpoint for its
    // successor.
    "SET LOCAL idle_in_transaction_session_timeout = '10s'; SET LOCAL lock_timeout = '30s';",
    // A deferred constraint would fail the commit, where no row can be blamed.
    "SET CONSTRAINTS ALL IMMEDIATE;",
    // A commit that a crash of the server undoes would look like a lost checkpoint.
    "SELECT set_config('synchronous_commit', 'local', true) WHERE current_setting('synchronous_commit') = 'off'"
);

/// Checks that the tables exist or can be created, and that they can be written. Returns the warnings about
/// the target.
pub(crate) async fn check_sink(
    sink: &SinkDefinition,
    connection: &PostgresConnection,
) -> Result<Option<String>> {
    let session = Server::new(&sink.options, connection)?.connect_pooled().await?;
    session.begin_pooled(&format!("{TRANSACTION}; SET LOCAL lock_timeout = '3s'")).await?;
    let tables = setup::prepare(&session, sink).await?;
    if tables.marks.is_some() {
        require_no_other_cluster(&session, sink, &tables).await?;
    }
    session.run("ROLLBACK").await?;
    Ok(tables
        .omitted
        .into_iter()
        .chain(tables.rounded)
        .chain(tables.diverted)
        .reduce(|a, b| format!("{a}; {b}")))
}

/// Refuses a mirror whose table another cluster writes to. Even an idle sink commits every 10 s.
async fn require_no_other_cluster(session: &Session, sink: &SinkDefinition, tables: &Tables) -> Result<()> {
    let foreign = format!(
        "SELECT 1 FROM {} WHERE target::oid = '{}' AND split_part(id, '_', 2) <> split_part($1, '_', 2) \
         AND committed_at > now() - interval '1 minute'",
        tables.checkpoints, tables.target_id
    );
    if !session.exists(&foreign, &[&sink.external_name()]).await? {
        return Ok(());
    }
    Err(Error::conflict(format!(
        "a sink of another cluster writes to the table {}, and a mirror deletes the rows of other writers",
        tables.target
    ))
    .hint("give this sink a table of its own, or stop the other one and wait for a minute"))
}

/// Connects, and creates the tables and columns that are missing.
pub(crate) async fn open_target(
    sink: &SinkDefinition,
    connection: &PostgresConnection,
    status: &TaskStatus,
) -> Fallible<Box<dyn Target>> {
    let session = Server::new(&sink.options, connection)?.connect_pooled().await?;
    session.begin_pooled(TRANSACTION).await?;
    let tables = setup::prepare(&session, sink).await?;
    // Before the commit, so that a sink that fails leaves no empty table.
    require_same_table(&session, sink, &tables).await?;
    session.run("COMMIT").await?;
    status.warn(WarningKind::OmittedColumn, tables.omitted.clone());
    status.warn(WarningKind::RoundedColumn, tables.rounded.clone());
    status.warn(WarningKind::DivertedRows, tables.diverted.clone());
    let id = sink.external_name();
    let mirror = |marks| Mirror::new(id.clone(), marks, Statement::delete(&tables.layout, &tables.own_rows));
    let mirror = tables.marks.clone().map(mirror);
    let sink = sink.clone();
    let tells_rivals = tables.find_rivals.is_some();
    Ok(Box::new(TableTarget { session, sink, id, tables, mirror, tells_rivals, sequence: 0, is_open: false }))
}

/// Fails if the sink has committed to another table of this name since its last reset, unless a user has
/// accepted that.
async fn require_same_table(session: &Session, sink: &SinkDefinition, tables: &Tables) -> Fallible<()> {
    let replaced = format!(
        "SELECT 1 FROM {} WHERE id = $1 AND generation = {} AND target::oid <> '{}'",
        tables.checkpoints, sink.entry.generation, tables.target_id
    );
    if sink.entry.may_skip || !session.exists(&replaced, &[&sink.external_name()]).await? {
        return Ok(());
    }
    let name = &sink.entry.connector.name;
    Err(Fault::Fatal(table_gone(sink).hint(format!(
        "`embergrid connector resume {name} --skip` goes on without the rows that it had; \
         `embergrid connector reset {name} --to earliest` writes the present rows again"
    ))))
}

fn table_gone(sink: &SinkDefinition) -> Error {
    Error::conflict(format!("the table `{}` was dropped or replaced", sink.entry.spec.location()))
}

struct TableTarget {
    session: Session,
    sink: SinkDefinition,
    /// The key of its row in `embergrid_sinks`.
    id: String,
    tables: Tables,
    mirror: Option<Mirror>,
    /// Whether the table tells the affinities of its rows. That ends when its column alters one by more than
    /// its case.
    tells_rivals: bool,
    /// The sequence number that was last read or committed.
    sequence: i64,
    /// Whether a transaction is open, and holds the lock of the checkpoint.
    is_open: bool,
}

impl Target for TableTarget {
    fn policy(&self) -> Policy {
        POLICY
    }

    fn rivals(&self) -> Option<Rivals> {
        self.tables.rivals.filter(|_| !self.tells_rivals)
    }

    fn has_stale_rows(&self) -> bool {
        self.mirror.as_ref().is_some_and(|mirror| mirror.has_stale_rows)
    }

    fn stored_rivals<'a>(&'a mut self, items: &'a [Item]) -> BoxFuture<'a, Fallible<Option<Vec<Key>>>> {
        Box::pin(async move { Ok(self.find_rivals(items).await?) })
    }

    fn read_checkpoint<'a>(
        &'a mut self,
        _: Option<&'a Checkpoint>,
    ) -> BoxFuture<'a, Fallible<Option<Checkpoint>>> {
        Box::pin(async { Ok(self.load().await?) })
    }

    fn write(&mut self, items: Vec<Item>) -> BoxFuture<'_, Fallible<Vec<Rejected>>> {
        Box::pin(async { Ok(self.write_items(items).await?) })
    }

    fn commit<'a>(
        &'a mut self,
        expected: Option<&'a Checkpoint>,
        next: &'a Checkpoint,
    ) -> BoxFuture<'a, Fallible<()>> {
        Box::pin(async move { Ok(self.store(expected, next).await?) })
    }
}

impl TableTarget {
    /// Reads the checkpoint. The lock makes it wait for a commit that is in flight.
    async fn load(&mut self) -> Result<Option<Checkpoint>> {
        self.session.begin_pooled(TRANSACTION).await?;
        let register = format!(
            "INSERT INTO {} (id, name) VALUES ($1, $2) ON CONFLICT DO NOTHING",
            self.tables.checkpoints
        );
        self.session.rows(&register, &[&self.id, &self.sink.entry.connector.name]).await?;
        let select = format!(
            "SELECT generation, sequence, token FROM {} WHERE id = $1 FOR SHARE",
            self.tables.checkpoints
        );
        let row = self.session.rows(&select, &[&self.id]).await?.pop().ok_or_else(superseded)?;
        self.session.run("COMMIT").await?;
        let generation: i64 = row.try_get(0).map_err(failed)?;
        self.sequence = row.try_get(1).map_err(failed)?;
        let damaged =
            |_| Error::invalid("the sink's row in `embergrid_sinks` has a number that is out of range");
        let checkpoint = Checkpoint {
            generation: generation.try_into().map_err(damaged)?,
            sequence: self.sequence.try_into().map_err(damaged)?,
            token: row.try_get(2).map_err(failed)?,
        };
        Ok((checkpoint.sequence > 0).then_some(checkpoint))
    }

    /// Opens a transaction unless one is open. It locks the checkpoint first, so that a stale task never
    /// locks a row.
    async fn begin(&mut self) -> Result<()> {
        if self.is_open {
            return Ok(());
        }
        self.session.begin_pooled(TRANSACTION).await?;
        let lock = format!(
            "SELECT generation, sweeping, to_regclass($1)::oid, {} FROM {} WHERE id = $2 AND sequence = {} FOR UPDATE",
            describe::signature_sql(),
            self.tables.checkpoints,
            self.sequence
        );
        let row =
            self.session.rows(&lock, &[&self.tables.target, &self.id]).await?.pop().ok_or_else(superseded)?;
        // The statements would go on with any table of that name. The next attempt decides whether the sink
        // fails.
        if row.try_get::<_, Option<u32>>(2).map_err(failed)? != Some(self.tables.target_id) {
            return Err(table_gone(&self.sink));
        }
        if row.try_get::<_, Vec<String>>(3).map_err(failed)? != self.tables.target_columns {
            return Err(Error::conflict(format!(
                "the columns of the table {} have changed",
                self.tables.target
            )));
        }
        if let Some(mirror) = &mut self.mirror {
            mirror.sweeping = row.try_get::<_, Vec<i32>>(1).map_err(failed)?.into_iter().collect();
            // The snapshots from before a reset will never be complete.
            if row.try_get::<_, i64>(0).map_err(failed)? != i64::from(self.sink.entry.generation) {
                mirror.clear(&self.session).await?;
            }
        }
        self.is_open = true;
        Ok(())
    }

    async fn find_rivals(&mut self, items: &[Item]) -> Result<Option<Vec<Key>>> {
        self.begin().await?;
        let Some(select) = &self.tables.find_rivals else { return Ok(None) };
        let map = &self.sink.map.map;
        let mut rows = Vec::new();
        let mut found = Vec::new();
        for change in items.iter().filter_map(Item::upsert) {
            rows.push(self.tables.layout.cells(map, &change.row)?);
        }
        // A key that the table refuses gets its dead letter from the upsert.
        batch::query(&self.session, select, &rows, &mut found).await?;
        self.tells_rivals &= found.iter().all(|row| row.try_get::<_, &str>(0).is_ok());
        let keys = found
            .iter()
            .filter_map(|row| parse_key(map.key_kind, &[row.try_get(0).ok(), row.try_get(1).ok()]));
        Ok(Some(keys.collect()))
    }

    async fn write_items(&mut self, items: Vec<Item>) -> Result<Vec<Rejected>> {
        self.begin().await?;
        let mut changes = Vec::new();
        let mut rejected = Vec::new();
        for item in items {
            let begun = match item {
                Item::Change(change) => {
                    changes.push(change);
                    continue;
                }
                Item::SnapshotBegin(partition) => Some(partition),
                Item::SnapshotEnd => None,
            };
            rejected.extend(self.write_changes(std::mem::take(&mut changes)).await?);
            match (&mut self.mirror, begun) {
                (Some(mirror), Some(partition)) => mirror.begin(&self.session, partition).await?,
                (Some(mirror), None) => mirror.sweep(&self.session, &self.sink, &self.tables).await?,
                (None, _) => {}
            }
        }
        rejected.extend(self.write_changes(changes).await?);
        Ok(rejected)
    }

    /// Writes the last change of each key. If the table refuses some, their keys go through their last
    /// changes in order: an earlier one may be valid, or free a unique value.
    async fn write_changes(&self, mut changes: Vec<Change>) -> Result<Vec<Rejected>> {
        changes.retain(|change| change.op != Op::Delete || self.mirror.is_some());
        // Each change may be another row of the table.
        if !self.tables.has_stable_key {
            return self.write_together(changes).await;
        }
        let last =
            |changes, count| batch::last_of_each_key(changes, count, |change: &Change| change.row.key());
        let rejected = self.write_together(last(changes.clone(), 1)).await?;
        let refused: HashSet<_> = rejected.iter().map(|one| one.change.row.key()).collect();
        changes.retain(|change| refused.contains(change.row.key()));
        if changes.len() == rejected.len() {
            return Ok(rejected);
        }
        // Only the outcome of a key's last change counts.
        let mut outcomes = BTreeMap::new();
        for change in last(changes, RETRIED_CHANGES) {
            let key = change.row.key().to_vec();
            outcomes.insert(key, self.write_together(vec![change]).await?);
        }
        Ok(outcomes.into_values().flatten().collect())
    }

    /// Writes changes in one statement for each kind. If the table has a stable key, they are of distinct
    /// rows.
    async fn write_together(&self, changes: Vec<Change>) -> Result<Vec<Rejected>> {
        let (deletes, upserts): (Vec<_>, Vec<_>) =
            changes.into_iter().partition(|change| change.op == Op::Delete);
        let mut rejected = Vec::new();
        // Deletes come first, for they may free a unique value that another row takes.
        if let Some(mirror) = &self.mirror {
            let refused = batch::execute(&self.session, &mirror.delete, &self.cells(&deletes)?).await?;
            rejected.extend(blame(&deletes, refused));
        }
        let rows = self.cells(&upserts)?;
        let refused = batch::execute(&self.session, &self.tables.upsert, &rows).await?;
        if let Some(mirror) = self.mirror.as_ref().filter(|mirror| !mirror.sweeping.is_empty()) {
            let taken = (0..rows.len()).filter(|at| refused.binary_search_by_key(at, |(at, _)| *at).is_err());
            let written: Vec<_> =
                taken.map(|at| (upserts[at].partition, &rows[at][..self.tables.layout.keys])).collect();
            mirror.mark(&self.session, &written).await?;
        }
        rejected.extend(blame(&upserts, refused));
        Ok(rejected)
    }

    fn cells<'a>(&'a self, changes: &'a [Change]) -> Result<Vec<Cells<'a>>> {
        changes.iter().map(|change| self.tables.layout.cells(&self.sink.map.map, &change.row)).collect()
    }

    async fn store(&mut self, expected: Option<&Checkpoint>, next: &Checkpoint) -> Result<()> {
        self.begin().await?;
        let update = format!(
            "UPDATE {} SET generation = {}, sequence = {}, token = $2, sweeping = $3, target = '{}'::oid, \
             committed_at = now() WHERE id = $1 AND sequence = {} RETURNING 1",
            self.tables.checkpoints,
            next.generation,
            next.sequence,
            self.tables.target_id,
            expected.map_or(0, |expected| expected.sequence)
        );
        let sweeping: Vec<i32> = self.mirror.iter().flat_map(|mirror| &mirror.sweeping).copied().collect();
        let parameters =
            [(&self.id as _, Type::TEXT), (&next.token as _, Type::TEXT), (&sweeping as _, Type::INT4_ARRAY)];
        if self.session.query_typed(&update, &parameters).await.map_err(failed)?.is_empty() {
            return Err(superseded());
        }
        self.session.run("COMMIT").await?;
        (self.sequence, self.is_open) = (next.sequence.cast_signed(), false);
        Ok(())
    }
}

fn blame(changes: &[Change], refused: Vec<(usize, Error)>) -> impl Iterator<Item = Rejected> {
    refused.into_iter().map(|(at, error)| Rejected { change: changes[at].clone(), error })
}

fn superseded() -> Error {
    Error::conflict("the sink's checkpoint in `embergrid_sinks` was changed by another task")
}
