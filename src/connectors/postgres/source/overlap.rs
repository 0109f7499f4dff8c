//! The overlap of snapshot and stream: the transactions that commit after the stream's position, and before
//! the table is read.
//!
//! Their rows come twice, once in the snapshot and once in the stream. A state map, in which each write
//! replaces the row, ends up the same. For an event map, in which a new row is an event, the source must skip
//! these transactions in the stream. An older version of a row would undo the labels (columns whose values
//! come later) that the snapshot has set, and a row that has expired in between would be a second event.

use serde::{Deserialize, Serialize};

/// The transactions that are visible in a snapshot. Their ids are truncated to 32 bits, as in the stream.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Overlap {
    /// All have committed before this LSN, so ids that have wrapped around since are not mistaken for theirs.
    end_lsn: u64,
    /// No transaction with this id or a later one had ended when the snapshot was taken.
    xmax: u32,
    /// The earlier ids that were in progress.
    running: Vec<u32>,
}

impl Overlap {
    /// Selects the description of the present transaction's snapshot, `LSN:xmin:xmax:running,...`.
    pub(super) const DESCRIBE: &str =
        "SELECT (pg_current_wal_insert_lsn() - '0/0'::pg_lsn)::text || ':' || pg_current_snapshot()::text";

    /// Parses the result of [`DESCRIBE`](Self::DESCRIBE).
    pub(super) fn parse(text: &str) -> Option<Self> {
        let id = |text: &str| text.parse::<u64>().ok().map(|id| id as u32);
        let mut parts = text.split(':');
        let end_lsn = parts.next()?.parse().ok()?;
        // `xmin` is skipped: `xmax` and the running ids decide what is visible.
        let xmax = id(parts.nth(1)?)?;
        let running = parts.next()?.split_terminator(',').map(id).collect::<Option<_>>()?;
        Some(Overlap { end_lsn, xmax, running })
    }

    /// Whether the snapshot has the rows of a committed transaction.
    pub(super) fn contains(&self, id: u32, commit_lsn: u64) -> bool {
        // Ids wrap around, so they are compared by their signed distance.
        let precedes_xmax = id.wrapping_sub(self.xmax).cast_signed() < 0;
        commit_lsn < self.end_lsn && precedes_xmax && !self.running.contains(&id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_transactions_that_had_committed_are_in_a_snapshot() {
        let overlap = Overlap::parse("900:10:20:10,15").unwrap();
        assert_eq!(
            [9, 10, 14, 15, 20].map(|id| overlap.contains(id, 899)),
            [true, false, true, false, false]
        );
        assert!(!overlap.contains(14, 900));
        let wrapped = Overlap::parse("900:4294967298:4294967298:").unwrap();
        assert!(wrapped.contains(u32::MAX, 899) && !wrapped.contains(3, 899));
    }
}
