//! `SHOW TABLES` and `DESCRIBE`: the catalog as results.

use embergrid_base::row::{Column, Kind};
use embergrid_catalog::Map;

use super::Batch;

/// The result of `SHOW TABLES`: the column `name`, in ascending order.
pub fn show_tables(mut names: Vec<&str>) -> (Vec<Column>, Batch) {
    names.sort_unstable();
    Batch::of_texts(["name"], names.into_iter().map(|name| [Some(name)]))
}

/// The result of `DESCRIBE`: a row for each column of `SELECT *`, with the first four columns that DuckDB
/// gives.
pub fn describe(map: &Map) -> (Vec<Column>, Batch) {
    let key = Column::new(map.key_name.as_deref().unwrap_or("__key"), Kind::of_key(map.key_kind));
    let this = [Column::new("this", Kind::Bytes)];
    let others = map
        .schema()
        .map_or(&this[..], |schema| schema.columns())
        .iter()
        .filter(|column| !column.is_internal());
    let columns =
        [(&key, Some("PRI"))].into_iter().chain(others.map(|it| (it, it.is_affinity.then_some("AFFINITY"))));
    let columns = Vec::from_iter(columns.map(|(column, role)| (column, column.kind.to_string(), role)));
    let rows = columns.iter().map(|(column, kind, role)| {
        [
            Some(column.name.as_str()),
            Some(kind.as_str()),
            Some(if column.nullable { "YES" } else { "NO" }),
            *role,
        ]
    });
    Batch::of_texts(["column_name", "column_type", "null", "key"], rows)
}
