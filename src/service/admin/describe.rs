//! Descriptions of the encoding of a map's rows, and of the cluster's state.

use std::{collections::BTreeMap, sync::Arc};

use crate::{Caller, Service};
use embergrid_base::types::{MapId, NodeId, PartitionId, Result};
use embergrid_client::wire::v1;
use embergrid_core::{
    catalog::{
        Action, Binding, Catalog, ClusterHealth, Configuration, Health, Map, MapKind, Member, Replica,
        supervisor::MemoryUse,
    },
    partition::{Account, Backlog, MapView, Progress, View},
};
use embergrid_net::telemetry::MapUsage;
use embergrid_node::runtime::{Grid, ReplicaCounts};

impl Service {
    /// The ids and schemas that a client needs to encode and decode the rows of a map.
    pub fn describe_map(&self, caller: &Caller, name: &str) -> Result<v1::MapDescription> {
        caller.check("Admin/DescribeMap", Action::Describe(name))?;
        let catalog = self.grid.catalog();
        // Clients keep the id, which may name another map after an aborted restore.
        if catalog.restoring.is_some() {
            self.map(name)?;
        }
        let found = catalog.map(name)?;
        let mut description = map(&catalog, &self.grid.view(), found)?;
        if !caller.may(Action::Read(name)) {
            // An entity that is not a column is named by its expression.
            let is_column = |name: &str| found.schema().is_some_and(|schema| schema.column(name).is_some());
            description.entities.retain(|entity| entity.name.as_deref().is_none_or(is_column));
            description.window_inputs.clear();
        }
        Ok(description)
    }
}

/// `view` saves compiling the map, unless it is of another version than the catalog.
fn map(catalog: &Catalog, view: &View, map: &Arc<Map>) -> Result<v1::MapDescription> {
    let schemas = match &map.kind {
        MapKind::Plain => Vec::new(),
        MapKind::Feature { schemas } => schemas.iter().map(|schema| schema.as_ref().into()).collect(),
    };
    let compiled = match view.maps.get(&map.id).filter(|_| view.version == catalog.version) {
        Some(compiled) => compiled.clone(),
        None => Arc::new(MapView::compile(catalog, map)?),
    };
    let indices = |columns: &[usize]| -> Vec<u32> { columns.iter().map(|column| *column as u32).collect() };
    Ok(v1::MapDescription {
        cluster: catalog.cluster,
        id: map.id.0,
        name: map.name.clone(),
        key_name: map.key_name.clone().unwrap_or_default(),
        key_kind: map.key_kind.map_or(v1::Kind::Unspecified, v1::Kind::from).into(),
        schemas,
        bindings: catalog.bindings_of(map.id).map(|bound| binding(bound)).collect(),
        event_time: map.rolling.as_ref().map(|rolling| rolling.time.clone()),
        model_inputs: indices(&compiled.model_inputs),
        lateness_ms: map.rolling.as_ref().map(|rolling| rolling.lateness_ms.unsigned_abs()),
        labels: map.enrichment.labels.clone(),
        has_context: compiled.has_context(),
        history_columns: indices(&compiled.history_columns()),
        window_inputs: indices(&Vec::from_iter(compiled.window_inputs.columns())),
        window_times: indices(&compiled.window_times()),
        entities: entities(&compiled),
    })
}

/// The entity of the rolling features, and those of the context windows.
fn entities(map: &MapView) -> Vec<v1::EntityDescription> {
    let own = map.rolling.is_some().then_some(None);
    let describe = |name: Option<&str>| v1::EntityDescription {
        name: name.map(str::to_owned),
        features: map.feature_names(name).into_iter().map(str::to_owned).collect(),
    };
    own.into_iter().chain(map.entities().into_iter().map(Some)).map(describe).collect()
}

fn binding(binding: &Binding) -> v1::BindingDescription {
    let former = binding.former.iter().map(|former| v1::BindingDescription {
        id: former.id.0,
        name: binding.name.clone(),
        map: binding.spec.map.clone(),
        model_name: former.model.clone(),
        columns: former.columns.clone(),
        ..Default::default()
    });
    v1::BindingDescription {
        former: former.collect(),
        id: binding.id.0,
        name: binding.name.clone(),
        map: binding.spec.map.clone(),
        model_name: binding.spec.model_name().unwrap_or_default().to_owned(),
        model_version: binding.model_version.unwrap_or_default(),
        columns: binding.spec.outputs.keys().cloned().collect(),
    }
}

/// The state of the cluster's nodes and partitions.
pub(super) fn status(
    catalog: &Catalog,
    health: &ClusterHealth,
    leader: Option<NodeId>,
    partitions: bool,
) -> v1::StatusReply {
    let held = catalog.configurations().iter().zip(health.partitions());
    let each = (0..).zip(held).map(|(number, (held, health))| partition(catalog, number, held, *health));
    let (voters, voters_up) = health.votes();
    v1::StatusReply {
        voters: voters as u32,
        foreign_seed: None,
        voters_up: voters_up as u32,
        backup_count: catalog.backup_count.into(),
        min_in_sync: catalog.min_in_sync.into(),
        cluster: format!("{:016x}", catalog.cluster),
        leader: leader.map(|leader| name(catalog, leader)).unwrap_or_default(),
        leader_id: leader.map(|leader| leader.to_string()).unwrap_or_default(),
        nodes: catalog.members().map(|member| node(catalog, health, member)).collect(),
        totals: Some(totals(catalog, health)),
        partitions: if partitions { each.collect() } else { Vec::new() },
        maps: Vec::new(),
        format: catalog.format.0.into(),
        restoring: catalog.restoring.is_some(),
        unavailable_models: Vec::new(),
        backlog: None,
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

fn node(catalog: &Catalog, health: &ClusterHealth, member: &Member) -> v1::NodeStatus {
    let id = member.node.id;
    let ReplicaCounts { primaries, backups } = ReplicaCounts::of(id, catalog);
    let is_filled = |held: &&Configuration| held.learners.iter().any(|learner| learner.node == id);
    v1::NodeStatus {
        id: id.to_string(),
        name: member.node.name.clone(),
        incarnation: member.incarnation.0,
        voter: health.is_voter(id),
        release: member.node.release.clone(),
        needed_by: catalog.configurations().iter().filter(|held| held.needs_copy_of(id)).count() as u32,
        state: health.node(id).name().to_string(),
        zone: member.node.zone.clone().unwrap_or_default(),
        addr: member.node.address.clone(),
        primaries: primaries as u32,
        backups: backups as u32,
        learners: catalog.configurations().iter().filter(is_filled).count() as u32,
        memory: None,
        clock: None,
        durability: member.node.durability.name().to_owned(),
        disk_bytes: 0,
        disk_full: false,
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
pub(super) fn add_memory(
    status: &mut v1::StatusReply,
    catalog: &Catalog,
    nodes: &BTreeMap<NodeId, MemoryUse>,
    maps: &BTreeMap<MapId, MapUsage>,
) {
    for (member, node) in catalog.members().zip(&mut status.nodes) {
        let disk = nodes.get(&member.node.id).map(|memory| memory.disk).unwrap_or_default();
        (node.disk_bytes, node.disk_full) = (disk.used, disk.is_full);
        node.memory = nodes.get(&member.node.id).map(|memory| v1::MemoryStatus {
            used: memory.used,
            limit: memory.limit,
            owners: memory.owners.iter().map(|(owner, bytes)| (owner.name().to_owned(), bytes)).collect(),
            headroom: memory.headroom.name().to_owned(),
        });
    }
    let map = |map: &Arc<Map>| {
        let MapUsage { row_bytes, entities, window_state_bytes } =
            maps.get(&map.id).copied().unwrap_or_default();
        v1::MapStatus { name: map.name.clone(), bytes: row_bytes, entities, window_state_bytes }
    };
    status.maps = catalog.maps().map(map).collect();
}

/// The undelivered events of these partitions; none if there are none.
pub(super) fn backlog(accounts: &BTreeMap<PartitionId, Account>) -> Option<v1::BacklogStatus> {
    let Backlog { events, age_us } = accounts.values().map(|account| account.backlog).sum();
    (events > 0).then_some(v1::BacklogStatus { events, age_ms: age_us / 1_000 })
}

/// Adds the state of their time to the nodes that are up.
pub(super) fn add_clocks(status: &mut v1::StatusReply, catalog: &Catalog, grid: &Grid) {
    let (clocks, health) = (grid.clocks(), grid.health());
    for (member, node) in catalog.members().zip(&mut status.nodes) {
        let clock = clocks.get(&member.node.id).filter(|_| health.node(member.node.id).is_up());
        node.clock = clock.map(|clock| v1::ClockStatus {
            skew_ms: clock.skew_ms,
            wrong: clock.wrong_by_ms().is_some(),
            partitions_ahead_ms: clock.partitions_ahead_ms.unwrap_or(0),
        });
    }
}

fn totals(catalog: &Catalog, health: &ClusterHealth) -> v1::PartitionTotals {
    let count = |of| health.count(of) as u32;
    v1::PartitionTotals {
        total: health.partitions().len() as u32,
        healthy: count(Health::Healthy),
        under_replicated: count(Health::UnderReplicated),
        unavailable: count(Health::Unavailable),
        lost: count(Health::Lost),
        sharing_a_zone: catalog.configurations().iter().filter_map(|held| catalog.shared_zone(held)).count()
            as u32,
    }
}

fn partition(catalog: &Catalog, number: u32, held: &Configuration, health: Health) -> v1::PartitionStatus {
    let primary = held.primary_node();
    let names = |replicas: &[Replica]| {
        let others = replicas.iter().filter(|replica| Some(replica.node) != primary);
        others.map(|replica| unique_name(catalog, replica.node)).collect()
    };
    let diverged = held.former.iter().filter(|former| former.has_diverged());
    v1::PartitionStatus {
        partition: number,
        state: health.name().to_string(),
        primary: primary.map(|node| unique_name(catalog, node)).unwrap_or_default(),
        backups: names(&held.in_sync),
        epoch: held.epoch.0,
        learners: names(&held.learners),
        eligible: names(&held.eligible),
        generation: held.generation.0,
        successor: held.successor_node().map(|node| unique_name(catalog, node)).unwrap_or_default(),
        progress: None,
        shared_zone: catalog.shared_zone(held).unwrap_or_default().to_owned(),
        diverged: diverged.map(|former| unique_name(catalog, former.node)).collect(),
    }
}

/// Adds the replication progress that the primaries report.
pub(super) fn add_accounts(
    status: &mut v1::StatusReply,
    catalog: &Catalog,
    accounts: &BTreeMap<PartitionId, Account>,
) {
    for (number, partition) in (0..).zip(&mut status.partitions) {
        partition.progress = accounts.get(&PartitionId(number)).map(|account| progress(catalog, account));
    }
}

fn progress(catalog: &Catalog, account: &Account) -> v1::PartitionProgress {
    let replica = |of: &Progress| v1::ReplicaProgress {
        node: unique_name(catalog, of.node),
        lag: of.lag,
        copied_rows: of.copied,
    };
    v1::PartitionProgress {
        position: account.position.to_string(),
        rows: account.rows,
        differs: account.differs,
        replicas: account.others.iter().map(replica).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use embergrid_base::types::{Incarnation, PartitionId};
    use embergrid_core::catalog::{Command, ConfigurationChange, Founding, Node, Observations, Step};

    fn named(id: u64) -> Node {
        let (name, address) = (format!("n{id}"), format!("127.0.0.1:{id}"));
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
    fn status(catalog: &Catalog, leader: Option<NodeId>, partitions: bool) -> v1::StatusReply {
        let health = ClusterHealth::new(catalog, &Observations::default());
        super::status(catalog, &health, leader, partitions)
    }

    fn states(status: &v1::StatusReply) -> [u32; 5] {
        let totals = status.totals.unwrap();
        let v1::PartitionTotals { total, healthy, under_replicated, unavailable, lost, .. } = totals;
        [total, healthy, under_replicated, unavailable, lost]
    }

    #[test]
    fn a_status_shows_which_node_holds_which_partitions() {
        let catalog = cluster(6);
        let shown = status(&catalog, Some(NodeId(2)), true);
        assert_eq!((shown.leader.as_str(), shown.partitions.len()), ("n2", 6));
        let held = |of: fn(&v1::NodeStatus) -> u32| shown.nodes.iter().map(of).sum::<u32>();
        let configurations = catalog.configurations();
        let backups: usize = configurations.iter().map(|held| held.in_sync.len() - 1).sum();
        let learners: usize = configurations.iter().map(|held| held.learners.len()).sum();
        assert_eq!(held(|node| node.primaries), 6);
        assert_eq!(held(|node| node.backups), backups as u32);
        assert_eq!(held(|node| node.learners), learners as u32);
        assert!(shown.nodes.iter().all(|node| node.state == "up"));
        assert_eq!(status(&catalog, None, false).partitions, []);
    }

    #[test]
    fn namesakes_are_told_apart_by_id() {
        let mut catalog = cluster(6);
        let namesake = Node { id: NodeId(4), ..named(2) };
        catalog.apply(&Command::StartNode { node: namesake, after: None, found: None }).unwrap();
        let shown = status(&catalog, Some(NodeId(2)), true);
        assert_eq!((shown.leader.as_str(), shown.leader_id), ("n2", NodeId(2).to_string()));
        let primaries: Vec<&str> = shown.partitions[..3].iter().map(|one| one.primary.as_str()).collect();
        for primary in ["n1", "n3", &NodeId(2).to_string()] {
            assert!(primaries.contains(&primary), "{primaries:?}");
        }
    }

    #[test]
    fn a_status_says_where_replicas_share_a_zone() {
        for (backup_count, sharing, zone) in [(1, 0, ""), (2, 6, "west")] {
            let node = |id, zone: &str| Node { zone: Some(zone.to_owned()), ..named(id) };
            let (alone, others) =
                (Founding::alone(9, 6, node(1, "east")), vec![node(2, "west"), node(3, "west")]);
            let mut catalog = Catalog::default();
            catalog.apply(&Command::Found(Founding { backup_count, others, ..alone })).unwrap();
            let shown = status(&catalog, None, true);
            assert_eq!(
                (shown.nodes[0].zone.as_str(), shown.totals.unwrap().sharing_a_zone),
                ("east", sharing)
            );
            assert!(shown.partitions.iter().all(|one| one.shared_zone == zone));
        }
    }

    #[test]
    fn a_failed_node_is_down_and_its_partitions_are_not_healthy() {
        let mut catalog = cluster(6);
        let silent = Command::FailNode { node: NodeId(3), incarnation: Incarnation(1) };
        catalog.apply(&silent).unwrap();
        let shown = status(&catalog, None, true);
        assert_eq!(shown.leader, "");
        assert_eq!(shown.nodes[2].state, "down");
        let [total, healthy, under_replicated, unavailable, lost] = states(&shown);
        assert_eq!(healthy + under_replicated + unavailable + lost, total);
        assert!(healthy < total, "{shown:?}");
        for one in &shown.partitions {
            assert!(one.state != "healthy" || (one.primary != "n3" && !one.backups.contains(&"n3".into())));
        }
    }

    #[test]
    fn a_replica_that_is_filled_is_a_learner_and_then_a_backup() {
        let mut catalog = Catalog::default();
        catalog.apply(&Command::Found(Founding::alone(9, 1, named(1)))).unwrap();
        catalog.apply(&Command::StartNode { node: named(2), after: None, found: None }).unwrap();
        let step = |catalog: &mut Catalog, step: Step| {
            let held = &catalog.configurations()[0];
            let (generation, epoch) = (held.generation, held.epoch);
            let change = ConfigurationChange { partition: PartitionId(0), generation, epoch, step };
            catalog.apply(&Command::Configure(vec![change])).unwrap();
        };
        step(&mut catalog, Step::AddLearner { node: NodeId(2) });
        let filling = status(&catalog, None, true);
        assert_eq!(filling.partitions[0].learners, ["n2"]);
        assert_eq!((filling.nodes[1].learners, filling.nodes[1].backups), (1, 0));
        assert_eq!(states(&filling), [1, 0, 1, 0, 0]);
        let join = catalog.configurations()[0].learners[0].join;
        step(&mut catalog, Step::Admit { join });
        let filled = status(&catalog, None, true);
        assert_eq!(
            (filled.partitions[0].backups.as_slice(), filled.partitions[0].learners.len()),
            (&["n2".to_string()][..], 0)
        );
        assert_eq!((filled.nodes[1].learners, filled.nodes[1].backups), (0, 1));
        assert_eq!(states(&filled), [1, 1, 0, 0, 0]);
    }
}
