//! Chooses the columns that identify a row in the table of a sink. It does no I/O.
//!
//! The sink upserts with `ON CONFLICT`, which needs a unique index. The user may name the columns in the
//! sink's `key`. Otherwise they are inferred from the table's indexes and from the map's key and affinity
//! (the value by which rows share a partition of the grid).
//!
//! An index may be wider than the key. A table that is partitioned by time must have an index such as
//! `(id, time)`, but should still have one row for each `id`. Here `time` is the row's *placement*.

use embergrid_types::{Error, Result};

use crate::postgres::table::quote;

/// The key of a sink's table.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct TableKey {
    /// The table has one row for each value of these columns.
    pub(super) columns: Vec<String>,
    /// The other columns of the unique index, such as the time of a partitioned table. When these change, the
    /// stored row is updated (it *moves*), and no second row is added.
    pub(super) placement: Vec<String>,
}

/// The facts from which the key of a table follows.
pub(super) struct Candidates<'a> {
    /// The table's name in SQL.
    pub(super) table: &'a str,
    /// The columns of each unique index that `ON CONFLICT` can use, and whose columns the sink all writes.
    pub(super) indexes: &'a [Vec<String>],
    /// The columns by which the table or its partitions are partitioned. PostgreSQL demands them in every
    /// unique index.
    pub(super) partitioning: &'a [String],
    /// The map's key, and then its affinity.
    pub(super) map_key: &'a [String],
    /// The column of the map's event time.
    pub(super) time: Option<&'a str>,
}

impl Candidates<'_> {
    /// The key that the user has named in the sink's `key`, with the narrowest index that fits it. The index
    /// may have placement columns only if `key` includes the map's key: with any other key, the sink does not
    /// move rows.
    pub(super) fn named(&self, key: &[String]) -> Result<TableKey> {
        let fits = |index: &&Vec<String>| {
            let has_all_columns = key.iter().all(|name| index.contains(name));
            has_all_columns && (index.len() == key.len() || self.has_row_key(key))
        };
        match self.indexes.iter().filter(fits).min_by_key(|index| index.len()) {
            Some(index) => Ok(split(index, key)),
            None => Err(self.no_index(key)),
        }
    }

    /// Infers the key for a sink without `key`. It prefers one that gives each row of the map its own row in
    /// the table. Failing that, it takes the columns of the table's only index.
    pub(super) fn inferred(&self) -> Result<TableKey> {
        // Beside the map's key and affinity, the index may only have partitioning columns and the event time.
        let places_rows =
            |name: &String| self.partitioning.contains(name) || self.time == Some(name.as_str());
        let by_map_key = self
            .indexes
            .iter()
            .map(|index| split(index, self.map_key))
            .filter(|key| self.has_row_key(&key.columns) && key.placement.iter().all(places_rows))
            .min_by_key(|key| (key.placement.len(), key.columns.len()));

        match (by_map_key, self.indexes) {
            (Some(key), _) => Ok(key),
            (None, []) => Err(self.no_index(self.map_key)),
            (None, [only]) if !self.has_row_key(only) => Ok(split(only, only)),
            (None, _) => Err(self.ambiguous()),
        }
    }

    /// Whether `columns` include the map's key, with or without its affinity.
    fn has_row_key(&self, columns: &[String]) -> bool {
        self.map_key.first().is_some_and(|key| columns.contains(key))
    }

    /// The error for a key without a usable index. The hint proposes an index that PostgreSQL would accept.
    fn no_index(&self, key: &[String]) -> Error {
        let demanded = self.partitioning.iter().filter(|name| !key.contains(name));
        let columns: Vec<_> = key.iter().chain(demanded).map(|name| quote(name)).collect();
        let hint = if columns.len() == key.len() || self.has_row_key(key) {
            format!(
                "run `ALTER TABLE {} ADD UNIQUE ({})`, or name another index's columns in `key`",
                self.table,
                columns.join(", ")
            )
        } else {
            format!(
                "the table is partitioned: write `key = [{}]`, with a unique index on these",
                columns.join(", ")
            )
        };

        Error::invalid(format!(
            "the table {} has no primary key or unique index on `{}` that the sink can use: one that is \
             neither partial nor deferrable, and has only columns of the map",
            self.table,
            key.join("`, `")
        ))
        .hint(hint)
    }

    /// The error for a table whose key the user has to name. For example, an index on `(id, status)` may be
    /// meant to keep one row for each status, or only the present one.
    fn ambiguous(&self) -> Error {
        let by_map_key = self
            .indexes
            .iter()
            .find(|index| self.has_row_key(index))
            .map(|index| split(index, self.map_key).columns);
        let choices: Vec<_> =
            by_map_key.iter().chain(self.indexes).map(|key| format!("`key = {key:?}`")).collect();
        Error::invalid(format!("the key of the table {} is ambiguous", self.table))
            .hint(format!("name the columns that identify a row in it: {}", choices.join(" or ")))
    }
}

/// Divides the columns of an index into those of `key` and the placement.
fn split(index: &[String], key: &[String]) -> TableKey {
    let (columns, placement) = index.iter().cloned().partition(|name| key.contains(name));
    TableKey { columns, placement }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_inferred_only_where_it_is_unambiguous() {
        let words = |text: &str| text.split_whitespace().map(str::to_owned).collect::<Vec<_>>();
        for (indexes, key, expected) in [
            ("email, card id", "", Some(("card id", ""))),
            ("id card, id", "", Some(("id", ""))),
            ("id region time", "", Some(("id", "region time"))),
            ("card time", "", Some(("card time", ""))),
            ("card, email", "", None),
            ("card, email", "email", Some(("email", ""))),
            ("id status", "", None),
            ("id status", "id", Some(("id", "status"))),
            ("id time", "time id", Some(("id time", ""))),
            ("card time", "card", None),
        ] {
            let indexes: Vec<_> = indexes.split(',').map(words).collect();
            let candidates = Candidates {
                table: "t",
                indexes: &indexes,
                partitioning: &words("region"),
                map_key: &words("id card"),
                time: Some("time"),
            };
            let found = if key.is_empty() { candidates.inferred() } else { candidates.named(&words(key)) };
            let expected = expected
                .map(|(key, placement)| TableKey { columns: words(key), placement: words(placement) });
            assert_eq!(found.ok(), expected, "{indexes:?} {key}");
        }
    }
}
