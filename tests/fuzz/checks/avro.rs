//! Avro records, with the schema that a registry would serve.

use super::records::{DEBEZIUM, SOURCES, accepted, split_part};

/// Reads the bytes as a [part](split_part) with a schema and its later versions, separated by zero bytes, and
/// data. Returns how many sources accept it.
pub fn read(mut bytes: &[u8]) -> usize {
    let Some(Ok(schema)) = split_part(&mut bytes).map(str::from_utf8) else { return 0 };
    [&*SOURCES, &*DEBEZIUM]
        .into_iter()
        .map(|sources| accepted(sources, |source| [source.avro(schema, bytes)]))
        .sum()
}
