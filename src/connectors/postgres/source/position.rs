//! The offsets of changes.
//!
//! An offset is *(commit LSN, index in the transaction)*. `(L, 0)` is the place before every transaction that commits at or after
//! `L`, so the major part of any offset is an LSN from which the server can stream, and which it may be told as flushed.

use embergrid_base::types::Offset;

/// The steps of one change, each with an index of its own.
#[derive(Clone, Copy)]
pub(super) enum Step {
    /// The source has come to the first insert after a `TRUNCATE`. A watermark here tells `resume --skip` what to accept.
    BeforeReload = 1,
    /// The user has accepted that reload.
    Reload = 2,
    /// The removal of the old row.
    Remove = 3,
    /// The write of the new row.
    Write = 4,
}

const STEPS: u64 = Step::Write as u64;
/// More changes than any transaction has.
const CHANGES: u64 = 1 << 48;

/// The offset of a step of the change with this number, counted from 0.
pub(super) fn offset(commit_lsn: u64, change: u64, step: Step) -> Offset {
    Offset { major: commit_lsn, minor: change * STEPS + step as u64 }
}

/// The offset of a delete that was held back: after all other changes of its transaction, and the same whenever that is read.
pub(super) fn held_offset(commit_lsn: u64, change: u64) -> Offset {
    offset(commit_lsn, CHANGES + change, Step::Remove)
}

/// The offset that accepts the reload at which a source has stopped; any other offset as it is.
pub(super) fn past_reload(at: Offset) -> Offset {
    Offset { minor: at.minor + u64::from(at.minor % STEPS == Step::BeforeReload as u64), ..at }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_skip_accepts_a_reload_and_passes_no_record() {
        assert_eq!(past_reload(offset(9, 2, Step::BeforeReload)), offset(9, 2, Step::Reload));
        let steps = [Step::Reload, Step::Remove, Step::Write].map(|step| offset(9, 2, step));
        let offsets = [&[Offset::new(9)][..], &steps, &[held_offset(9, 0)]].concat();
        assert!(offsets.is_sorted() && offsets.iter().all(|at| past_reload(*at) == *at));
    }
}
