//! Queries of the server's catalog about the table of a sink: its columns, indexes, partitioning and
//! triggers. A sink writes the changes of a map to that table. It runs these queries when it connects, to
//! choose its statements and its warnings.

use embergrid_types::Result;

use crate::postgres::{
    error::failed,
    session::Session,
    table::{Table, WRITABLE_COLUMN},
};

/// An expression for the names and types of the columns of the table `$1`, by which a sink notices
/// `ALTER TABLE`.
pub(super) fn signature_sql() -> String {
    format!(
        "ARRAY(SELECT concat_ws(':', attname, atttypid, atttypmod) FROM pg_attribute \
         WHERE attrelid = to_regclass($1) AND {WRITABLE_COLUMN} ORDER BY attnum)"
    )
}

/// The present value of [`signature_sql`].
pub(super) async fn signature(session: &Session, table: &Table) -> Result<Vec<String>> {
    session.values(&format!("SELECT unnest({})", signature_sql()), &[&table.name]).await
}

/// The columns of each unique index that `ON CONFLICT` can use, without those of `INCLUDE`.
pub(super) async fn unique_indexes(session: &Session, table: &Table) -> Result<Vec<Vec<String>>> {
    const INDEXES: &str = "SELECT DISTINCT ARRAY(SELECT attname::text FROM pg_attribute \
           WHERE attrelid = indrelid AND attnum = ANY ((indkey::int2[])[0:indnkeyatts - 1]) ORDER BY attnum) \
         FROM pg_index WHERE indrelid = to_regclass($1) AND indisunique AND indisvalid AND indimmediate \
           AND indpred IS NULL AND indexprs IS NULL ORDER BY 1";
    session.values(INDEXES, &[&table.name]).await
}

/// The columns by which the table is partitioned, at any level.
pub(super) async fn partitioning(session: &Session, table: &Table) -> Result<Vec<String>> {
    const COLUMNS: &str = "SELECT DISTINCT attname::text FROM pg_partition_tree(to_regclass($1)) \
         JOIN pg_partitioned_table ON partrelid = relid \
         JOIN pg_attribute ON attrelid = relid AND attnum = ANY (partattrs::int2[]) ORDER BY 1";
    session.values(COLUMNS, &[&table.name]).await
}

/// The name and the type of each column, such as `numeric(10,2)`. A domain is replaced by its base type.
pub(super) async fn declared_types(session: &Session, table: &Table) -> Result<Vec<(String, String)>> {
    const TYPES: &str = "WITH RECURSIVE bases(number, name, id, modifier) AS (\
           SELECT attnum, attname::text, atttypid, atttypmod FROM pg_attribute \
           WHERE attrelid = to_regclass($1) AND attnum > 0 \
           UNION SELECT number, name, typbasetype, typtypmod FROM bases JOIN pg_type ON oid = id \
           WHERE typtype = 'd') \
         SELECT name, format_type(id, modifier) FROM bases JOIN pg_type ON oid = id \
         WHERE typtype <> 'd' ORDER BY number";
    let rows = session.rows(TYPES, &[&table.name]).await?;
    rows.iter().map(|row| Ok((row.try_get(0).map_err(failed)?, row.try_get(1).map_err(failed)?))).collect()
}

/// The SQL that names the sink's own rows after `UPDATE` or `FROM`. It includes the table's partitions or, in
/// TimescaleDB, its chunks. Any other table gets `ONLY`, since the rows of tables that inherit from it are
/// not the sink's.
pub(super) async fn own_rows(session: &Session, table: &Table) -> Result<String> {
    const TIMESCALE: &str = "SELECT 1 FROM pg_extension WHERE extname = 'timescaledb'";
    const HYPERTABLE: &str = "SELECT 1 FROM timescaledb_information.hypertables \
         JOIN pg_namespace n ON nspname = hypertable_schema \
         JOIN pg_class c ON relnamespace = n.oid AND relname = hypertable_name WHERE c.oid = to_regclass($1)";

    let has_parts = table.is_partitioned
        || (session.exists(TIMESCALE, &[]).await? && session.exists(HYPERTABLE, &[&table.name]).await?);
    Ok(if has_parts { table.name.clone() } else { format!("ONLY {}", table.name) })
}

/// Whether the table has children and a trigger before each inserted row. In partitioning by inheritance,
/// such a trigger diverts the rows to the children, where the sink's statements do not find them.
pub(super) async fn may_divert_rows(session: &Session, table: &Table) -> Result<bool> {
    // The bits of `tgtype` are ROW, BEFORE and INSERT. TimescaleDB's own trigger diverts nothing.
    const TRIGGER: &str = "SELECT 1 FROM pg_trigger JOIN pg_inherits ON inhparent = tgrelid \
         WHERE tgrelid = to_regclass($1) \
         AND tgtype & 7 = 7 AND tgenabled IN ('O', 'A') AND tgname <> 'ts_insert_blocker' LIMIT 1";
    Ok(!table.is_partitioned && session.exists(TRIGGER, &[&table.name]).await?)
}
