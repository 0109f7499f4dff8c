//! Samples whether the keys of records name their rows. If they do not, a tombstone would remove the row of
//! another record.

use embergrid_types::{Error, Result};

/// Every key is compared until so many in succession have matched, and then one in so many.
const RUN: u64 = 127;

#[derive(Debug, Default)]
pub(super) struct KeyCheck {
    /// The records with values so far.
    records: u64,
    /// The matches that are needed before tombstones are trusted again.
    owed_matches: u64,
}

impl KeyCheck {
    /// Counts a record with a value. Returns whether its key should be compared.
    pub(super) fn samples_next(&mut self) -> bool {
        self.records += 1;
        self.owed_matches > 0 || self.records < RUN || self.records.is_multiple_of(RUN)
    }

    pub(super) fn note(&mut self, is_match: bool) {
        self.owed_matches = if is_match { self.owed_matches.saturating_sub(1) } else { RUN };
    }

    /// The check that follows a sample of old records. One match clears their mismatch, since the producer
    /// may have been mended.
    pub(super) fn resumed(self) -> Self {
        KeyCheck { records: 0, owed_matches: self.owed_matches.min(1) }
    }

    /// Fails if a recent key has named another row than its value.
    pub(super) fn admit_tombstone(&self) -> Result<()> {
        if self.owed_matches == 0 {
            return Ok(());
        }
        Err(Error::invalid(
            "the tombstone could remove the wrong row: the keys of other records are not those of their rows",
        )
        .hint("take the map's key from `@key`, or key the topic by the map's key"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mismatch_bars_tombstones_until_a_run_of_matches() {
        let mut check = KeyCheck::default();
        assert_eq!((0..3 * RUN).filter(|_| check.samples_next()).count() as u64, RUN + 2);
        check.note(false);
        for _ in 0..RUN {
            assert!(check.admit_tombstone().is_err() && check.samples_next());
            check.note(true);
        }
        assert!(check.admit_tombstone().is_ok());
    }
}
