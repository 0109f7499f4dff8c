//! PURE: numbers the writes to each row within one call.
//!
//! A node recognises a repeated write by its idempotency key and its row. One call may write a row twice
//! under the same key, and the second write must not pass for a repeat. So each write carries its
//! *occurrence*: the number of earlier writes to its row in the call (protocol rule 85).
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use std::collections::HashMap;

use embergrid_types::Key;

/// The occurrence of the last write to each row.
#[derive(Debug, Default)]
pub(super) struct Occurrences(HashMap<Key, u32>);

impl Occurrences {
    /// Counts a write to the row with this whole key. Returns the number of earlier ones.
    #[cold]
    pub(super) fn count(&mut self, row: &Key) -> u32 {
        *self.0.entry(row.clone()).and_modify(|last| *last += 1).or_default()
    }
}
