//! The columns that a sink writes, and its statements. It does no I/O.

use super::cell::Cell;
use crate::postgres::{
    table::{Table, check_identifier, quote},
    text,
};
use embergrid_base::{
    row::{Kind, RowRef, Scalar},
    types::{Error, Key, KeyKind, KeyRef, Result},
};
use embergrid_core::{catalog::Map, store::Record};

/// The value of each column of a row.
pub(super) type Cells<'a> = Vec<Cell<'a>>;

/// A column that a sink writes.
pub(super) struct Output {
    pub(super) name: String,
    /// Its type in SQL.
    pub(super) type_name: String,
    kind: Kind,
    /// Whether it is part of the primary key.
    is_key: bool,
    origin: Origin,
}

impl Output {
    /// The type in which its values are sent. Keys are always text, as a mirror reads them back.
    fn parameter_type(&self) -> &str {
        let is_binary = Cell::has_binary_form(self.kind) && self.type_name == type_name(self.kind);
        if is_binary && !self.is_key { &self.type_name } else { "text" }
    }
}

#[derive(Clone, Copy)]
enum Origin {
    Key,
    Column(usize),
    /// The value of a map without columns.
    Value,
}

/// The columns of a sink. The primary key comes first: the key, then the affinity if the map has one.
pub(super) struct Layout {
    pub(super) columns: Vec<Output>,
    /// The number of columns of the primary key.
    pub(super) keys: usize,
}

impl Layout {
    /// All columns of a map, with the types of a table that the sink creates.
    pub(super) fn of_map(map: &Map) -> Self {
        let output = |name: &str, kind, is_key, origin| Output {
            name: name.into(),
            type_name: type_name(kind).into(),
            kind,
            is_key,
            origin,
        };
        let key_kind = match map.key_kind {
            Some(KeyKind::I64) => Kind::I64,
            Some(KeyKind::Bytes) => Kind::Bytes,
            Some(KeyKind::Str) | None => Kind::Str,
        };
        let mut columns =
            vec![output(map.key_name.as_deref().unwrap_or("__key"), key_kind, true, Origin::Key)];
        let Some(schema) = map.schema() else {
            columns.push(output("value", Kind::Bytes, false, Origin::Value));
            return Layout { columns, keys: 1 };
        };
        for (at, column) in schema.columns().iter().enumerate().filter(|(_, column)| !column.is_internal()) {
            let place = if column.is_affinity { 1 } else { columns.len() };
            columns.insert(place, output(&column.name, column.kind, column.is_affinity, Origin::Column(at)));
        }
        Layout { columns, keys: 1 + usize::from(schema.affinity().is_some()) }
    }

    /// Refuses names that the server would cut.
    pub(super) fn check_names(&self) -> Result<()> {
        self.columns.iter().try_for_each(|column| check_identifier(&column.name))
    }

    /// The columns that a table has, with its types. Fails if it lacks one of the primary key.
    pub(super) fn within(self, table: &Table) -> Result<Self> {
        if let Some(key) = self.key_columns().iter().find(|key| table.column(&key.name).is_none()) {
            return Err(Error::invalid(format!("the table {} has no column `{}`", table.name, key.name))
                .hint("add it as part of the primary key, or name a table that the sink can create"));
        }
        let typed = |output: Output| {
            Some(Output { type_name: table.column(&output.name)?.type_name.clone(), ..output })
        };
        Ok(Layout { columns: self.columns.into_iter().filter_map(typed).collect(), keys: self.keys })
    }

    /// A warning of the columns that a table lacks. Fails if one differs only in case, as after a `CREATE TABLE` without quotes.
    pub(super) fn omissions(&self, table: &Table) -> Result<Option<String>> {
        let names = || self.columns.iter().map(|column| column.name.as_str());
        let omitted: Vec<_> = names().filter(|name| table.column(name).is_none()).collect();
        for unused in table.columns.iter().filter(|column| names().all(|name| name != column.name)) {
            if let Some(name) = omitted.iter().find(|name| name.eq_ignore_ascii_case(&unused.name)) {
                let (table, found) = (&table.name, &unused.name);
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
        Ok((!omitted.is_empty())
            .then(|| format!("the table {} has no column for `{}`", table.name, omitted.join("`, `"))))
    }

    /// A warning of the columns whose values a table rounds without an error.
    pub(super) fn roundings(&self, table: &Table) -> Option<String> {
        let is_rounded = |output: &&Output| {
            let stored = table.column(&output.name).map(|column| column.type_name.as_str());
            matches!(
                (output.kind, stored),
                (Kind::F64 | Kind::I64 | Kind::I32, Some("real")) | (Kind::Timestamp, Some("date"))
            )
        };
        let rounded: Vec<_> =
            self.columns.iter().filter(is_rounded).map(|output| output.name.as_str()).collect();
        (!rounded.is_empty())
            .then(|| format!("the table {} rounds `{}` to a narrower type", table.name, rounded.join("`, `")))
    }

    pub(super) fn key_columns(&self) -> &[Output] {
        &self.columns[..self.keys]
    }

    pub(super) fn create_table(&self, table: &str) -> String {
        let columns =
            list(&self.columns, |_, column| format!("{} {}", quote(&column.name), column.type_name));
        format!("CREATE TABLE {table} ({columns}, PRIMARY KEY ({}))", names(self.key_columns()))
    }

    /// Takes an array for each column.
    pub(super) fn upsert(&self, table: &str) -> String {
        let action = match &self.columns[self.keys..] {
            [] => "NOTHING".to_owned(),
            values => {
                format!(
                    "UPDATE SET {}",
                    list(values, |_, value| format!("{0} = excluded.{0}", quote(&value.name)))
                )
            }
        };
        format!(
            "INSERT INTO {table} ({}) OVERRIDING SYSTEM VALUE {} ON CONFLICT ({}) DO {action}",
            names(&self.columns),
            unnest(&self.columns),
            names(self.key_columns())
        )
    }

    /// Takes an array of text for each column of the primary key.
    pub(super) fn delete(&self, table: &str) -> String {
        format!(
            "DELETE FROM {table} WHERE ({}) IN ({})",
            names(self.key_columns()),
            unnest(self.key_columns())
        )
    }

    /// The cells of a row of the map.
    pub(super) fn cells<'a>(&self, map: &'a Map, record: &'a Record) -> Result<Cells<'a>> {
        let key = match KeyRef::from_packed(record.key())? {
            KeyRef::I64(number) => Scalar::I64(number),
            KeyRef::Str(text) => Scalar::Str(text),
            KeyRef::Bytes(bytes) => Scalar::Bytes(bytes),
        };
        let row = map.schema().map(|schema| RowRef::trusted(schema, record.value())).transpose()?;
        let cell = |column: &Output| {
            let value = match column.origin {
                Origin::Key => key,
                Origin::Column(at) => row.as_ref().map_or(Scalar::Null, |row| row.value(at)),
                Origin::Value => Scalar::Bytes(record.value()),
            };
            Cell { value, is_array: column.type_name.ends_with("[]") }
        };
        Ok(self.columns.iter().map(cell).collect())
    }
}

/// The map's key for the cells of a primary key; none if the map cannot have it, or if the text does not tell its type.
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

fn type_name(kind: Kind) -> &'static str {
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
    }
}

/// A list with commas of one expression for each column, given its number from 1.
pub(super) fn list(columns: &[Output], expression: impl Fn(usize, &Output) -> String) -> String {
    (1..).zip(columns).map(|(number, column)| expression(number, column)).collect::<Vec<_>>().join(", ")
}

pub(super) fn names(columns: &[Output]) -> String {
    list(columns, |_, column| quote(&column.name))
}

/// The rows of one array for each column. In the select list the arrays are read in step; in `FROM`, each would first be copied.
fn unnest(columns: &[Output]) -> String {
    let cell = |number: usize, column: &Output| {
        format!("unnest(${number}::{}[])::{}", column.parameter_type(), column.type_name)
    };
    format!("SELECT {}", list(columns, cell))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_table_of_keys_alone_has_nothing_to_update() {
        let key = Output {
            name: "id".into(),
            type_name: "bigint".into(),
            kind: Kind::I64,
            is_key: true,
            origin: Origin::Key,
        };
        assert_eq!(
            Layout { columns: vec![key], keys: 1 }.upsert("t"),
            "INSERT INTO t (\"id\") OVERRIDING SYSTEM VALUE SELECT unnest($1::text[])::bigint \
             ON CONFLICT (\"id\") DO NOTHING"
        );
    }

    #[test]
    fn a_number_is_binary_only_if_the_table_has_its_type() {
        let score = |type_name: &str| Output {
            name: "fraud".into(),
            type_name: type_name.into(),
            kind: Kind::F32,
            is_key: false,
            origin: Origin::Column(0),
        };
        assert_eq!(
            unnest(&[score("real"), score("numeric")]),
            "SELECT unnest($1::real[])::real, unnest($2::text[])::numeric"
        );
    }

    #[test]
    fn a_key_is_parsed_only_if_its_type_is_certain() {
        let cells = [Some("7"), Some("card")];
        assert_eq!(parse_key(Some(KeyKind::I64), &cells), Key::new(KeyRef::I64(7), Some(b"card")).ok());
        assert_eq!(parse_key(None, &cells), None);
    }
}
