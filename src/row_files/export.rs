//! Writes the rows of a map as a CSV, JSONL or Parquet file that can be loaded again.
//!
//! Each row has its key, the key's affinity (the part that decides the partition), the map's columns, the
//! row's version, and the model behind the scores of each binding. A binding ties a model to a map, so that
//! rows are scored as they are written.
//!
//! No column of a schema begins with `__`. The column `__version` marks a file as an export: when it is
//! loaded, `""` is an empty string and not null, and the columns that only the grid writes are skipped.

use std::sync::Arc;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use embergrid_base::row::{Column, Kind, RowRef, Scalar, Schema};
use embergrid_types::{Error, Key, KeyKind, Result, RowVersion};

use super::{Encoder, Format};

pub(super) const AFFINITY: &str = "__affinity";
/// The column of a row's version, which marks a file as an export.
pub const VERSION: &str = "__version";
/// The prefix of the column with a binding's model.
const MODEL: &str = "__model.";
/// The prefix of the column with the reason for a binding's null scores, in the result of a Python query.
const UNSCORED: &str = "__unscored.";
/// The prefix of an affinity that is encoded as base64.
const BASE64: &str = "base64:";

/// The properties of a map that determine the columns of its export.
pub struct ExportedMap {
    /// The map's schema when the export begins.
    pub schema: Arc<Schema>,
    /// The name of the key column, if the map declares one.
    pub key_name: Option<String>,
    /// The type of the keys, if the map declares one.
    pub key_kind: Option<KeyKind>,
    /// The names of the bindings that have a model.
    pub bindings: Vec<String>,
}

/// Encodes the rows of one map as a file. The caller writes the returned bytes in order.
pub struct Exporter {
    schema: Arc<Schema>,
    bindings: Vec<String>,
    encoder: Encoder,
}

impl Exporter {
    /// Begins the export of a map.
    pub fn new(map: ExportedMap, format: Format) -> Result<Self> {
        let ExportedMap { schema, key_name, key_kind, bindings } = map;
        let models: Vec<String> = bindings.iter().map(|name| format!("{MODEL}{name}")).collect();
        let key = (key_name.as_deref().unwrap_or("__key"), Kind::of_key(key_kind));
        let mut columns = vec![key, (AFFINITY, Kind::Str)];
        columns.extend(exported(&schema).map(|column| (column.name.as_str(), column.kind)));
        columns.push((VERSION, Kind::I64));
        columns.extend(models.iter().map(|name| (name.as_str(), Kind::Str)));

        Ok(Exporter { encoder: Encoder::new(&columns, format)?, schema, bindings })
    }

    /// The bytes before the first row: the header line of CSV.
    pub fn header(&self) -> Vec<u8> {
        self.encoder.header()
    }

    /// Adds a row. Returns its line, in which floats are the shortest decimals that read back as the same
    /// bits; for Parquet, the row group that it completes, if any.
    ///
    /// `model_of` is given the name of a binding, and returns the model that has scored this row for it.
    pub fn push(
        &mut self,
        key: &Key,
        stored: RowRef<'_>,
        version: RowVersion,
        model_of: &dyn Fn(&str) -> Option<String>,
    ) -> Result<Vec<u8>> {
        let affinity = key.affinity().map(affinity_text);
        let models: Vec<Option<String>> = self.bindings.iter().map(|binding| model_of(binding)).collect();
        let mut values = vec![affinity.as_deref().map_or(Scalar::Null, Scalar::Str)];
        // Looked up by name: the schema may gain columns during the export.
        let indices = exported(&self.schema).map(|column| stored.schema().column(&column.name));
        values.extend(indices.map(|at| at.map_or(Scalar::Null, |at| stored.value(at))));
        values.push(Scalar::I64(version.0.cast_signed()));
        values.extend(models.iter().map(|model| model.as_deref().map_or(Scalar::Null, Scalar::Str)));

        self.encoder.push_keyed(key.payload(), &values)
    }

    /// The bytes that end the file.
    pub fn finish(self) -> Result<Vec<u8>> {
        self.encoder.finish()
    }
}

fn exported(schema: &Schema) -> impl Iterator<Item = &Column> {
    schema.columns().iter().filter(|column| !column.is_internal())
}

/// Whether this column of an export or a query is row metadata rather than a column of the map.
pub(super) fn is_metadata(name: &str) -> bool {
    name == VERSION || name.starts_with(MODEL) || name.starts_with(UNSCORED)
}

/// An affinity as text. It is encoded as base64 if it is not UTF-8, or if [`with_affinity`] would misread it.
fn affinity_text(affinity: &[u8]) -> String {
    match std::str::from_utf8(affinity) {
        Ok(text) if !text.is_empty() && !text.starts_with(BASE64) => text.to_owned(),
        _ => format!("{BASE64}{}", STANDARD.encode(affinity)),
    }
}

/// Adds the affinity from a file to a key. An empty string means no affinity.
pub(super) fn with_affinity(key: Key, text: &str) -> Result<Key> {
    let affinity = match text.strip_prefix(BASE64) {
        Some(encoded) => STANDARD
            .decode(encoded)
            .map_err(|error| Error::invalid(format!("`{AFFINITY}` is not base64: {error}")))?,
        None if text.is_empty() => return Ok(key),
        None => text.into(),
    };
    Ok(Key::new(key.payload(), Some(&affinity))?)
}
