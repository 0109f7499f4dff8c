//! PURE: occurrences, which tell apart the writes to one row in a call with an idempotency key (protocol rule
//! 85).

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
