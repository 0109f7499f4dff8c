//! The requirements of a source on the server, the role and the table.

use super::Reading;
use crate::postgres::{error::failed, session::Session, table::quote};
use embergrid_api::resource::source::WriteMode;
use embergrid_base::types::{Error, Result};

/// Refuses a server or a role with which no slot can be made.
pub(super) async fn server(session: &Session, reading: &Reading<'_>, user: &str) -> Result<()> {
    let (role, table, slot) = (quote(user), &reading.table.name, reading.source.external_name());
    let requirements = [
        (
            "current_setting('wal_level') = 'logical'",
            "the server's `wal_level` is not `logical`",
            "run `ALTER SYSTEM SET wal_level = logical`, and restart the server".to_owned(),
        ),
        ("NOT pg_is_in_recovery()", "the server is a standby", "connect to the primary".to_owned()),
        (
            "EXISTS (SELECT FROM pg_roles WHERE rolname = current_user AND (rolreplication OR rolsuper) \
             OR rolname = 'rds_replication' AND pg_has_role(oid, 'USAGE'))",
            "the role may not replicate",
            format!("run `ALTER ROLE {role} REPLICATION`"),
        ),
        (
            "has_database_privilege(current_database(), 'CREATE')",
            "the role may not create a publication",
            format!("run `GRANT CREATE ON DATABASE ... TO {role}`"),
        ),
        (
            "EXISTS (SELECT FROM pg_class WHERE oid = to_regclass($1) AND pg_has_role(relowner, 'USAGE'))",
            "only the owner of the table may publish it",
            format!("run `ALTER TABLE {table} OWNER TO {role}`, or make the role a member of the owner"),
        ),
        (
            "NOT EXISTS (SELECT FROM pg_class WHERE relpersistence <> 'p' \
             AND (oid = to_regclass($1) OR oid IN (SELECT relid FROM pg_partition_tree(to_regclass($1)))))",
            "the table, or one of its partitions, is not written to the WAL",
            format!("run `ALTER TABLE {table} SET LOGGED`, and the same for its partitions"),
        ),
        (
            "(SELECT count(*) FROM pg_replication_slots WHERE slot_name <> $2) \
             < current_setting('max_replication_slots')::int",
            "all replication slots of the server are taken",
            "raise `max_replication_slots`, or drop a slot that is no longer used".to_owned(),
        ),
    ];
    for (condition, problem, remedy) in requirements {
        if !session.exists(&format!("SELECT 1 WHERE {condition}"), &[table, &slot]).await? {
            return Err(Error::invalid(problem).hint(remedy));
        }
    }
    Ok(())
}

/// Refuses a table whose changes would lack the old row, or that lacks a column which is required or named in `columns`.
pub(super) async fn table(session: &Session, reading: &Reading<'_>) -> Result<()> {
    const NOT_FULL: &str = "SELECT oid::regclass::text FROM pg_class WHERE relreplident <> 'f' \
         AND (oid = to_regclass($1) OR oid IN (SELECT relid FROM pg_partition_tree(to_regclass($1)))) LIMIT 1";
    if let Some(row) = session.rows(NOT_FULL, &[&reading.table.name]).await?.first() {
        let name: &str = row.try_get(0).map_err(failed)?;
        return Err(Error::invalid(format!("the changes of the table `{name}` lack the old row"))
            .hint(format!("run `ALTER TABLE {name} REPLICA IDENTITY FULL`")));
    }
    let (mapping, layout) = (&reading.mapping, reading.table_layout());
    let Some(input) = mapping.inputs().iter().find(|input| mapping.expects(input) && !layout.has(input))
    else {
        return Ok(());
    };
    Err(Error::invalid(format!("the table `{}` has no column `{}`", reading.location(), input.name))
        .hint("name another one in `columns`; generated columns are not replicated"))
}

/// Warns if two rows of the table can have the key of one row of the map, even only within a statement.
pub(super) async fn unique_key(session: &Session, reading: &Reading<'_>) -> Result<Option<String>> {
    const UNIQUE: &str = "SELECT 1 FROM pg_index WHERE indrelid = to_regclass($1) AND indisunique AND indimmediate \
         AND indpred IS NULL AND (indkey::int2[])[0:indnkeyatts - 1] \
         <@ ARRAY(SELECT attnum FROM pg_attribute WHERE attrelid = indrelid AND attname::text IN ($2, $3))";
    if reading.source.entry.spec.write == WriteMode::Update || !reading.mapping.is_key_a_field() {
        return Ok(None);
    }
    let mut fields = reading.mapping.key_fields();
    let (key, affinity) = (fields.next().unwrap_or_default(), fields.next().unwrap_or_default());
    let is_unique = session.exists(UNIQUE, &[&reading.table.name, key, affinity]).await?;
    Ok((!is_unique).then(|| format!(
        "`{key}` has no unique index, or only a deferrable one: rows with one key overwrite and remove each other in the map"
    )))
}

/// Warns of the fields that the table lacks now. Records from before a rename still have them, and so show nothing.
pub(super) fn absent_columns(reading: &Reading<'_>) -> Option<String> {
    let (mapping, layout) = (&reading.mapping, reading.table_layout());
    let absent = mapping.inputs().iter().filter(|input| mapping.warns_without(input) && !layout.has(input));
    let names: Vec<_> = absent.map(|input| input.name.as_str()).collect();
    (!names.is_empty())
        .then(|| format!("the table `{}` has no column for `{}`", reading.location(), names.join("`, `")))
}
