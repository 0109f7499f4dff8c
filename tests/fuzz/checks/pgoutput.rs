//! The messages of PostgreSQL's logical replication.

use super::records::{SOURCES, accepted, split_part};

/// Reads the bytes as [parts](split_part) with one message each. Returns the number of accepted records.
pub fn read(mut bytes: &[u8]) -> usize {
    let messages = Vec::from_iter(std::iter::from_fn(|| split_part(&mut bytes)));
    accepted(&*SOURCES, |source| source.pgoutput(&messages).expect("a valid source"))
}
