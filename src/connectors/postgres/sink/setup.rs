//! Creates and extends the tables of a sink.

use tokio_postgres::types::ToSql;

use super::{cell::Cell, layout::Layout, mirror};
use crate::{
    definition::SinkDefinition,
    postgres::{
        error::{failed, unexpected},
        session::Session,
        table::{Table, qualified, quote},
    },
};
use embergrid_api::resource::sink::Removals;
use embergrid_base::types::Result;

/// The comment of a table that a sink has created. Only such a table gets new columns.
const MANAGED: &str = "Created by an Embergrid sink, which adds the new columns of its map.";

/// `sequence` is 0 before the first commit. `sweeping` lists the partitions of a mirror whose snapshot has begun. `target` is
/// the table of the last commit: a `regclass` is an OID, but is dumped and restored by name.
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
    /// `NAME:TYPE_OID` of all writable columns of the target, in order. The prepared statements cast to these types.
    pub(super) target_columns: Vec<String>,
    /// Names the columns of the map that are not written, or are rounded.
    pub(super) warning: Option<String>,
    pub(super) checkpoints: String,
    /// Only a mirror has it.
    pub(super) marks: Option<String>,
    pub(super) layout: Layout,
}

/// Begins a transaction, and prepares and tries the tables in it. A check rolls it back, and so changes nothing.
pub(super) async fn prepare(session: &Session, sink: &SinkDefinition) -> Result<Tables> {
    let location = sink.entry.spec.location();
    let schema =
        location.split_once('.').map(|(schema, _)| format!("{}.", quote(schema))).unwrap_or_default();
    // `IF NOT EXISTS` fails if two sessions create the same table at once.
    session.run("BEGIN; SELECT pg_advisory_xact_lock(hashtext('embergrid_sinks'))").await?;
    let layout = Layout::of_map(&sink.map.map);
    let table = prepare_target(session, location, &layout).await?;
    let is_mirror = sink.entry.spec.removals == Removals::Delete;
    let tables = Tables {
        warning: layout
            .omissions(&table)?
            .into_iter()
            .chain(layout.roundings(&table))
            .reduce(|a, b| format!("{a}; {b}")),
        layout: layout.within(&table)?,
        own_rows: table.own_rows(),
        target_columns: table
            .columns
            .into_iter()
            .map(|column| format!("{}:{}", column.name, column.type_id))
            .collect(),

        target: table.name,
        target_id: table.id,
        checkpoints: format!("{schema}embergrid_sinks"),
        marks: is_mirror.then(|| format!("{schema}embergrid_sink_marks")),
    };
    create_if_missing(session, &tables.checkpoints, CHECKPOINTS).await?;
    explain(session, &format!("UPDATE {} SET sequence = sequence", tables.checkpoints), 0).await?;
    explain(session, &tables.layout.upsert(&tables.target), tables.layout.columns.len()).await?;
    if let Some(marks) = &tables.marks {
        create_if_missing(session, marks, mirror::MARKS).await?;
        explain(session, &tables.layout.delete(&tables.own_rows), tables.layout.keys).await?;
    }
    Ok(tables)
}

async fn prepare_target(session: &Session, location: &str, layout: &Layout) -> Result<Table> {
    let name = qualified(location)?;
    let statements = match Table::find(session, location).await? {
        None => vec![layout.create_table(&name), format!("COMMENT ON TABLE {name} IS '{MANAGED}'")],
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

/// Plans a statement without running it, which checks privileges and the unique index.
async fn explain(session: &Session, statement: &str, arrays: usize) -> Result<()> {
    let empty: Vec<Cell<'_>> = Vec::new();
    let parameters = vec![&empty as &(dyn ToSql + Sync); arrays];
    session.query(&format!("EXPLAIN {statement}"), &parameters).await.map(drop).map_err(failed)
}
