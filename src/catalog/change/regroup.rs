//! Creates a new cluster from the catalog of one node, after most others have lost their data directories.
//!
//! The node's log may lack the last commands of the old cluster, although its rows and its clients may
//! reflect them. So every counter skips ahead, and no id or version of the old cluster is reused.
//!
//! This takes two steps. `embergrid cluster force-new` calls [`Catalog::regroup`] on the catalog of the
//! surviving node. When that node starts and reports its disk, [`skip_versions`] does the same for the
//! counters of the partitions.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use std::sync::Arc;

use embergrid_types::{Error, NodeId, Result};

use super::bump_placement;
use crate::{
    cluster::{configuration::Configuration, durability::Inventory, member::Member},
    state::Catalog,
};

/// The amount by which the catalog's version, the generations of partitions, and the ids of definitions and
/// jobs, skip ahead.
const SKIPPED_IDS: u32 = 1_000;
/// The amount by which session ids skip ahead.
const SKIPPED_SESSIONS: u64 = 1 << 32;

impl Catalog {
    /// Makes this the catalog of a new cluster whose only member is `survivor`. Partitions of which it has no
    /// current replica are lost. The new id keeps the former members out.
    pub fn regroup(&mut self, survivor: NodeId, cluster: u64) -> Result<()> {
        if self.member(survivor).is_none() {
            return Err(Error::conflict(format!("the node {survivor} is not a member of its cluster"))
                .hint("use the data directory of another node"));
        }

        self.cluster = cluster;
        self.members.retain(|node, _| *node == survivor);
        self.restart = None;
        for held in Arc::make_mut(&mut self.configurations) {
            keep_only(held, survivor);
        }

        self.version.0 += u64::from(SKIPPED_IDS);
        let next = &mut self.next;
        for id in [&mut next.map, &mut next.schema, &mut next.binding, &mut next.job] {
            *id = id.saturating_add(SKIPPED_IDS);
        }
        next.session = next.session.saturating_add(SKIPPED_SESSIONS);

        self.is_forced = true;
        bump_placement(self);
        Ok(())
    }
}

/// Removes all nodes but the survivor from a partition.
///
/// The partition is lost unless the survivor's replica is in sync or eligible, and so has every committed
/// entry. A copy that is known to be behind is kept, but only an operator can accept it (protocol rule 41).
fn keep_only(held: &mut Configuration, survivor: NodeId) {
    if held.in_sync.iter().chain(&held.eligible).any(|replica| replica.node == survivor) {
        held.promote(survivor);
        held.in_sync.retain(|replica| replica.node == survivor);
        held.learners.clear();
        held.eligible.clear();
    } else {
        held.lose();
    }
    held.former.retain(|former| former.node == survivor);
    held.is_recovering = false;
    held.begin_epoch();
}

/// At the survivor's first start, lets each of its complete replicas begin a new generation (a new history of
/// the partition) through a recovery. Does nothing at any other start.
///
/// The old cluster may have gone on without the survivor, and a recovery skips the row versions that it may
/// have used (protocol rule 42). This cannot happen earlier, because only the start tells which replicas are
/// damaged.
pub(super) fn skip_versions(catalog: &mut Catalog, survivor: NodeId, found: Option<&Inventory>) {
    let is_first_start = std::mem::take(&mut catalog.is_forced);
    if !is_first_start || !catalog.member(survivor).is_some_and(Member::is_durable) {
        return;
    }
    if let Some(found) = found {
        catch_up(catalog, found);
    }

    for held in Arc::make_mut(&mut catalog.configurations) {
        if !held.is_lost() {
            held.lose();
            held.add_former_holder(survivor);
            held.is_recovering = true;
        }
        // A partition keeps delivery watermarks: the last event that it has received from each other
        // partition. Those on the survivor's disk may name a generation that its catalog lacks. Events below
        // a watermark count as delivered, so those of a lower generation would be skipped (rule 64).
        held.generation.0 = held.generation.0.saturating_add(SKIPPED_IDS);
        held.begin_epoch();
    }
    bump_placement(catalog);
}

/// Raises the catalog's version, generations and epochs to those that the replicas on disk have seen. These
/// are later if the catalog's log was put back from a copy.
fn catch_up(catalog: &mut Catalog, found: &Inventory) {
    if catalog.version <= found.catalog {
        catalog.version.0 = found.catalog.0 + 1;
    }

    let configurations = Arc::make_mut(&mut catalog.configurations);
    for (partition, replica) in &found.replicas {
        if let Some(held) = configurations.get_mut(usize::from(partition.0))
            && let Some(end) = replica.end
        {
            held.generation = held.generation.max(end.generation);
            held.epoch = held.epoch.max(end.epoch);
        }
    }
}
