//! The trace of a run: a hash of every event with its time, every effect of a node, every frame, disk write,
//! command of the control group and reply.
//!
//! Two runs of one seed have the same trace, and so do two builds that behave alike: `.ci/same-traces` relies
//! on that. Entries, frames and replies are hashed by their serialization, and effects by exhaustive matches,
//! so that new ones are not left out.

mod content;
mod effects;
mod events;

use std::{
    fmt::{self, Debug, Write as _},
    hash::{Hash, Hasher},
};

use bincode::{enc::write::Writer, error::EncodeError};
use serde::Serialize;
use xxhash_rust::xxh3::xxh3_64;

/// A running hash.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Trace {
    hash: u64,
    /// The number of words that were hashed.
    length: u64,
    /// The length from which further words are ignored.
    limit: u64,
}

impl Default for Trace {
    fn default() -> Self {
        Trace::with_limit(None)
    }
}

impl Trace {
    /// A trace of the first `limit` words only, to compare with that of a run which has failed there.
    pub(crate) fn with_limit(limit: Option<u64>) -> Self {
        Trace { hash: 1, length: 0, limit: limit.unwrap_or(u64::MAX) }
    }

    pub(crate) fn value(&self) -> u64 {
        self.hash
    }

    pub(crate) fn length(&self) -> u64 {
        self.length
    }

    pub(crate) fn add(&mut self, value: impl Hash) {
        value.hash(self);
    }

    /// Hashes a value by its serialization, which has no names of types or fields.
    pub(crate) fn add_encoded(&mut self, value: impl Serialize) {
        bincode::serde::encode_into_writer(value, self, bincode::config::legacy()).unwrap();
    }

    /// Hashes a rare value by its `Debug` form. Renaming one of its fields changes the trace.
    pub(crate) fn add_text(&mut self, value: impl Debug) {
        write!(self, "{value:?}").unwrap();
    }

    /// Hashes the variant of an enum.
    fn add_kind<T>(&mut self, value: &T) {
        std::mem::discriminant(value).hash(self);
    }
}

impl Hasher for Trace {
    fn finish(&self) -> u64 {
        self.hash
    }

    fn write(&mut self, bytes: &[u8]) {
        // Most values are single numbers.
        self.write_u64(match *bytes {
            [byte] => byte.into(),
            [a, b] => u16::from_le_bytes([a, b]).into(),
            [a, b, c, d] => u32::from_le_bytes([a, b, c, d]).into(),
            [a, b, c, d, e, f, g, h] => u64::from_le_bytes([a, b, c, d, e, f, g, h]),
            _ => xxh3_64(bytes),
        });
    }

    fn write_u64(&mut self, word: u64) {
        if self.length < self.limit {
            self.length += 1;
            self.hash = (self.hash.rotate_left(5) ^ word).wrapping_mul(0x9E37_79B9_7F4A_7C15);
        }
    }
}

impl Writer for Trace {
    fn write(&mut self, bytes: &[u8]) -> Result<(), EncodeError> {
        Hasher::write(self, bytes);
        Ok(())
    }
}

impl fmt::Write for Trace {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        Hasher::write(self, text.as_bytes());
        Ok(())
    }
}
