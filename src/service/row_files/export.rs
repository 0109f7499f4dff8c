//! The layout of exported rows: the key, its affinity, all columns, the row's version, and the model behind each binding's scores.
//!
//! No column of a schema begins with `__`. The column `__version` marks a file as an export: when it is loaded, `""` is an
//! empty string and not null, and the columns that only the grid writes are skipped.

use std::sync::Arc;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde::Serialize;

use super::{Cell, Format, csv_line};
use embergrid_base::{
    row::{Column, Schema},
    types::{Error, Key, Result},
};
use embergrid_client::{Description, Lineage, Row};

pub(super) const AFFINITY: &str = "__affinity";
/// The column of a row's version, which marks a file as an export.
pub const VERSION: &str = "__version";
/// The prefix of the column with a binding's model.
const MODEL: &str = "__model.";
/// The prefix of the column with the reason for a binding's null scores, in the result of a Python query.
const UNSCORED: &str = "__unscored.";
/// The prefix of an affinity that is encoded as base64.
const BASE64: &str = "base64:";

/// Writes the rows of one map as lines.
pub struct ExportLayout {
    format: Format,
    names: Vec<String>,
    schema: Arc<Schema>,
    bindings: Vec<String>,
}

impl ExportLayout {
    /// Fails for a plain map.
    pub fn new(map: &Description, format: Format) -> Result<Self> {
        let schema = map.require_schema()?.clone();
        let bindings: Vec<String> = map.bindings.iter().map(|binding| binding.name.clone()).collect();
        let mut names = vec![map.key_name.as_deref().unwrap_or("__key").to_owned(), AFFINITY.to_owned()];
        names.extend(exported(&schema).map(|column| column.name.clone()));
        names.push(VERSION.to_owned());
        names.extend(bindings.iter().map(|name| format!("{MODEL}{name}")));
        Ok(ExportLayout { format, names, schema, bindings })
    }

    /// The first line, if the format has one.
    pub fn header(&self) -> Option<String> {
        (self.format == Format::Csv).then(|| csv_line(self.names.iter().map(|name| Cell::bare(name)), b','))
    }

    /// One row, without the end of the line. Floats are the shortest decimals that read back as the same bits.
    pub fn line(&self, key: &Key, row: &Row) -> Result<String> {
        let values = self.values(key, row)?;
        if self.format == Format::Jsonl {
            let members =
                self.names.iter().zip(&values).map(|(name, value)| Ok(format!("{}:{value}", json(name)?)));
            return Ok(format!("{{{}}}", members.collect::<Result<Vec<_>>>()?.join(",")));
        }
        let texts: Vec<Option<String>> = values.into_iter().map(cell_text).collect();
        let cells = texts.iter().map(|text| {
            text.as_ref().map_or(Cell::default(), |text| Cell { text, is_quoted: text.is_empty() })
        });
        Ok(csv_line(cells, b','))
    }

    /// The JSON text of each value.
    fn values(&self, key: &Key, row: &Row) -> Result<Vec<String>> {
        let stored = row.columns()?;
        let mut values = vec![json(&key.payload())?, json(&key.affinity().map(affinity_text))?];
        for column in exported(&self.schema) {
            // Looked up by name: the schema may gain columns during the export.
            values.push(json(&stored.schema().column(&column.name).map(|at| stored.value(at)))?);
        }
        values.push(row.version.0.to_string());
        for name in &self.bindings {
            let lineage = row.lineage.iter().find(|from| from.binding.name == *name);
            values.push(json(&lineage.and_then(Lineage::model))?);
        }
        Ok(values)
    }
}

fn exported(schema: &Schema) -> impl Iterator<Item = &Column> {
    schema.columns().iter().filter(|column| !column.is_internal())
}

fn json(value: &impl Serialize) -> Result<String> {
    serde_json::to_string(value).map_err(|error| Error::internal(format!("failed to write JSON: {error}")))
}

/// Converts a JSON text to a CSV cell: a string loses its quotes and escapes, and null is `None`.
fn cell_text(json: String) -> Option<String> {
    if json.starts_with('"') { serde_json::from_str(&json).ok() } else { (json != "null").then_some(json) }
}

/// Whether this column of an export or a query is row metadata rather than a column of the map.
pub(super) fn is_metadata(name: &str) -> bool {
    name == VERSION || name.starts_with(MODEL) || name.starts_with(UNSCORED)
}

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
