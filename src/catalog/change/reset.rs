//! Resets lost partitions: they begin a new generation, with the best copy that is left, or empty.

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

pub(super) fn lost(catalog: &mut Catalog, unavailable: bool) -> Change {
    let up = catalog.up();
    // Learners do not count: they do not have all rows.
    let is_silent = |held: &Configuration| {
        held.in_sync.iter().chain(&held.eligible).all(|replica| !up.contains(&replica.node))
    };
    let is_given_up = |held: &Configuration| held.is_lost() || unavailable && is_silent(held);
    let partitions: Vec<usize> = (0..catalog.configurations.len())
        .filter(|partition| is_given_up(&catalog.configurations[*partition]))
        .collect();
    if partitions.is_empty() {
        return Ok((Response::Reset { partitions: 0 }, false));
    }
    let staying = catalog.staying();
    let mut loads = catalog.loads(if staying.is_empty() { up.clone() } else { staying });
    let next_join = &mut catalog.next.join;
    let configurations = Arc::make_mut(&mut catalog.configurations);
    for partition in &partitions {
        let generation = configurations[*partition].generation;
        catalog.stored.connectors.pass_on_watermarks(*partition, generation, GIVEN_UP);
        if configurations[*partition].former.iter().any(|former| up.contains(&former.node)) {
            recover_among(&mut configurations[*partition], &up);
            continue;
        }
        let node = loads
            .next_primary()
            .ok_or_else(|| Error::unavailable("no node is up that could hold a partition"))?;
        loads.add_primary(node);
        configurations[*partition] = renewed(&configurations[*partition], fresh_replica(next_join, node));
    }
    bump_placement(catalog);
    // It fits: a cluster has at most 4,096 partitions.
    Ok((Response::Reset { partitions: partitions.len() as u16 }, false))
}

/// Has a partition recovered from the former holders that are up, without waiting for others.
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
    // Versions that a recovery or a restore has raised stay so.
    if configuration.start.seq.0 > 0 {
        next.start = next_start(configuration, Offer::Nothing);
    }
    next
}

/// A replica with a new join id.
pub(super) fn fresh_replica(next_join: &mut u64, node: NodeId) -> Replica {
    let join = JoinId(*next_join);
    *next_join += 1;
    Replica { join, node }
}
