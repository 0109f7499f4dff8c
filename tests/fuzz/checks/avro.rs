//! Avro records, with the schema that a registry would serve.

use super::records::{SOURCES, accepted, split_part};

/// Reads the bytes as a [part](split_part) with a schema, and data. Returns how many sources accept it.
pub fn read(mut bytes: &[u8]) -> usize {
    let Some(Ok(schema)) = split_part(&mut bytes).map(str::from_utf8) else { return 0 };
    accepted(&*SOURCES, |source| [source.avro(schema, bytes)])
}
