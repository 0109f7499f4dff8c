//! The creation of an event, which orders admissions and links a latest row to its event (protocol rules 101
//! and 104).

use embergrid_types::{RowVersion, Seq};

/// The version of restored latest rows: that of the first entry of a log. That is a cut-over, so no written
/// row has it.
pub(crate) const RESTORED: RowVersion = RowVersion(1);

/// The value of a row's column `__created`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Creation {
    /// The version of the row's first write.
    Written(RowVersion),
    /// The row is from the restore of one map, so no version of this log can name it.
    Restored {
        /// The row's place in the order of admission; negative.
        rank: i64,
        /// Whether the restored latest row of its entity shows it.
        is_shown: bool,
    },
}

impl Creation {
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

    /// Whether the entity's latest row, which has this version, shows the event.
    pub(crate) fn is_shown_by(self, latest: RowVersion) -> bool {
        match self {
            Creation::Written(version) => latest == version,
            Creation::Restored { is_shown, .. } => is_shown && latest == RESTORED,
        }
    }

    /// The creation after the restore of a backup whose versions are at most `last`, and in which the
    /// entity's latest row has the version `latest`.
    pub(crate) fn restored(self, last: Seq, latest: Option<RowVersion>) -> Self {
        let rank = match self {
            Creation::Written(version) => version.0.cast_signed(),
            Creation::Restored { rank, .. } => rank,
        };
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
