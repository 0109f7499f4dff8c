//! Decides when the control leader takes a node out of its partitions because of its disk (protocol rule 49).
//!
//! Heartbeats report whether a disk is full or hangs. Such a disk blocks the writes of every partition that
//! has an in-sync replica on it, because a commit needs all of them. If the fault lasts, the node leaves its
//! partitions as if it had failed. It stays up, and returns once its disk has been healthy for a while.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`. A `Mutant` is a deliberate fault that only
//! the simulator can switch on.

use embergrid_base::mutant::Mutant;
use embergrid_types::NodeId;

use super::LeaderEnv;
use crate::{
    cluster::{configuration::Configuration, member::Member},
    command::Command,
};

/// Returns the command for the first live node whose disk calls for one.
pub(super) fn due(env: &LeaderEnv<'_>) -> Option<Command> {
    env.placement.catalog().members().filter(|member| member.is_up()).find_map(|member| due_for(env, member))
}

fn due_for(env: &LeaderEnv<'_>, member: &Member) -> Option<Command> {
    let node = member.node.id;
    let incarnation = member.incarnation;
    let (disk, unchanged_for_us) = env.detector.disk(env.now_us, member)?;

    if !disk.is_full {
        let has_recovered = member.has_disk_fault && unchanged_for_us >= env.settings.disk_recovery_us;
        return has_recovered.then_some(Command::RestoreDisk { node, incarnation });
    }

    let must_leave = if member.has_disk_fault {
        // `FailDisk` leaves the node in the partitions that it holds alone. It is repeated as soon as one of
        // those has another in-sync replica.
        blocks_others(env, node)
    } else {
        unchanged_for_us >= env.settings.disk_fault_us && others_have_capacity(env, node)
    };
    if !must_leave || Mutant::KeepsFaultyDisk.is_on() {
        return None;
    }
    Some(Command::FailDisk { node, incarnation })
}

/// Whether the node is in sync in a partition that could go on without it.
fn blocks_others(env: &LeaderEnv<'_>, node: NodeId) -> bool {
    let is_blocked = |configuration: &Configuration| {
        configuration.in_sync.len() > 1 && configuration.in_sync.iter().any(|replica| replica.node == node)
    };
    env.placement.catalog().configurations().iter().any(is_blocked)
}

/// Whether enough other nodes can take replicas. Disks of equal size fill up together, and without this check
/// their nodes would all leave, one after the other.
fn others_have_capacity(env: &LeaderEnv<'_>, node: NodeId) -> bool {
    let catalog = env.placement.catalog();
    let others = env.present.iter().filter(|other| **other != node);

    let needed = catalog.replicas_wanted().min(others.clone().count()).max(usize::from(catalog.min_in_sync));
    let with_capacity = others.filter(|other| catalog.stays(**other) && env.placement.has_capacity(**other));
    with_capacity.count() >= needed
}
