//! The changes of a row's key that the source cannot follow, and warns of.

/// A reason why a row may have been taken for a new one.
#[derive(Clone, Copy)]
pub(super) enum Recount {
    /// A snapshot has inserted the row with its new key, before the stream has moved it there.
    Snapshot,
    /// An update that changes the partition comes as a delete and an insert. With another key, nothing tells them from two statements.
    Partition,
}

impl Recount {
    pub(super) fn warning(self) -> String {
        let cause = match self {
            Recount::Snapshot => "the key or the affinity of a row changed just before a snapshot read it",
            Recount::Partition => {
                "a delete was followed by an insert with another key or affinity, as when one UPDATE changes both that and the \
                 row's partition; if so, change them in two statements from now on"
            }
        };
        format!(
            "{cause}. That row may count twice in windows, and lack its earlier labels and decision. Set the labels again, \
             run `embergrid job rebuild MAP` for the live windows and `embergrid job backfill MAP --recompute` for those of \
             the rows, and review the decisions. Then pause and resume the source to clear this warning"
        )
    }
}
