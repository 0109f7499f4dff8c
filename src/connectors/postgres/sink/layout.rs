//! Maps the columns of a map to those of a sink's table. It does no I/O.
//!
//! A [`Layout`] begins as all columns of the map, from which a missing table is created. It is then narrowed
//! to the columns that the table has, and takes their types. The sink's statements are built from it, and it
//! turns each row into their parameters.
//!
//! A row of the map is identified by its key together with its *affinity*, if the map has one: a column, such
//! as the card of a payment, that chooses the row's partition of the grid.

use embergrid_base::row::{Kind, ListKind, RowRef, Scalar};
use embergrid_catalog::Map;
use embergrid_core::store::Record;
use embergrid_types::{Error, Key, KeyKind, KeyRef, Result};
use tokio_postgres::types::Type;

use super::cell::Cell;
use crate::postgres::{
    table::{Table, check_identifier, quote},
    text,
};

/// The value of each column of a row.
pub(super) type Cells<'a> = Vec<Cell<'a>>;

/// A column that a sink writes.
pub(super) struct Output {
    pub(super) name: String,
    /// Its type in SQL.
    pub(super) type_name: String,
    pub(super) kind: Kind,
    /// Whether the column is the map's key or affinity.
    is_key: bool,
    map_part: MapPart,
}

impl Output {
    /// The type of the array in which the column's values are sent. Numbers go in binary where possible,
    /// since formatting and parsing floats would take most of a sink's time. Keys are always text, as a
    /// mirror (a sink that also deletes) reads them back.
    pub(super) fn parameter_type(&self) -> Type {
        if self.is_key || self.type_name != type_name(self.kind) {
            return Type::TEXT_ARRAY;
        }
        match self.kind {
            Kind::Bool => Type::BOOL_ARRAY,
            Kind::I32 => Type::INT4_ARRAY,
            Kind::I64 => Type::INT8_ARRAY,
            Kind::F32 => Type::FLOAT4_ARRAY,
            Kind::F64 => Type::FLOAT8_ARRAY,
            _ => Type::TEXT_ARRAY,
        }
    }
}

/// The part of a stored record that a column's value comes from.
#[derive(Clone, Copy)]
enum MapPart {
    Key,
    /// The column with this index in the map's schema.
    Column(usize),
    /// The value of a map without columns.
    Value,
}

/// The columns of a sink. The map's key comes first, and then its affinity.
pub(super) struct Layout {
    pub(super) columns: Vec<Output>,
    /// The number of columns that are the key or the affinity.
    pub(super) keys: usize,
}

impl Layout {
    /// All columns of a map, with the types of a table that the sink creates.
    pub(super) fn of_map(map: &Map) -> Self {
        let output = |name: &str, kind, is_key, map_part| Output {
            name: name.into(),
            type_name: type_name(kind).into(),
            kind,
            is_key,
            map_part,
        };

        let key_kind = Kind::of_key(map.key_kind);
        let mut columns =
            vec![output(map.key_name.as_deref().unwrap_or("__key"), key_kind, true, MapPart::Key)];
        let Some(schema) = map.schema() else {
            columns.push(output("value", Kind::Bytes, false, MapPart::Value));
            return Layout { columns, keys: 1 };
        };

        for (index, column) in schema.columns().iter().enumerate() {
            if column.is_internal() {
                continue;
            }
            // The affinity goes directly after the key, so that `key_columns` is a prefix of the columns.
            let place = if column.is_affinity { 1 } else { columns.len() };
            columns
                .insert(place, output(&column.name, column.kind, column.is_affinity, MapPart::Column(index)));
        }

        let keys = if schema.affinity().is_some() { 2 } else { 1 };
        Layout { columns, keys }
    }

    /// Rejects names that the server would truncate.
    pub(super) fn check_names(&self) -> Result<()> {
        self.columns.iter().try_for_each(|column| check_identifier(&column.name))
    }

    /// Narrows the layout to the columns that a table has, and gives them the table's types.
    pub(super) fn within(self, table: &Table) -> Self {
        let typed = |output: Output| {
            Some(Output { type_name: table.column(&output.name)?.type_name.clone(), ..output })
        };
        let columns: Vec<_> = self.columns.into_iter().filter_map(typed).collect();
        Layout { keys: columns.iter().filter(|column| column.is_key).count(), columns }
    }

    /// A warning about the map's columns that a table lacks. Fails if the table has one of them in another
    /// case, as after a `CREATE TABLE` without quotes, which turns `cardId` into `cardid`.
    pub(super) fn omissions(&self, table: &Table) -> Result<Option<String>> {
        let names = || self.columns.iter().map(|column| column.name.as_str());
        let omitted: Vec<_> = names().filter(|name| table.column(name).is_none()).collect();

        for unused in table.columns.iter().filter(|column| names().all(|name| name != column.name)) {
            if let Some(name) = omitted.iter().find(|name| name.eq_ignore_ascii_case(&unused.name)) {
                let table = &table.name;
                let found = &unused.name;
                return Err(Error::invalid(format!(
                    "the table {table} has the column `{found}`, but the map `{name}`"
                ))
                .hint(format!(
                    "run `ALTER TABLE {table} RENAME {} TO {}`",
                    quote(found),
                    quote(name)
                )));
            }
        }

        if omitted.is_empty() {
            return Ok(None);
        }
        Ok(Some(format!("the table {} has no column for `{}`", table.name, omitted.join("`, `"))))
    }

    pub(super) fn column(&self, name: &str) -> Option<&Output> {
        self.columns.iter().find(|column| column.name == name)
    }

    pub(super) fn key_columns(&self) -> &[Output] {
        &self.columns[..self.keys]
    }

    /// The statement that creates a table with these columns, and with `key` as its primary key.
    pub(super) fn create_table(&self, table: &str, key: &[String]) -> String {
        let columns =
            list(&self.columns, |_, column| format!("{} {}", quote(&column.name), column.type_name));
        format!("CREATE TABLE {table} ({columns}, PRIMARY KEY ({}))", prefixed("", key))
    }

    /// The cells of a row of the map.
    pub(super) fn cells<'a>(&self, map: &'a Map, record: &'a Record) -> Result<Cells<'a>> {
        let key = Scalar::from(KeyRef::from_packed(record.key())?);
        let row = map.schema().map(|schema| RowRef::trusted(schema, record.value())).transpose()?;

        let cell = |column: &Output| {
            let value = match column.map_part {
                MapPart::Key => key,
                MapPart::Column(index) => row.as_ref().map_or(Scalar::Null, |row| row.value(index)),
                MapPart::Value => Scalar::Bytes(record.value()),
            };
            Cell { value, is_array: column.type_name.ends_with("[]") }
        };
        Ok(self.columns.iter().map(cell).collect())
    }
}

/// Parses the text of a row's key and affinity, as read from the table, into a key of the map. `kind` is the
/// map's type of key, if it has a fixed one.
///
/// Returns `None` if the map cannot have this key, or if its type is uncertain: without `kind`, `7` may be a
/// number or a string.
pub(super) fn parse_key(kind: Option<KeyKind>, cells: &[Option<&str>]) -> Option<Key> {
    let key = (*cells.first()?)?;
    let affinity = cells.get(1).copied().flatten().map(str::as_bytes);
    let bytes = text::parse_bytes(key);

    let payload = match kind {
        Some(KeyKind::I64) => KeyRef::I64(key.parse().ok()?),
        Some(KeyKind::Bytes) => KeyRef::Bytes(bytes.as_deref()?),
        None if bytes.is_some() || key.parse::<i64>().is_ok() => return None,
        Some(KeyKind::Str) | None => KeyRef::Str(key),
    };
    Key::new(payload, affinity).ok()
}

/// The type in SQL that holds every value of a kind.
pub(super) fn type_name(kind: Kind) -> &'static str {
    match kind {
        Kind::Bool => "boolean",
        Kind::I32 => "integer",
        Kind::I64 => "bigint",
        Kind::F32 => "real",
        Kind::F64 => "double precision",
        Kind::Str => "text",
        Kind::Bytes => "bytea",
        Kind::Timestamp => "timestamptz",
        Kind::Vector(_) => "real[]",
        Kind::List(ListKind::I64) => "bigint[]",
        Kind::List(ListKind::Str) => "text[]",
    }
}

/// A comma-separated list with one expression for each column. `expression` gets the column's number, from 1.
pub(super) fn list(columns: &[Output], expression: impl Fn(usize, &Output) -> String) -> String {
    (1..).zip(columns).map(|(number, column)| expression(number, column)).collect::<Vec<_>>().join(", ")
}

/// A comma-separated list of the quoted names of columns.
pub(super) fn names(columns: &[Output]) -> String {
    list(columns, |_, column| quote(&column.name))
}

/// A comma-separated list of quoted names, each after a prefix.
pub(super) fn prefixed(prefix: &str, columns: &[String]) -> String {
    columns.iter().map(|name| format!("{prefix}{}", quote(name))).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_number_is_binary_only_if_the_table_has_its_type() {
        let score = |type_name: &str| Output {
            name: "fraud".into(),
            type_name: type_name.into(),
            kind: Kind::F32,
            is_key: false,
            map_part: MapPart::Column(0),
        };
        assert_eq!(
            [score("real").parameter_type(), score("numeric").parameter_type()],
            [Type::FLOAT4_ARRAY, Type::TEXT_ARRAY]
        );
    }

    #[test]
    fn a_key_is_parsed_only_if_its_type_is_certain() {
        let cells = [Some("7"), Some("card")];
        assert_eq!(parse_key(Some(KeyKind::I64), &cells), Key::new(KeyRef::I64(7), Some(b"card")).ok());
        assert_eq!(parse_key(None, &cells), None);
    }
}
