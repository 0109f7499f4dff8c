//! `SHOW TABLES` and `DESCRIBE`: statements that are answered from the catalog, in the form of a query's
//! result.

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

    // A plain map has no schema. Queries see its value as the column `this`.
    let this = [Column::new("this", Kind::Bytes)];
    let value_columns = match map.schema() {
        Some(schema) => schema.columns(),
        None => &this[..],
    };

    // Each column with the name of its type, and its role in the key.
    let mut described = vec![(&key, key.kind.to_string(), Some("PRI"))];
    for column in value_columns.iter().filter(|column| !column.is_internal()) {
        described.push((column, column.kind.to_string(), column.is_affinity.then_some("AFFINITY")));
    }

    let rows = described.iter().map(|(column, kind, role)| {
        let nullable = if column.nullable { "YES" } else { "NO" };
        [Some(column.name.as_str()), Some(kind.as_str()), Some(nullable), *role]
    });
    Batch::of_texts(["column_name", "column_type", "null", "key"], rows)
}
