//! Estimates the memory that definitions take on each node: maps, bindings and the conditions of sinks. The
//! estimate is charged to the node's memory budget.

use embergrid_catalog::Catalog;
use embergrid_definitions::expr::compiled_definition_bytes;
use embergrid_types::codec;
use serde::Serialize;
use serde_json::Value;

/// The memory of a map without rows, in one partition.
const TABLE_BYTES: usize = 700;
/// The number of copies of the bindings' earlier revisions, which are not compiled: in the catalog, and in
/// the Raft log and snapshot.
const STORED_COPIES: usize = 3;

/// An estimate of the memory of all definitions on one node, in bytes. It takes time in proportion to them.
pub fn definition_bytes(catalog: &Catalog) -> usize {
    let conditions = catalog.sinks().values().map(|sink| &sink.spec.condition);
    compiled(catalog.maps())
        + compiled(catalog.bindings())
        + compiled(conditions)
        + STORED_COPIES * catalog.revision_bytes()
        + TABLE_BYTES * catalog.maps().count() * usize::from(catalog.partition_count)
}

/// Estimates the compiled size of definitions from their encoded form and the texts in them.
fn compiled(items: impl Iterator<Item = impl Serialize>) -> usize {
    items
        .map(|item| {
            let texts = || serde_json::to_value(&item).map(strings).unwrap_or_default();
            codec::encode(&item).map_or(0, |bytes| compiled_definition_bytes(&bytes, texts))
        })
        .sum()
}

/// The string values of a document, at any depth.
fn strings(document: Value) -> Vec<String> {
    match document {
        Value::String(text) => vec![text],
        Value::Array(items) => items.into_iter().flat_map(strings).collect(),
        Value::Object(fields) => fields.into_values().flat_map(strings).collect(),
        Value::Null | Value::Bool(_) | Value::Number(_) => Vec::new(),
    }
}
