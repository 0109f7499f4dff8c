//! Creates and extends the tables of a sink.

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

/// `sequence` is 0 before the first commit. `sweeping` lists the partitions of a mirror whose snapshot has
/// begun. `target` is the table of the last commit: a `regclass` is an OID, but is dumped and restored by
/// name.
const CHECKPOINTS: &str = "(id text PRIMARY KEY, name text NOT NULL, generation bigint NOT NULL DEFAULT 0, \
     sequence bigint NOT NULL DEFAULT 0, token text NOT NULL DEFAULT '', \
     sweeping integer[] NOT NULL DEFAULT '{}', target regclass, committed_at timestamptz)";

/// The tables of a sink, by their names in SQL. Its own ones are in the schema of the target.
pub(super) struct Tables {
    pub(super) target: String,
    /// The target without the tables that inherit from it, whose rows are not the sink's to delete.
    pub(super) own_rows: String,
    /// The OID of the target.
    pub(super) target_id: u32,
    /// The [signature](describe::signature) of the target. The statements cast to its types.
    pub(super) target_columns: Vec<String>,
    /// A warning of the map's columns that are not written.
    pub(super) omitted: Option<String>,
    /// A warning of the columns that lose precision.
    pub(super) rounded: Option<String>,
    /// A warning of a trigger that may write the rows to other tables.
    pub(super) diverted: Option<String>,
    /// The rows that share a key of the table, whether or not `find_rivals` tells them apart.
    pub(super) rivals: Option<Rivals>,
    pub(super) checkpoints: String,
    /// Only a mirror has it.
    pub(super) marks: Option<String>,
    pub(super) layout: Layout,
    pub(super) upsert: Statement,
    pub(super) find_rivals: Option<Statement>,
    /// Whether all changes of a row have the same key in the table.
    pub(super) has_stable_key: bool,
}

/// Prepares and tries the tables in the open transaction. A check rolls it back, and so changes nothing.
pub(super) async fn prepare(session: &Session, sink: &SinkDefinition) -> Result<Tables> {
    let location = sink.entry.spec.location();
    let schema =
        location.split_once('.').map(|(schema, _)| format!("{}.", quote(schema))).unwrap_or_default();
    // `IF NOT EXISTS` fails if two sessions create the same table at once.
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
        marks: (spec.removals == Removals::Delete).then(|| format!("{schema}embergrid_sink_marks")),
    };
    try_tables(session, &tables).await?;
    Ok(tables)
}

fn diversion(table: &str) -> String {
    format!(
        "the table {table} has children and a trigger before inserts: if that diverts rows to them, each update adds a \
         duplicate and removals miss them; use `PARTITION BY` instead"
    )
}

/// A user who names a `key` without the affinity vouches that rows keep theirs.
fn rivals(spec: &SinkSpec, key: &TableKey, candidates: &Candidates<'_>) -> Option<Rivals> {
    match candidates.map_key.iter().position(|name| !key.columns.contains(name))? {
        0 => candidates.time.is_none().then_some(Rivals::Distinct),
        _ => spec.key.is_none().then_some(Rivals::Moved),
    }
}

fn event_time(sink: &SinkDefinition) -> Option<&str> {
    let map = &sink.map.map;
    Some(&map.schema()?.columns()[map.time_column()?].name)
}

/// A mirror needs the map's key and affinity in the table: they tell which row a removal means, and its
/// partition.
fn choose_key(spec: &SinkSpec, layout: &Layout, candidates: &Candidates<'_>) -> Result<TableKey> {
    let Candidates { table, map_key, .. } = *candidates;
    let require = |columns: &[String], hint: &'static str| match columns
        .iter()
        .find(|name| layout.column(name).is_none())
    {
        Some(name) => Err(Error::invalid(format!("the table {table} has no column `{name}`")).hint(hint)),
        None => Ok(()),
    };
    let key = spec.key.as_ref().map_or_else(|| candidates.inferred(), |key| candidates.named(key));
    if key.is_err() && (spec.key.is_some() || candidates.indexes.is_empty()) {
        require(
            spec.key.as_deref().unwrap_or(map_key),
            "add it as part of the primary key, or name the columns of the table's key in `key`",
        )?;
    }
    let key = key?;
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

/// Creates the sink's own tables, and checks that it may write to all.
async fn try_tables(session: &Session, tables: &Tables) -> Result<()> {
    create_if_missing(session, &tables.checkpoints, CHECKPOINTS).await?;
    session.run(&format!("EXPLAIN UPDATE {} SET sequence = sequence", tables.checkpoints)).await?;
    batch::explain(session, &tables.upsert).await?;
    if let Some(marks) = &tables.marks {
        create_if_missing(session, marks, mirror::MARKS).await?;
        batch::explain(session, &Statement::delete(&tables.layout, &tables.own_rows)).await?;
    }
    Ok(())
}

async fn prepare_target(session: &Session, location: &str, layout: &Layout, key: &[String]) -> Result<Table> {
    let name = qualified(location)?;
    let statements = match Table::find(session, location).await? {
        None => vec![layout.create_table(&name, key), format!("COMMENT ON TABLE {name} IS '{MANAGED}'")],
        Some(table) if table.comment.as_deref() == Some(MANAGED) => {
            let new =
                layout.columns[layout.keys..].iter().filter(|column| table.column(&column.name).is_none());
            let add = |name_in_map: &str, kind: &str| {
                format!("ALTER TABLE {name} ADD COLUMN IF NOT EXISTS {} {kind}", quote(name_in_map))
            };
            new.map(|column| add(&column.name, &column.type_name)).collect()
        }
        Some(table) => return Ok(table),
    };
    layout.check_names()?;
    session.run(&statements.join("; ")).await?;
    Table::find(session, location).await?.ok_or_else(|| unexpected("no description of the new table"))
}

/// Looks first, since `CREATE TABLE IF NOT EXISTS` needs the privilege to create.
async fn create_if_missing(session: &Session, name: &str, columns: &str) -> Result<()> {
    if session.exists("SELECT 1 WHERE to_regclass($1) IS NULL", &[name]).await? {
        session.run(&format!("CREATE TABLE IF NOT EXISTS {name} {columns}")).await?;
    }
    Ok(())
}
