//! The beginning and the end of a planned restart (protocol rule 48).
//!
//! A node that stops is normally *drained*: its replicas are copied to other nodes. A node that keeps its
//! rows on disk can announce a restart instead. It then only hands over its primaries, and the cluster waits
//! for it without moving any replica. The cluster waits for one node at a time, which `Catalog::restart`
//! names.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`. A `Mutant` is a deliberate fault that only
//! the simulator can switch on.

use embergrid_base::mutant::Mutant;
use embergrid_types::NodeId;

use super::{
    Change, bump_placement,
    nodes::{drain, member_at},
};
use crate::{
    cluster::{member::Member, restart::Restart},
    command::Response,
    state::Catalog,
};

/// Records that a node will stop and come back. It is drained instead if it keeps no rows on disk, or if
/// another node is stopping too.
pub(super) fn begin(catalog: &mut Catalog, restart: Restart) -> Change {
    let member = member_at(catalog, restart.node, restart.incarnation)?;
    if member.draining {
        return Ok((Response::Node { changed: false }, false));
    }

    // The cluster waits only for a node that is healthy (`stays`) and keeps its rows on disk.
    let is_awaited = member.stays() && member.is_durable() && !is_any_stopping(catalog);

    // The node is marked as draining in either case. Only `catalog.restart` keeps its replicas from being
    // moved.
    let drained = drain(catalog, restart.node, restart.incarnation)?;
    catalog.restart = is_awaited.then_some(restart);
    Ok(drained)
}

/// Whether a node is away for a restart, or is giving up its replicas.
fn is_any_stopping(catalog: &Catalog) -> bool {
    let holds = |node| catalog.configurations.iter().any(|held| held.replica_at(node).is_some());
    let is_stopping = |member: &Member| {
        let node = member.node.id;
        !member.stays() && (catalog.is_restarting(node) || (member.is_up() && holds(node)))
    };
    catalog.members().any(is_stopping)
}

/// Ends a restart, because the node is back or its time is up. Does nothing if that restart has ended
/// already.
pub(super) fn end(catalog: &mut Catalog, restart: Restart) -> Change {
    let changed = catalog.restart == Some(restart);
    if changed {
        stop_waiting(catalog);
        bump_placement(catalog);
    }
    Ok((Response::Node { changed }, false))
}

/// Stops waiting for a restarting node when a different `node` has failed.
pub(super) fn note_failure(catalog: &mut Catalog, node: NodeId) {
    if !catalog.is_restarting(node) && !Mutant::WaitsAfterSecondFailure.is_on() {
        stop_waiting(catalog);
    }
}

/// Ends the wait. A node that still runs is drained from now on; one that has stopped counts as failed.
pub(super) fn stop_waiting(catalog: &mut Catalog) {
    let Some(restart) = catalog.restart.take() else { return };
    if let Some(member) = catalog.members.get_mut(&restart.node)
        && !member.is_up()
    {
        member.draining = false;
    }
}
