//! The changes of a row's key that the source cannot follow, and warns of.

use crate::status::recreation_remedy;

/// A reason why a row may have been taken for a new one.
#[derive(Clone, Copy)]
pub(super) enum Recount {
    /// A snapshot has inserted the row with its new key, before the stream has moved it there.
    Snapshot,
    /// An update that changes the partition comes as a delete and an insert. With another key, nothing tells them from two statements.
    Partition,
}

impl Recount {
    pub(super) fn warning(self, map: &str) -> String {
        let cause = match self {
            Recount::Snapshot => "the key or the affinity of a row changed just before a snapshot read it",
            Recount::Partition => {
                "a delete was followed by an insert with another key or affinity, as when one UPDATE changes both that and the \
                 row's partition; if so, change them in two statements from now on"
            }
        };
        let remedy = recreation_remedy(map);
        format!(
            "{cause}. That row may count twice in windows, and lack its earlier labels and decision. {remedy}"
        )
    }
}
