//! The offsets of the records in PostgreSQL's replication stream.
//!
//! Each partition of the map that the stream is written to skips a record that is not after the last one that
//! it has applied. So offsets must rise, and a record must get the same offset whenever the stream is read.
//!
//! An offset is a pair: the LSN (the position in PostgreSQL's log) of the transaction's commit, and an index
//! within the transaction, counted from 1. `(L, 0)` is the place before every transaction that commits at or
//! after `L`. So the major part of any offset is an LSN from which the server can stream, and which the
//! source may report to it as flushed.

use embergrid_types::Offset;

/// The steps of one change. An update of a row's key has both, so each gets an index of its own.
#[derive(Clone, Copy)]
pub enum Step {
    /// The removal of the old row.
    Remove = 1,
    /// The write of the new row.
    Write = 2,
}

/// The number of indices that each change takes.
const STEPS: u64 = Step::Write as u64;
/// More changes than any transaction has. Held deletes are numbered from here on.
const CHANGES: u64 = 1 << 48;

/// The offset of a step of the change with this number, counted from 0.
pub fn offset(commit_lsn: u64, change: u64, step: Step) -> Offset {
    Offset { major: commit_lsn, minor: change * STEPS + step as u64 }
}

/// The offset of a delete that was held back until the commit. It is after those of all changes of the
/// transaction, and depends only on the number of the `change` that caused it.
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
