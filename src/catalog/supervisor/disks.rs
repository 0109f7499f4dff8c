//! Disk faults (protocol rule 49): a node whose disk stays full or hangs leaves its partitions until the disk
//! is well.

use embergrid_base::mutant::Mutant;
use embergrid_types::NodeId;

use super::LeaderEnv;
use crate::{
    cluster::{configuration::Configuration, member::Member},
    command::Command,
};

/// The command that is due for the disk of some node.
pub(super) fn due(env: &LeaderEnv<'_>) -> Option<Command> {
    env.placement.catalog().members().filter(|member| member.is_up()).find_map(|member| due_for(env, member))
}

fn due_for(env: &LeaderEnv<'_>, member: &Member) -> Option<Command> {
    let node = member.node.id;
    let incarnation = member.incarnation;
    let (disk, for_us) = env.detector.disk(env.now_us, member)?;
    if !disk.is_full {
        let is_due = member.has_disk_fault && for_us >= env.settings.disk_recovery_us;
        return is_due.then_some(Command::RestoreDisk { node, incarnation });
    }
    let is_due = match member.has_disk_fault {
        true => blocks_others(env, node),
        false => for_us >= env.settings.disk_fault_us && others_have_capacity(env, node),
    };
    (is_due && !Mutant::KeepsFaultyDisk.is_on()).then_some(Command::FailDisk { node, incarnation })
}

/// Whether a partition that the node held alone has got another in-sync replica since.
fn blocks_others(env: &LeaderEnv<'_>, node: NodeId) -> bool {
    let blocks = |held: &Configuration| {
        held.in_sync.len() > 1 && held.in_sync.iter().any(|replica| replica.node == node)
    };
    env.placement.catalog().configurations().iter().any(blocks)
}

/// Whether enough other nodes can take replicas. Disks of one size fill up together, and must not all leave
/// in turn.
fn others_have_capacity(env: &LeaderEnv<'_>, node: NodeId) -> bool {
    let catalog = env.placement.catalog();
    let others = || env.present.iter().filter(|other| **other != node);
    let with_capacity =
        others().filter(|other| catalog.stays(**other) && env.placement.has_capacity(**other));
    with_capacity.count()
        >= catalog.replicas_wanted().min(others().count()).max(usize::from(catalog.min_in_sync))
}
