//! The values of `__created`, the hidden column that records when the row of an event was first written.
//!
//! The column has two uses. It sorts events in the order in which they were admitted. And it links an event
//! to its *latest row*, the copy of an entity's newest event in a latest map: that row *shows* the event
//! whose `__created` equals its own version (protocol rule 101).
//!
//! Normally the value is the version of the row's first write. The restore of a single map gives all rows new
//! versions, so the old values could collide with those of later writes. It therefore shifts them below zero,
//! which keeps their order, and records the link to the latest row in the lowest bit (rule 104).
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use embergrid_types::{RowVersion, Seq};

/// The version of restored latest rows. No written row has it, because the first entry of every log is a
/// change of the catalog.
pub(crate) const RESTORED: RowVersion = RowVersion(1);

/// The value of a row's column `__created`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Creation {
    /// The version of the row's first write.
    Written(RowVersion),
    /// The row comes from the restore of one map, so its first write is not in this log.
    Restored {
        /// The row's place in the order of admission. It is negative, so it precedes all rows written since.
        rank: i64,
        /// Whether the restored latest row of its entity shows it.
        is_shown: bool,
    },
}

impl Creation {
    /// The inverse of [`Creation::encode`].
    pub(crate) fn decode(stored: i64) -> Self {
        match u64::try_from(stored) {
            Ok(version) => Creation::Written(RowVersion(version)),
            Err(_) => Creation::Restored { rank: stored >> 1, is_shown: stored & 1 == 1 },
        }
    }

    /// The stored form, which sorts in the order of admission.
    pub(crate) fn encode(self) -> i64 {
        match self {
            Creation::Written(version) => version.0.cast_signed(),
            Creation::Restored { rank, is_shown } => rank.saturating_mul(2) | i64::from(is_shown),
        }
    }

    /// Whether the entity's latest row, which has the version `latest`, shows this event.
    pub(crate) fn is_shown_by(self, latest: RowVersion) -> bool {
        match self {
            Creation::Written(version) => latest == version,
            Creation::Restored { is_shown, .. } => is_shown && latest == RESTORED,
        }
    }

    /// The value that this one becomes in a restore.
    ///
    /// `last` is the highest version in the backup. `latest` is the version of the entity's latest row in the
    /// backup, if it has one.
    pub(crate) fn restored(self, last: Seq, latest: Option<RowVersion>) -> Self {
        let rank = match self {
            Creation::Written(version) => version.0.cast_signed(),
            Creation::Restored { rank, .. } => rank,
        };

        // Ranks from an earlier restore are shifted too, so they stay below those of the rows written since.
        Creation::Restored {
            rank: rank.saturating_sub_unsigned(last.0.saturating_add(1)),
            is_shown: latest.is_some_and(|latest| self.is_shown_by(latest)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_restores_keep_the_order_and_the_shown_event() {
        let restore = |stored, latest| Creation::decode(stored).restored(Seq(9), Some(latest)).encode();
        let [first, shown, late] = [7, 8, 9].map(|stored| restore(stored, RowVersion(8)));
        for (latest, expected) in
            [(RESTORED, [false, true, false, false]), (RowVersion(2), [false, false, false, true])]
        {
            let again = [first, shown, late, 2].map(|stored| restore(stored, latest));
            assert!(again.is_sorted_by(|a, b| a < b) && again[3] < 0, "{again:?}");
            assert_eq!(again.map(|stored| Creation::decode(stored).is_shown_by(RESTORED)), expected);
        }
    }
}
