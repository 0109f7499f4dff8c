//! Resets lost partitions, for `embergrid cluster reset-lost`.
//!
//! A partition is *lost* when no replica with all its committed entries is left. It then serves nothing until
//! an operator accepts the loss (protocol rule 6). A reset begins a new *generation* of the partition: from
//! the best older copy that a running node keeps on disk, or else empty.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use std::{collections::BTreeSet, sync::Arc};

use embergrid_types::{Epoch, Error, Generation, JoinId, NodeId};

use super::{Change, bump_placement, recovery::next_start};
use crate::{
    cluster::{
        configuration::{Configuration, Replica},
        recovery::Offer,
    },
    command::Response,
    connector::GIVEN_UP,
    state::Catalog,
};

/// Resets all lost partitions. With `unavailable`, also resets those whose replicas are all on nodes that are
/// down, and so gives up the rows that these may still have.
pub(super) fn lost(catalog: &mut Catalog, unavailable: bool) -> Change {
    let up = catalog.up();
    // In-sync and eligible replicas have all rows. Learners are still receiving them, and do not count.
    let is_silent = |held: &Configuration| {
        held.in_sync.iter().chain(&held.eligible).all(|replica| !up.contains(&replica.node))
    };
    let is_given_up = |held: &Configuration| held.is_lost() || (unavailable && is_silent(held));
    let partitions: Vec<usize> = (0..catalog.configurations.len())
        .filter(|partition| is_given_up(&catalog.configurations[*partition]))
        .collect();
    if partitions.is_empty() {
        return Ok((Response::Reset { partitions: 0 }, false));
    }

    // Empty partitions go to the nodes that may get replicas or, if there are none, to any that is up.
    let staying = catalog.staying();
    let mut loads = catalog.loads(if staying.is_empty() { up.clone() } else { staying });
    let next_join = &mut catalog.next.join;
    let configurations = Arc::make_mut(&mut catalog.configurations);
    for &partition in &partitions {
        let held = &mut configurations[partition];
        // The next generation may lack records that source connectors have already read, so their stored
        // offsets in this partition are given up.
        catalog.stored.connectors.pass_on_watermarks(partition, held.generation, GIVEN_UP);

        // A former holder is a node that no longer has a replica, but keeps an older copy on disk.
        if held.former.iter().any(|former| up.contains(&former.node)) {
            recover_among(held, &up);
            continue;
        }

        let node = loads
            .next_primary()
            .ok_or_else(|| Error::unavailable("no node is up that could hold a partition"))?;
        loads.add_primary(node);
        *held = renewed(held, fresh_replica(next_join, node));
    }

    bump_placement(catalog);
    // The count fits: a cluster has at most 4,096 partitions.
    Ok((Response::Reset { partitions: partitions.len() as u16 }, false))
}

/// Begins the recovery of a partition from the older copies on nodes that are up, without waiting for other
/// nodes.
fn recover_among(held: &mut Configuration, up: &BTreeSet<NodeId>) {
    held.lose();
    held.former.retain(|former| up.contains(&former.node));
    held.is_recovering = true;
    held.begin_epoch();
}

/// The next generation of a partition, held by one empty replica.
pub(super) fn renewed(configuration: &Configuration, replica: Replica) -> Configuration {
    let generation = Generation(configuration.generation.0 + 1);
    let mut next = Configuration::sole(generation, Epoch(configuration.epoch.0 + 1), replica);
    // If a recovery or a restore has raised the row versions, the new generation must not fall back below
    // them.
    if configuration.start.seq.0 > 0 {
        next.start = next_start(configuration, Offer::Nothing);
    }
    next
}

/// A replica with a new join id, which tells it apart from earlier replicas on the same node.
pub(super) fn fresh_replica(next_join: &mut u64, node: NodeId) -> Replica {
    let join = JoinId(*next_join);
    *next_join += 1;
    Replica { join, node }
}
