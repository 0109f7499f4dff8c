//! A lookup of another map's windows, by which a payment sees the failed logins of its user (protocol rule
//! 61).
//!
//! It is read like the lookup of a row, but its record is a *window state*, the stored summary of an entity's
//! events. The reading row is no event there. Every entity has windows, which are empty until its first
//! event, so the lookup's own column is true for every key but null.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use embergrid_base::row::{Editor, Kind, Scalar, WindowsName, enrichment::Lookup};
use embergrid_types::{Error, KeyKind, Result, Timestamp};

use super::{Coverage, MapShape, NamedWindows};

/// A compiled lookup of windows.
#[derive(Debug)]
pub struct WindowsLookup {
    /// The window states that it reads, with [only](NamedWindows::only) the features that it copies.
    pub windows: NamedWindows,
    /// The column that says whether the row has a key.
    pub found: usize,
    /// The columns of features in the other map, each with the column of its copy in this one.
    pub columns: Vec<(usize, usize)>,
    /// Whether it reads at the row's event time, so that a backfill can repeat the read. A map without
    /// `[rolling]` has no event time, and reads as of now.
    pub has_event_time: bool,
}

impl WindowsLookup {
    /// Whether it copies a feature into this column.
    pub fn has_copy_in(&self, column: usize) -> bool {
        self.columns.iter().any(|(_, copy)| *copy == column)
    }

    /// Sets the lookup's columns in `row` to their values at `time`. `record` is the entity's window state,
    /// if it has one.
    ///
    /// Returns false if the read is too late. All columns are missing then.
    ///
    /// # Errors
    /// `invalid` if the row gets too long.
    pub fn read(
        &self,
        record: Option<&[u8]>,
        time: Timestamp,
        coverage: &Coverage,
        row: &mut Editor<'_>,
    ) -> Result<bool> {
        let copies = self.columns.iter().map(|(_, copy)| *copy);
        row.unset(copies.chain([self.found]))?;
        let Some(features) = self.windows.read(record, time, coverage) else { return Ok(false) };

        row.set(self.found, Scalar::Bool(true))?;
        for &(original, copy) in &self.columns {
            if let Some(value) = features.get(original) {
                row.set(copy, value)?;
            }
        }
        Ok(true)
    }
}

impl NamedWindows {
    /// The type that the key of a lookup must have.
    pub fn lookup_key_kind(&self) -> KeyKind {
        match self.entity_kind {
            Kind::I32 | Kind::I64 => KeyKind::I64,
            Kind::Bytes => KeyKind::Bytes,
            _ => KeyKind::Str,
        }
    }
}

impl MapShape<'_> {
    /// The window states of this map that a lookup of another map reads, or `None` if it looks up a row.
    ///
    /// # Errors
    /// `invalid` if the map lacks those windows or one of the features, or if the features are in different
    /// window states: one read returns one record.
    pub fn looked_up_windows(self, lookup: &Lookup) -> Result<Option<NamedWindows>> {
        let Some(name) = lookup.windows_name() else { return Ok(None) };
        let mut all = self.named_windows(&name)?;

        let mut first = None;
        for column in &lookup.columns {
            let (index, _) = NamedWindows::find_feature(&all, &name, column)?;
            let (first_index, first_column) = *first.get_or_insert((index, column));
            if index != first_index {
                return Err(in_different_tables(&name, first_column, column));
            }
        }

        // The other map may have many more features, which no write should wait for.
        let windows = all.swap_remove(first.map_or(0, |(index, _)| index));
        Ok(Some(windows.only(|feature| lookup.columns.contains(&feature.name)).unwrap_or(windows)))
    }
}

fn in_different_tables(name: &WindowsName, one: &str, other: &str) -> Error {
    Error::invalid(format!("`{one}` and `{other}` are defined in different tables of the map `{}`", name.map))
        .hint(format!("a lookup reads the features of one table: use two lookups of `{name}`"))
}
