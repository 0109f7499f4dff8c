//! "Operations on one key are linearizable": whoever may be read at a moment has all that is committed by
//! then. This looks at every moment in which something is committed, whether or not anybody happens to read.

use embergrid_core::partition::{Core, Entry};
use embergrid_types::NodeId;

use super::{Verdict, ensure};
use crate::cluster::clock::Clock;

/// The entry is committed, for the first time; this node's replica may be read now.
pub(crate) fn check(entry: &Entry, node: NodeId, core: &Core) -> Verdict {
    // A holder of what was given up may answer for as long as its lease lasts.
    let is_waived = core.position().generation != entry.position.generation;
    ensure(is_waived || core.position() >= entry.position, || {
        let position = entry.position;
        let epoch = core.configuration().epoch;
        format!(
            "{position} is committed while node {node}, in epoch {epoch}, may be read at {}",
            core.position()
        )
    })
}

/// No lease outlasts its grant (rules 15 and 89): by the time that a backup could take over, its primary may
/// no longer be read.
pub(crate) fn check_grant(primary: (&Core, &Clock), backup: (&Core, &Clock), now_us: u64) -> Verdict {
    let free_us = backup.1.true_us(backup.0.granted_until_us()).max(now_us);
    ensure(primary.0.reader().check(primary.1.mono_us(free_us)).is_err(), || {
        format!("the lease outlasts the grant, which is over at {free_us}")
    })
}
