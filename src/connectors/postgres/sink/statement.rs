//! The statements that write many rows at once. It does no I/O.

use embergrid_base::row::Scalar;
use embergrid_types::Error;
use tokio_postgres::types::Type;

use super::{
    key::TableKey,
    layout::{Cells, Layout, Output, list, names, prefixed},
};
use crate::postgres::table::quote;

/// SQL that takes an array for each of the first columns of a layout. It is never prepared under a name, as a
/// connection pooler may give each transaction another session.
pub(super) struct Statement {
    /// The statement's steps, which succeed or fail together.
    pub(super) steps: Vec<String>,
    pub(super) parameters: Vec<Type>,
    /// The index and the name of each column that must not be null.
    required: Vec<(usize, String)>,
}

impl Statement {
    fn new(steps: Vec<String>, columns: &[Output]) -> Self {
        Statement {
            steps,
            parameters: columns.iter().map(Output::parameter_type).collect(),
            required: Vec::new(),
        }
    }

    /// Deletes by the map's key and affinity, whatever the table's key is: another row may have taken that
    /// over.
    pub(super) fn delete(layout: &Layout, own_rows: &str) -> Self {
        let keys = layout.key_columns();
        Self::new(
            vec![format!("DELETE FROM {own_rows} WHERE ({}) IN (SELECT {})", names(keys), unnest(keys))],
            keys,
        )
    }

    /// Selects the key and the affinity, as text, of the stored rows that have a given key with another
    /// affinity. None unless the table has both columns, and is keyed by the first. `declared` has the name
    /// and the type of each column.
    ///
    /// A type such as `uuid` normalizes text. So the key is returned as it was given, and the affinity in
    /// each of its [`spellings`]. A row of nulls says that those miss a given affinity.
    pub(super) fn find_rivals(
        layout: &Layout,
        table_key: &TableKey,
        own_rows: &str,
        declared: &[(String, String)],
    ) -> Option<Self> {
        let keys @ [key, affinity] = layout.key_columns() else { return None };
        let (_, affinity_type) = declared.iter().find(|(name, _)| *name == affinity.name)?;
        let stored = format!("stored.{}", quote(&affinity.name));
        let select = format!(
            "SELECT changes.given, unnest({}) FROM {own_rows} AS stored JOIN (SELECT {}, unnest($1)) AS changes (c1, c2, given) \
             ON stored.{} = changes.c1 AND {stored}::text <> changes.c2::text \
             UNION ALL (SELECT NULL, NULL FROM unnest($2) AS given WHERE given <> ALL ({}) LIMIT 1)",
            spellings(&stored),
            unnest(keys),
            quote(&key.name),
            spellings(&format!("CAST(given AS {affinity_type})"))
        );
        (table_key.columns == [key.name.as_str()]).then(|| Self::new(vec![select], keys))
    }

    /// The reason not to send a row. Nulls never conflict in a unique index, so each change would add a row.
    pub(super) fn refusal(&self, row: &Cells<'_>) -> Option<Error> {
        let (_, name) = self.required.iter().find(|(at, _)| matches!(row[*at].value, Scalar::Null))?;
        Some(
            Error::invalid(format!("`{name}` is null, but part of the table's key"))
                .hint("leave such rows out with the sink's `where`"),
        )
    }
}

/// The parts of an upsert.
pub(super) struct Upsert<'a> {
    pub(super) layout: &'a Layout,
    pub(super) key: &'a TableKey,
    /// The map's key, and then its affinity.
    pub(super) map_key: &'a [String],
    /// The column of the event time, if the table has it.
    pub(super) time: Option<&'a str>,
}

impl Upsert<'_> {
    pub(super) fn statement(&self, table: &str, own_rows: &str) -> Statement {
        let index = [&self.key.columns[..], &self.key.placement].concat();
        let action = match self.assignments(&index) {
            none if none.is_empty() => "NOTHING".to_owned(),
            some => format!("UPDATE SET {some}{}", self.unless_older().unwrap_or_default()),
        };
        let insert = format!(
            "INSERT INTO {table} AS stored ({}) OVERRIDING SYSTEM VALUE {} ON CONFLICT ({}) DO {action}",
            names(&self.layout.columns),
            self.rows(),
            prefixed("", &index)
        );
        let steps =
            (!self.key.placement.is_empty()).then(|| self.move_rows(own_rows)).into_iter().chain([insert]);
        let columns = self.layout.columns.iter().map(|column| column.name.clone()).enumerate();
        let required = columns.filter(|(_, name)| index.contains(name)).collect();
        Statement { required, ..Statement::new(steps.collect(), &self.layout.columns) }
    }

    /// Updates the rows whose placement has changed, which the insert would not find. They keep the table's
    /// other columns.
    fn move_rows(&self, own_rows: &str) -> String {
        let TableKey { columns, placement } = self.key;
        let compare = |columns: &[String], operator: &str| {
            format!("({}) {operator} ({})", prefixed("stored.", columns), prefixed("excluded.", columns))
        };
        format!(
            "UPDATE {own_rows} AS stored SET {} FROM ({}) AS excluded ({}) WHERE {} AND {}",
            self.assignments(columns),
            self.rows(),
            names(&self.layout.columns),
            compare(columns, "="),
            compare(placement, "IS DISTINCT FROM")
        )
    }

    fn assignments(&self, except: &[String]) -> String {
        let assigned = self.layout.columns.iter().filter(|column| !except.contains(&column.name));
        assigned
            .map(|column| format!("{0} = excluded.{0}", quote(&column.name)))
            .collect::<Vec<_>>()
            .join(", ")
    }

    /// The rows of the parameters, one for each key of the table. The server compares them, as only it knows
    /// its types' equality.
    fn rows(&self) -> String {
        let columns = &self.layout.columns;
        let key = &self.key.columns;
        if key.len() == self.map_key.len() && self.map_key.iter().all(|name| key.contains(name)) {
            return format!("SELECT {}", unnest(columns));
        }
        let key = prefixed("", key);
        let names = names(columns);
        let latest = self.deciding_time().map(|time| format!("{time} DESC NULLS LAST, ")).unwrap_or_default();
        format!(
            "SELECT DISTINCT ON ({key}) {names} FROM (SELECT {}, generate_series(1, cardinality($1))) AS changes ({names}, __order) \
             ORDER BY {key}, {latest}__order DESC",
            unnest(columns)
        )
    }

    /// The event time, if many rows of the map share one of the table. Neither a snapshot nor a late label
    /// comes in its order.
    fn deciding_time(&self) -> Option<String> {
        self.time
            .filter(|_| self.map_key.first().is_some_and(|key| !self.key.columns.contains(key)))
            .map(quote)
    }

    fn unless_older(&self) -> Option<String> {
        let time = self.deciding_time()?;
        let row_key = self.map_key.first().and_then(|key| self.layout.column(key));
        let same_row =
            row_key.map(|key| format!(" OR stored.{0} = excluded.{0}", quote(&key.name))).unwrap_or_default();
        Some(format!(" WHERE stored.{time} IS NULL OR stored.{time} <= excluded.{time}{same_row}"))
    }
}

/// An array of the texts that the map may have for a value of the table.
fn spellings(value: &str) -> String {
    format!("ARRAY[{value}::text, upper({value}::text)]")
}

/// A select list of one array for each column. There the arrays are read in step; in `FROM`, each would first
/// be copied.
fn unnest(columns: &[Output]) -> String {
    list(columns, |number, column| format!("unnest(${number})::{}", column.type_name))
}
