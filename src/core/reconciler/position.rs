//! The offsets of changes.
//!
//! An offset is *(commit LSN, index in the transaction)*. `(L, 0)` is the place before every transaction that
//! commits at or after `L`, so the major part of any offset is an LSN from which the server can stream, and
//! which it may be told as flushed.

use embergrid_types::Offset;

/// The steps of one change, each with an index of its own.
#[derive(Clone, Copy)]
pub enum Step {
    /// The removal of the old row.
    Remove = 1,
    /// The write of the new row.
    Write = 2,
}

const STEPS: u64 = Step::Write as u64;
/// More changes than any transaction has.
const CHANGES: u64 = 1 << 48;

/// The offset of a step of the change with this number, counted from 0.
pub fn offset(commit_lsn: u64, change: u64, step: Step) -> Offset {
    Offset { major: commit_lsn, minor: change * STEPS + step as u64 }
}

/// The offset of a delete that was held back: after all other changes of its transaction, and the same
/// whenever that is read.
pub(super) fn held_offset(commit_lsn: u64, change: u64) -> Offset {
    offset(commit_lsn, CHANGES + change, Step::Remove)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_held_delete_follows_the_other_changes_of_its_transaction() {
        let steps = [offset(9, 0, Step::Remove), offset(9, 0, Step::Write), offset(9, 1, Step::Remove)];
        let offsets = [&[Offset::new(9)][..], &steps, &[held_offset(9, 0), Offset::new(10)]].concat();
        assert!(offsets.is_sorted_by(|earlier, later| earlier < later));
    }
}
