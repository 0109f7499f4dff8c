//! A cache of the SQL statements that nodes have declined to run on a session.
//!
//! A statement is first offered on the session, the stream that carries operations on rows. A node accepts it
//! there only if it reads a few rows; otherwise the client sends it again as a stream of its own. The cache
//! lets a repeated scan skip the first of these two round trips.

use parking_lot::Mutex;
use xxhash_rust::xxh3::xxh3_64;

/// The size of the cache. It is direct-mapped: a text replaces another in its slot.
const SLOTS: usize = 1_024;
/// After so many runs as a stream, a text is offered to the session again: its parameters or its map may have
/// changed.
const SKIPPED_RUNS: u32 = 100;

/// The texts that were declined lately.
#[derive(Debug)]
pub(super) struct Declined(Mutex<Vec<Slot>>);

#[derive(Clone, Copy, Debug, Default)]
struct Slot {
    hash: u64,
    runs_left: u32,
}

impl Default for Declined {
    fn default() -> Self {
        Declined(Mutex::new(vec![Slot::default(); SLOTS]))
    }
}

impl Declined {
    pub(super) fn insert(&self, text: &str) {
        let hash = xxh3_64(text.as_bytes());
        self.0.lock()[hash as usize % SLOTS] = Slot { hash, runs_left: SKIPPED_RUNS };
    }

    /// Counts a run of a text, and returns whether it should skip the session.
    pub(super) fn skips(&self, text: &str) -> bool {
        let hash = xxh3_64(text.as_bytes());
        let slot = &mut self.0.lock()[hash as usize % SLOTS];
        let skips = slot.hash == hash && slot.runs_left > 0;
        if skips {
            slot.runs_left -= 1;
        }
        skips
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_declined_text_skips_the_session_for_a_while() {
        let declined = Declined::default();
        declined.insert("SELECT 1");
        assert!((2..5_000).all(|other| !declined.skips(&format!("SELECT {other}"))));
        assert!((0..SKIPPED_RUNS).all(|_| declined.skips("SELECT 1")));
        assert!(!declined.skips("SELECT 1"));
    }
}
