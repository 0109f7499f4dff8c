//! The offsets of changes.
//!
//! An offset is *(commit LSN, index in the transaction)*. `(L, 0)` is the place before every transaction that commits at or after
//! `L`, so the major part of any offset is an LSN from which the server can stream, and which it may be told as flushed.

use embergrid_base::types::Offset;

/// The steps of one change, each with an index of its own.
#[derive(Clone, Copy)]
pub(super) enum Step {
    /// The removal of the old row.
    Remove = 1,
    /// The write of the new row.
    Write = 2,
    /// The source has come to a `TRUNCATE`. A watermark here tells `resume --skip` what to skip.
    BeforeTruncate = 3,
    /// The `TRUNCATE` itself.
    Truncate = 4,
}

const STEPS: u64 = Step::Truncate as u64;

/// The offset of a step of the change with this number, counted from 0.
pub(super) fn offset(commit_lsn: u64, change: u64, step: Step) -> Offset {
    Offset { major: commit_lsn, minor: change * STEPS + step as u64 }
}

/// The offset after the `TRUNCATE` at which a source has stopped; any other offset as it is.
pub(super) fn past_truncate(at: Offset) -> Offset {
    Offset { minor: at.minor + u64::from(at.minor % STEPS == Step::BeforeTruncate as u64), ..at }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_skip_passes_a_truncate_and_nothing_else() {
        assert_eq!(past_truncate(offset(9, 2, Step::BeforeTruncate)), offset(9, 2, Step::Truncate));
        assert!(offset(9, 2, Step::Truncate) < offset(9, 3, Step::Remove));
        for at in [
            Offset::new(9),
            offset(9, 2, Step::Remove),
            offset(9, 2, Step::Write),
            offset(9, 2, Step::Truncate),
        ] {
            assert_eq!(past_truncate(at), at);
        }
    }
}
