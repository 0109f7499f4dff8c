//! Builds the status of the cluster, as `embergrid cluster status` shows it.
//!
//! Most of it comes from the catalog and from this node's view of the cluster's health. The memory of maps
//! and the progress of replication are requested from the other nodes, and left out where those do not answer
//! in time.
//!
//! [`memory`] adds up the bytes of each map, and [`rates`] the recent traffic, over all nodes.

pub(crate) mod memory;
pub(crate) mod rates;

use std::{collections::BTreeMap, sync::Arc};

use embergrid_api::{
    admin::Status,
    report::status::{
        Backlog, BadLink, ClusterStatus, MapUsage, NodeClock, NodeDisk, NodeMemory, NodeStatus,
        PartitionStatus, PartitionSummary, ReplicaStatus,
    },
};
use embergrid_catalog::{
    Catalog, ClusterHealth, Configuration, Health, Map, Member, Replica, supervisor::MemoryUse,
};
use embergrid_core::partition::{self, Account, Progress};
use embergrid_node::runtime::{Grid, ReplicaCounts};
use embergrid_types::{MapId, NodeId, PartitionId, Result};

use super::replication;
use crate::{
    access::{Context, Handle},
    service::Service,
};

impl Handle<Status> for Service {
    async fn handle(&self, cx: &mut Context, Status { partitions }: Status) -> Result<ClusterStatus> {
        let mut status = status(&cx.catalog, &self.grid.health(), self.grid.leader(), partitions);
        status.answered_by = self.grid.me().to_string();

        let maps = memory::of_maps(&self.grid).await;
        add_memory(&mut status, &cx.catalog, &self.grid.memory(), &maps);

        let models = self.grid.unavailable_models().into_iter();
        status.unavailable_models = models.map(|one| format!("{}@{}", one.name, one.version)).collect();
        status.foreign_seed = self.grid.net().and_then(|net| net.foreign_seed());
        add_clocks(&mut status, &cx.catalog, &self.grid);

        // The primaries are asked only if each partition is listed, or if a map has outboxes, in which events
        // wait for their delivery to other partitions.
        if partitions || self.grid.view().has_outboxes() {
            let accounts = replication::progress(&self.grid).await;
            status.backlog = backlog(&accounts);
            add_accounts(&mut status, &cx.catalog, &accounts);
        }
        Ok(status)
    }
}

/// The state of the cluster's nodes and partitions. With `partitions`, it also lists each partition.
fn status(
    catalog: &Catalog,
    health: &ClusterHealth,
    leader: Option<NodeId>,
    partitions: bool,
) -> ClusterStatus {
    let held = catalog.configurations().iter().zip(health.partitions());
    let each = (0..).zip(held).map(|(number, (held, health))| partition(catalog, number, held, *health));
    let (voters, voters_up) = health.votes();
    ClusterStatus {
        voters: voters as u32,
        voters_up: voters_up as u32,
        critical_zones: health.critical_zones(catalog).into_iter().map(str::to_owned).collect(),
        backup_count: catalog.backup_count.into(),
        min_in_sync: catalog.min_in_sync.into(),
        cluster: format!("{:016x}", catalog.cluster),
        leader: leader.map(|leader| name(catalog, leader)),
        leader_id: leader.map(|leader| leader.to_string()),
        nodes: catalog.members().map(|member| node(catalog, health, member)).collect(),
        bad_links: bad_links(catalog, health),
        partitions: summary(catalog, health, if partitions { each.collect() } else { Vec::new() }),
        format: catalog.format.0.into(),
        restoring: catalog.is_restoring_cluster(),
        restoring_map: catalog
            .restoring
            .as_ref()
            .and_then(|open| Some(open.map.as_ref()?.target.name.clone())),
        ..ClusterStatus::default()
    }
}

/// The name of a node, or its id if the catalog does not have it.
fn name(catalog: &Catalog, node: NodeId) -> String {
    catalog.member(node).map_or_else(|| node.to_string(), |member| member.node.name.clone())
}

/// The name of a node, or its id if another member has the same name.
fn unique_name(catalog: &Catalog, node: NodeId) -> String {
    let name = name(catalog, node);
    let has_namesake = catalog.members().any(|other| other.node.id != node && other.node.name == name);
    if has_namesake { node.to_string() } else { name }
}

/// The pairs of live nodes that do not reach each other.
fn bad_links(catalog: &Catalog, health: &ClusterHealth) -> Vec<BadLink> {
    let mut links = Vec::new();
    for link in health.bad_links() {
        let mut nodes = link.ends().map(|node| unique_name(catalog, node));
        nodes.sort();
        links.push(BadLink { nodes: nodes.into() });
    }
    links
}

fn node(catalog: &Catalog, health: &ClusterHealth, member: &Member) -> NodeStatus {
    let id = member.node.id;
    let ReplicaCounts { primaries, backups } = ReplicaCounts::of(id, catalog);
    // A learner is a replica that is still receiving its copy of the partition.
    let is_filled = |held: &&Configuration| held.learners.iter().any(|learner| learner.node == id);
    NodeStatus {
        id: id.to_string(),
        name: member.node.name.clone(),
        incarnation: member.incarnation.0,
        voter: health.is_voter(id),
        release: member.node.release.clone(),
        needed_by: catalog.configurations().iter().filter(|held| held.needs_copy_of(id)).count() as u32,
        state: health.node(id).name().to_string(),
        zone: member.node.zone.clone(),
        addr: member.node.address.clone(),
        primaries: primaries as u32,
        backups: backups as u32,
        learners: catalog.configurations().iter().filter(is_filled).count() as u32,
        memory: None,
        clock: None,
        durability: member.node.durability.name().to_owned(),
        disk: NodeDisk::default(),
        format: member.node.format.0.into(),
        diverged: catalog.diverged().get(&id).map_or(0, |partitions| *partitions as u32),
        awaited_by: catalog
            .configurations()
            .iter()
            .filter(|held| held.is_recovering && held.awaits_offer(id))
            .count() as u32,
    }
}

/// Adds the memory of nodes and maps.
fn add_memory(
    status: &mut ClusterStatus,
    catalog: &Catalog,
    nodes: &BTreeMap<NodeId, MemoryUse>,
    maps: &BTreeMap<MapId, embergrid_telemetry::MapUsage>,
) {
    for (member, node) in catalog.members().zip(&mut status.nodes) {
        let disk = nodes.get(&member.node.id).map(|memory| memory.disk).unwrap_or_default();
        node.disk = NodeDisk { used: disk.used, full: disk.is_full };
        node.memory = nodes.get(&member.node.id).map(|memory| NodeMemory {
            used: memory.used,
            limit: memory.limit,
            owners: memory.owners.iter().map(|(owner, bytes)| (owner.name().to_owned(), bytes)).collect(),
            headroom: memory.headroom.name().to_owned(),
        });
    }

    let map = |map: &Arc<Map>| {
        let embergrid_telemetry::MapUsage { row_bytes, entities, window_state_bytes, is_full, .. } =
            maps.get(&map.id).copied().unwrap_or_default();
        MapUsage {
            map: map.name.clone(),
            bytes: row_bytes,
            entities,
            window_state_bytes,
            max_memory: map.max_memory,
            full: is_full,
        }
    };
    status.maps = catalog.maps().map(map).collect();
}

/// The undelivered events of these partitions; none if there are none.
fn backlog(accounts: &BTreeMap<PartitionId, Account>) -> Option<Backlog> {
    let partition::Backlog { events, age_us } = accounts.values().map(|account| account.backlog).sum();
    (events > 0).then_some(Backlog { events, age_ms: age_us / 1_000 })
}

/// Adds the state of its clock to each node that is up.
fn add_clocks(status: &mut ClusterStatus, catalog: &Catalog, grid: &Grid) {
    let clocks = grid.clocks();
    let health = grid.health();
    for (member, node) in catalog.members().zip(&mut status.nodes) {
        let is_up = health.node(member.node.id).is_up();
        let clock = if is_up { clocks.get(&member.node.id) } else { None };
        node.clock = clock.map(|clock| NodeClock {
            skew_ms: clock.skew_ms,
            wrong: clock.wrong_by_ms().is_some(),
            partitions_ahead_ms: clock.partitions_ahead_ms.unwrap_or(0),
        });
    }
}

fn summary(catalog: &Catalog, health: &ClusterHealth, each: Vec<PartitionStatus>) -> PartitionSummary {
    let count = |of| health.count(of) as u32;
    PartitionSummary {
        each,
        total: health.partitions().len() as u32,
        healthy: count(Health::Healthy),
        under_replicated: count(Health::UnderReplicated),
        unavailable: count(Health::Unavailable),
        lost: count(Health::Lost),
        sharing_a_zone: catalog.configurations().iter().filter_map(|held| catalog.shared_zone(held)).count()
            as u32,
    }
}

fn partition(catalog: &Catalog, number: u32, held: &Configuration, health: Health) -> PartitionStatus {
    let primary = held.primary_node();
    let names = |replicas: &[Replica]| {
        let others = replicas.iter().filter(|replica| Some(replica.node) != primary);
        others.map(|replica| unique_name(catalog, replica.node)).collect()
    };
    let diverged = held.former.iter().filter(|former| former.has_diverged());
    PartitionStatus {
        partition: number,
        state: health.name().to_string(),
        primary: primary.map(|node| unique_name(catalog, node)),
        backups: names(&held.in_sync),
        epoch: held.epoch.0,
        learners: names(&held.learners),
        eligible: names(&held.eligible),
        generation: held.generation.0,
        successor: held.successor_node().map(|node| unique_name(catalog, node)),
        shared_zone: catalog.shared_zone(held).map(str::to_owned),
        diverged: diverged.map(|former| unique_name(catalog, former.node)).collect(),
        ..PartitionStatus::default()
    }
}

/// Adds the replication progress that the primaries report.
fn add_accounts(status: &mut ClusterStatus, catalog: &Catalog, accounts: &BTreeMap<PartitionId, Account>) {
    let replica = |of: &Progress| ReplicaStatus {
        node: unique_name(catalog, of.node),
        lag: of.lag,
        copied_rows: of.copied,
    };
    for (number, partition) in (0..).zip(&mut status.partitions.each) {
        let Some(account) = accounts.get(&PartitionId(number)) else { continue };
        partition.position = Some(account.position.to_string());
        partition.rows = Some(account.rows);
        partition.differs = Some(account.differs);
        partition.replicas = Some(account.others.iter().map(replica).collect());
    }
}

#[cfg(test)]
mod tests {
    use embergrid_catalog::{Command, ConfigurationChange, Founding, Node, Observations, Step};
    use embergrid_types::{Incarnation, PartitionId};

    use super::*;

    fn named(id: u64) -> Node {
        let name = format!("n{id}");
        let address = format!("127.0.0.1:{id}");
        Node { id: NodeId(id), name, address: address.clone(), peer_address: address, ..Node::default() }
    }

    /// Three nodes that found a cluster of a few partitions, each with one backup.
    fn cluster(partition_count: u16) -> Catalog {
        let mut catalog = Catalog::default();
        let founding =
            Founding { others: vec![named(2), named(3)], ..Founding::alone(9, partition_count, named(1)) };
        catalog.apply(&Command::Found(founding)).unwrap();
        catalog
    }

    /// The status at a node to which all others are well.
    fn status(catalog: &Catalog, leader: Option<NodeId>, partitions: bool) -> ClusterStatus {
        let health = ClusterHealth::new(catalog, &Observations::default());
        super::status(catalog, &health, leader, partitions)
    }

    fn states(status: &ClusterStatus) -> [u32; 5] {
        let PartitionSummary { total, healthy, under_replicated, unavailable, lost, .. } = status.partitions;
        [total, healthy, under_replicated, unavailable, lost]
    }

    #[test]
    fn a_status_shows_which_node_holds_which_partitions() {
        let catalog = cluster(6);
        let shown = status(&catalog, Some(NodeId(2)), true);
        assert_eq!((shown.leader.as_deref().unwrap(), shown.partitions.each.len()), ("n2", 6));
        let held = |of: fn(&NodeStatus) -> u32| shown.nodes.iter().map(of).sum::<u32>();
        let configurations = catalog.configurations();
        let backups: usize = configurations.iter().map(|held| held.in_sync.len() - 1).sum();
        let learners: usize = configurations.iter().map(|held| held.learners.len()).sum();
        assert_eq!(held(|node| node.primaries), 6);
        assert_eq!(held(|node| node.backups), backups as u32);
        assert_eq!(held(|node| node.learners), learners as u32);
        assert!(shown.nodes.iter().all(|node| node.state == "up"));
        assert_eq!(status(&catalog, None, false).partitions.each, []);
    }

    #[test]
    fn namesakes_are_told_apart_by_id() {
        let mut catalog = cluster(6);
        let namesake = Node { id: NodeId(4), ..named(2) };
        catalog.apply(&Command::StartNode { node: namesake, after: None, found: None }).unwrap();
        let shown = status(&catalog, Some(NodeId(2)), true);
        assert_eq!(
            (shown.leader.as_deref().unwrap(), shown.leader_id.unwrap()),
            ("n2", NodeId(2).to_string())
        );
        let primaries: Vec<&str> =
            shown.partitions.each[..3].iter().map(|one| one.primary.as_deref().unwrap()).collect();
        for primary in ["n1", "n3", &NodeId(2).to_string()] {
            assert!(primaries.contains(&primary), "{primaries:?}");
        }
    }

    #[test]
    fn a_status_says_where_replicas_share_a_zone() {
        for (backup_count, sharing, zone) in [(1, 0, None), (2, 6, Some("west"))] {
            let node = |id, zone: &str| Node { zone: Some(zone.to_owned()), ..named(id) };
            let alone = Founding::alone(9, 6, node(1, "east"));
            let others = vec![node(2, "west"), node(3, "west")];
            let mut catalog = Catalog::default();
            catalog.apply(&Command::Found(Founding { backup_count, others, ..alone })).unwrap();
            let shown = status(&catalog, None, true);
            assert_eq!(
                (shown.nodes[0].zone.as_deref().unwrap(), shown.partitions.sharing_a_zone),
                ("east", sharing)
            );
            assert!(shown.partitions.each.iter().all(|one| one.shared_zone.as_deref() == zone));
        }
    }

    #[test]
    fn a_failed_node_is_down_and_its_partitions_are_not_healthy() {
        let mut catalog = cluster(6);
        let silent = Command::FailNode { node: NodeId(3), incarnation: Incarnation(1) };
        catalog.apply(&silent).unwrap();
        let shown = status(&catalog, None, true);
        assert_eq!(shown.leader, None);
        assert_eq!(shown.nodes[2].state, "down");
        let [total, healthy, under_replicated, unavailable, lost] = states(&shown);
        assert_eq!(healthy + under_replicated + unavailable + lost, total);
        assert!(healthy < total, "{shown:?}");
        for one in &shown.partitions.each {
            assert!(
                one.state != "healthy"
                    || (one.primary.as_deref() != Some("n3") && !one.backups.contains(&"n3".into()))
            );
        }
    }

    #[test]
    fn a_replica_that_is_filled_is_a_learner_and_then_a_backup() {
        let mut catalog = Catalog::default();
        catalog.apply(&Command::Found(Founding::alone(9, 1, named(1)))).unwrap();
        catalog.apply(&Command::StartNode { node: named(2), after: None, found: None }).unwrap();
        let step = |catalog: &mut Catalog, step: Step| {
            let held = &catalog.configurations()[0];
            let generation = held.generation;
            let epoch = held.epoch;
            let change = ConfigurationChange { partition: PartitionId(0), generation, epoch, step };
            catalog.apply(&Command::Configure(vec![change])).unwrap();
        };
        step(&mut catalog, Step::AddLearner { node: NodeId(2) });
        let filling = status(&catalog, None, true);
        assert_eq!(filling.partitions.each[0].learners, ["n2"]);
        assert_eq!((filling.nodes[1].learners, filling.nodes[1].backups), (1, 0));
        assert_eq!(states(&filling), [1, 0, 1, 0, 0]);
        let join = catalog.configurations()[0].learners[0].join;
        step(&mut catalog, Step::Admit { join });
        let filled = status(&catalog, None, true);
        assert_eq!(
            (filled.partitions.each[0].backups.as_slice(), filled.partitions.each[0].learners.len()),
            (&["n2".to_string()][..], 0)
        );
        assert_eq!((filled.nodes[1].learners, filled.nodes[1].backups), (0, 1));
        assert_eq!(states(&filled), [1, 1, 0, 0, 0]);
    }
}
