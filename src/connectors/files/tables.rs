//! Recognizes Delta, Iceberg and Hudi tables. Their Parquet files include replaced and deleted rows.

use std::{collections::BTreeSet, fs, path::Path};

use embergrid_types::Error;

/// For each format: its name, its directory of metadata, and a part of some file name in there.
pub(super) const FORMATS: [(&str, &str, &str); 3] =
    [("a Delta", "_delta_log", ""), ("an Iceberg", "metadata", ".metadata.json"), ("a Hudi", ".hoodie", "")];
/// The most names that are examined in a directory of metadata.
pub(super) const MAX_NAMES: usize = 10_000;

/// A table, by its directory.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Table {
    pub(super) directory: String,
    format: &'static str,
}

impl Table {
    /// The table whose metadata includes the file at this path.
    pub(super) fn of_metadata(path: &str) -> Option<Self> {
        let (parent, name) = path.rsplit_once('/')?;
        let (directory, last) = parent.split_at(parent.rfind('/').map_or(0, |slash| slash + 1));
        let (format, ..) =
            FORMATS.into_iter().find(|(_, metadata, part)| last == *metadata && name.contains(part))?;
        Some(Table { directory: directory.to_owned(), format })
    }

    /// The table in a directory on disk. It blocks.
    pub(super) fn at(directory: &Path) -> Option<Self> {
        let listed =
            FORMATS.iter().filter_map(|(_, metadata, _)| fs::read_dir(directory.join(metadata)).ok());
        listed
            .flat_map(|entries| entries.take(MAX_NAMES))
            .find_map(|entry| Table::of_metadata(entry.ok()?.path().to_str()?))
    }

    pub(super) fn refusal(&self) -> Error {
        let directory = if self.directory.is_empty() { "/" } else { &self.directory };
        Error::invalid(format!(
            "`{directory}` is {} table, whose files also hold replaced and deleted rows",
            self.format
        ))
        .hint("export the table's rows as plain Parquet files to another directory, and read those")
    }
}

/// The directories that contain these relative paths, at any depth: the empty one, and the others with their
/// `/`.
pub(super) fn directories<'a>(paths: impl Iterator<Item = &'a str>) -> BTreeSet<&'a str> {
    paths.flat_map(|path| path.match_indices('/').map(move |(at, _)| &path[..=at])).chain([""]).collect()
}
