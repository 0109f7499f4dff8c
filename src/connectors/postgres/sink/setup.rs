//! Prepares the tables of a sink, when it is checked and whenever its task connects.
//!
//! [`prepare`] creates the target table or adds the map's new columns to it, chooses its key, and builds the
//! statements that write to it. It also creates the sink's own tables: `embergrid_sinks` for checkpoints and,
//! for a *mirror* (a sink with `removals = "delete"`), `embergrid_sink_marks` for the keys that a snapshot
//! has written.
//!
//! A checkpoint is the position from which the sink resumes. The *map's key* (`map_key`) is the key column
//! and then, if the map has one, its *affinity*: the column that chooses a row's partition of the grid.

use embergrid_api::resource::sink::{Removals, SinkSpec};
use embergrid_types::{Error, Result};

use super::{
    batch, describe,
    key::{Candidates, TableKey},
    layout::Layout,
    mirror, rounding,
    statement::{Statement, Upsert},
};
use crate::{
    definition::SinkDefinition,
    postgres::{
        error::unexpected,
        session::Session,
        table::{Table, qualified, quote},
    },
    sink::Rivals,
};

/// The comment of a table that a sink has created. Only such a table gets new columns.
const MANAGED: &str = "Created by an Embergrid sink, which adds the new columns of its map.";

/// The columns of `embergrid_sinks`, which has one row for each sink.
///
/// `sequence` is 0 before the first commit. `sweeping` lists the partitions of a mirror whose snapshot has
/// begun. `target` is the table of the last commit: a `regclass` is an OID, but is dumped and restored by
/// name.
const CHECKPOINTS: &str = "(id text PRIMARY KEY, name text NOT NULL, generation bigint NOT NULL DEFAULT 0, \
     sequence bigint NOT NULL DEFAULT 0, token text NOT NULL DEFAULT '', \
     sweeping integer[] NOT NULL DEFAULT '{}', target regclass, committed_at timestamptz)";

/// The tables of a sink, by their names in SQL, with its statements and warnings. The sink's own tables are
/// in the schema of the target.
pub(super) struct Tables {
    pub(super) target: String,
    /// The target without the tables that inherit from it, whose rows are not the sink's to delete.
    pub(super) own_rows: String,
    /// The OID of the target.
    pub(super) target_id: u32,
    /// The [signature](describe::signature) of the target. The statements cast to its types.
    pub(super) target_columns: Vec<String>,
    /// A warning about the map's columns that are not written.
    pub(super) omitted: Option<String>,
    /// A warning about the columns that lose precision.
    pub(super) rounded: Option<String>,
    /// A warning about a trigger that may write the rows to other tables.
    pub(super) diverted: Option<String>,
    /// The kind of rows of the map that can share a key of the table, whether or not `find_rivals` tells them
    /// apart.
    pub(super) rivals: Option<Rivals>,
    /// The table `embergrid_sinks`.
    pub(super) checkpoints: String,
    /// The table `embergrid_sink_marks`, which only a mirror has.
    pub(super) progress_table: Option<String>,
    pub(super) layout: Layout,
    pub(super) upsert: Statement,
    /// See [`Statement::find_rivals`].
    pub(super) find_rivals: Option<Statement>,
    /// Whether all changes of a row have the same key in the table.
    pub(super) has_stable_key: bool,
}

/// Prepares the tables in the open transaction, and tries the statements on them. A check of the sink rolls
/// that transaction back, and so changes nothing.
pub(super) async fn prepare(session: &Session, sink: &SinkDefinition) -> Result<Tables> {
    let location = sink.entry.spec.location();
    let schema =
        location.split_once('.').map(|(schema, _)| format!("{}.", quote(schema))).unwrap_or_default();

    // Sinks prepare one at a time, because `IF NOT EXISTS` fails if two sessions create the same table at
    // once.
    session.run("SELECT pg_advisory_xact_lock(hashtext('embergrid_sinks'))").await?;

    let spec = &sink.entry.spec;
    let layout = Layout::of_map(&sink.map.map);
    let map_key: Vec<_> = layout.key_columns().iter().map(|column| column.name.clone()).collect();
    let table = prepare_target(session, location, &layout, spec.key.as_ref().unwrap_or(&map_key)).await?;
    let omitted = layout.omissions(&table)?;
    let layout = layout.within(&table);

    let time = event_time(sink).filter(|time| layout.column(time).is_some());
    let mut indexes = describe::unique_indexes(session, &table).await?;
    indexes.retain(|index| index.iter().all(|name| layout.column(name).is_some()));
    let partitioning = describe::partitioning(session, &table).await?;
    let candidates = Candidates {
        table: &table.name,
        indexes: &indexes,
        partitioning: &partitioning,
        map_key: &map_key,
        time,
    };
    let key = choose_key(spec, &layout, &candidates)?;

    let own_rows = describe::own_rows(session, &table).await?;
    let declared = describe::declared_types(session, &table).await?;
    let tables = Tables {
        target_columns: describe::signature(session, &table).await?,
        omitted,
        diverted: describe::may_divert_rows(session, &table).await?.then(|| diversion(&table.name)),
        rivals: rivals(spec, &key, &candidates),
        find_rivals: Statement::find_rivals(&layout, &key, &own_rows, &declared),
        rounded: rounding::warning(&table.name, &layout, &declared),
        upsert: Upsert { layout: &layout, key: &key, map_key: &map_key, time }
            .statement(&table.name, &own_rows),
        has_stable_key: key.columns.iter().all(|name| map_key.contains(name)),
        layout,
        own_rows,
        target: table.name,
        target_id: table.id,
        checkpoints: format!("{schema}embergrid_sinks"),
        progress_table: (spec.removals == Removals::Delete).then(|| format!("{schema}embergrid_sink_marks")),
    };

    try_tables(session, &tables).await?;
    Ok(tables)
}

/// The text of the warning [`Tables::diverted`].
fn diversion(table: &str) -> String {
    format!(
        "the table {table} has children and a trigger before inserts: if that diverts rows to them, each \
         update adds a duplicate and removals miss them; use `PARTITION BY` instead"
    )
}

/// The kind of rows of the map that would overwrite each other in the table in no defined order, if any.
fn rivals(spec: &SinkSpec, key: &TableKey, candidates: &Candidates<'_>) -> Option<Rivals> {
    let first_lacking = candidates.map_key.iter().position(|name| !key.columns.contains(name))?;
    if first_lacking == 0 {
        // The table's key lacks the map's key. With an event time, the upsert keeps the latest of the rows.
        candidates.time.is_none().then_some(Rivals::Distinct)
    } else {
        // It lacks only the affinity. A user who names such a `key` vouches that rows keep their affinity.
        spec.key.is_none().then_some(Rivals::Moved)
    }
}

/// The name of the map's column of event time.
fn event_time(sink: &SinkDefinition) -> Option<&str> {
    let map = &sink.map.map;
    Some(&map.schema()?.columns()[map.time_column()?].name)
}

/// Chooses the key of the table, and checks that the table has the columns that the sink needs.
fn choose_key(spec: &SinkSpec, layout: &Layout, candidates: &Candidates<'_>) -> Result<TableKey> {
    let Candidates { table, map_key, .. } = *candidates;
    let require = |columns: &[String], hint: &'static str| match columns
        .iter()
        .find(|name| layout.column(name).is_none())
    {
        Some(name) => Err(Error::invalid(format!("the table {table} has no column `{name}`")).hint(hint)),
        None => Ok(()),
    };

    let key = match &spec.key {
        Some(named) => candidates.named(named),
        None => candidates.inferred(),
    };
    // If an index is missing because its column is, the error names the column.
    if key.is_err() && (spec.key.is_some() || candidates.indexes.is_empty()) {
        require(
            spec.key.as_deref().unwrap_or(map_key),
            "add it as part of the primary key, or name the columns of the table's key in `key`",
        )?;
    }
    let key = key?;

    // A mirror needs the map's key and affinity in the table: they identify the row to delete, and determine
    // its partition.
    if spec.removals == Removals::Delete {
        require(map_key, "add it: `removals = \"delete\"` finds rows by the map's key and affinity")?;
        if let Some(name) = key.columns.iter().find(|name| !map_key.contains(name)) {
            return Err(Error::invalid(format!(
                "the key of the table {table} has `{name}`, which may change in a row"
            ))
            .hint("with `removals = \"delete\"`, give the table a unique index on the map's key"));
        }
    }
    Ok(key)
}

/// Creates the sink's own tables, and checks that the role may write to the checkpoints and the target.
/// `EXPLAIN` checks the privileges of a statement without running it.
async fn try_tables(session: &Session, tables: &Tables) -> Result<()> {
    create_if_missing(session, &tables.checkpoints, CHECKPOINTS).await?;
    session.run(&format!("EXPLAIN UPDATE {} SET sequence = sequence", tables.checkpoints)).await?;
    batch::explain(session, &tables.upsert).await?;
    if let Some(progress_table) = &tables.progress_table {
        create_if_missing(session, progress_table, mirror::PROGRESS_COLUMNS).await?;
        batch::explain(session, &Statement::delete(&tables.layout, &tables.own_rows)).await?;
    }
    Ok(())
}

/// Creates the target table if it is missing, or adds the map's new columns if a sink has created it. Any
/// other table is left as it is.
async fn prepare_target(session: &Session, location: &str, layout: &Layout, key: &[String]) -> Result<Table> {
    let name = qualified(location)?;
    let statements = match Table::find(session, location).await? {
        None => vec![layout.create_table(&name, key), format!("COMMENT ON TABLE {name} IS '{MANAGED}'")],
        Some(table) if table.comment.as_deref() == Some(MANAGED) => {
            let mut statements = Vec::new();
            for column in &layout.columns[layout.keys..] {
                if table.column(&column.name).is_none() {
                    let kind = &column.type_name;
                    statements.push(format!(
                        "ALTER TABLE {name} ADD COLUMN IF NOT EXISTS {} {kind}",
                        quote(&column.name)
                    ));
                }
            }
            statements
        }
        Some(table) => return Ok(table),
    };

    layout.check_names()?;
    session.run(&statements.join("; ")).await?;
    Table::find(session, location).await?.ok_or_else(|| unexpected("no description of the new table"))
}

/// Creates a table unless it exists. It checks that first, since `CREATE TABLE IF NOT EXISTS` needs the
/// privilege to create even if the table exists.
async fn create_if_missing(session: &Session, name: &str, columns: &str) -> Result<()> {
    if session.exists("SELECT 1 WHERE to_regclass($1) IS NULL", &[name]).await? {
        session.run(&format!("CREATE TABLE IF NOT EXISTS {name} {columns}")).await?;
    }
    Ok(())
}
