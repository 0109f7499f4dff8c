//! Health checks and metrics, for orchestrators that start and stop nodes.
//!
//! Each of the four checks answers 200, or 503 with a reason:
//!
//! - *live*: the process answers.
//! - *ready*: the node can serve clients.
//! - *started*: a rolling restart may go on to the next node.
//! - *safe to stop*: stopping this node loses neither rows nor the quorum.
//!
//! The *control group* is the Raft group that keeps the cluster's metadata. A *bad link* is a broken network
//! path between two live nodes. An *in-sync* replica has every committed write of its partition.

use std::sync::Arc;

use axum::{
    Json,
    http::{StatusCode, header::CONTENT_TYPE},
    response::{IntoResponse, Response},
};
use embergrid_api::report::job::JobState;
use embergrid_catalog::{
    Catalog, ClusterHealth, Configuration, Health, Holdup, Job, Map, NodeState, supervisor::Headroom,
};
use embergrid_node::runtime::Grid;
use embergrid_telemetry::{
    ArchiveState, BackupState, ClusterState, DifferingShare, RolloutState, VerificationState,
};
use embergrid_types::{CatalogVersion, NodeId, PartitionId, Result};
use schemars::JsonSchema;
use serde::Serialize;

use super::{Service, call::Call};

const NOT_LOADED: &str = "the node has not loaded the maps and models of its cluster yet";

/// The result of a health check.
#[derive(Serialize, JsonSchema)]
pub(super) struct Probe<'a> {
    #[serde(flatten)]
    check: Check,
    /// The cause of a failure.
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<&'a str>,
}

#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
enum Check {
    Live(bool),
    Ready(bool),
    Started(bool),
    SafeToStop(bool),
}

fn probe(check: fn(bool) -> Check, reason: Option<&str>) -> Response {
    let status = if reason.is_none() { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    (status, Json(Probe { check: check(reason.is_none()), reason })).into_response()
}

/// Liveness: the process answers.
pub(crate) fn live() -> Response {
    probe(Check::Live, None)
}

/// Readiness: the node serves at least one partition, itself or through another node, and no bad link takes
/// it out of service.
pub(super) fn ready(service: &Service) -> Response {
    probe(Check::Ready, why_not_ready(service.grid()).as_deref())
}

pub(crate) fn why_not_ready(grid: &Grid) -> Option<String> {
    let health = grid.health();
    if let Some(reason) = why_not_joined(grid) {
        return Some(reason);
    }
    if let Err(restoring) = grid.view().check_cluster_not_restoring() {
        return Some(restoring.to_string());
    }
    if let Some(reason) = why_cut_off(grid, &health) {
        return Some(reason);
    }
    if health.is_serving() {
        return None;
    }

    let cause =
        grid.lost_majority().unwrap_or_else(|| "`embergrid cluster status` has the details".to_owned());
    let [unavailable, lost] = [Health::Unavailable, Health::Lost].map(|of| health.count(of));
    Some(format!(
        "the node answers for no partition: {unavailable} are unavailable and {lost} are lost; {cause}"
    ))
}

/// The reason why a bad network link takes this node out of service, if one does.
fn why_cut_off(grid: &Grid, health: &ClusterHealth) -> Option<String> {
    let catalog = grid.catalog();
    let mut peers = catalog.member(grid.me())?.cut_from.clone();

    // A node whose bad link leads to the leader of the control group cannot learn from the catalog that it
    // was taken out of service, so it goes by its own observations.
    if grid.leader().is_none() {
        peers.extend(health.bad_links().iter().filter_map(|link| link.peer_of(grid.me())));
    }

    if peers.is_empty() {
        return None;
    }
    Some(format!(
        "the node cannot reach {}: repair the network between them, and the node rejoins automatically",
        catalog.names(&peers)
    ))
}

/// The reason why the node is not part of its cluster yet: it has no catalog, or one of the addresses through
/// which it joins belongs to another cluster.
fn why_not_joined(grid: &Grid) -> Option<String> {
    if grid.adopted() == CatalogVersion::default() {
        return Some(NOT_LOADED.to_owned());
    }
    grid.net()?.foreign_seed()
}

pub(crate) fn not_ready(reason: &str) -> Response {
    probe(Check::Ready, Some(reason))
}

/// The startup check: a rolling restart may proceed to the next node.
pub(super) fn started(service: &Service) -> Response {
    probe(Check::Started, why_not_started(service.grid()).as_deref())
}

fn why_not_started(grid: &Grid) -> Option<String> {
    if let Some(reason) = why_not_joined(grid) {
        return Some(reason);
    }
    // With `node.hold_rollout = false`, the operator has chosen not to wait for replicas.
    if !grid.holds_rollout() {
        return None;
    }

    let catalog = grid.catalog();
    if grid.leader().is_none() || !catalog.is_up(grid.me()) {
        return Some("the node has no connection to a leader of the control group".to_owned());
    }
    if grid.memory().get(&grid.me()).is_some_and(|memory| memory.disk.is_full) {
        return Some("the disk of this node is full or hangs".to_owned());
    }
    // The other nodes may be the last ones that can run such a model, so they must not be restarted.
    if !grid.unavailable_models().is_empty() && catalog.members().count() > 1 {
        return Some("this node cannot load a model; `embergrid cluster status` names it".to_owned());
    }

    let holdup = match grid.health().holdup(&catalog, grid.me())? {
        Holdup::MissingVote => {
            return Some(
                "the control group has fewer live voters than the nodes that are up allow".to_owned(),
            );
        }
        Holdup::Unreached(node) => {
            return Some(format!("the node {node} counts as up, but this node has no connection to it"));
        }
        Holdup::Incomplete(count) => format!("{count} replicas of this node are not complete yet"),
        Holdup::UnderReplicated(count) => {
            format!("{count} partitions have fewer copies than the nodes that are up allow")
        }
    };
    Some(holdup + &lack_of_memory(grid, &catalog).unwrap_or_default())
}

/// Names the nodes that have no memory for more replicas, and the remedies.
fn lack_of_memory(grid: &Grid, catalog: &Catalog) -> Option<String> {
    let memory = grid.memory();
    let is_crowded = |node| {
        catalog.is_up(node) && memory.get(&node).is_some_and(|memory| memory.headroom != Headroom::Replicas)
    };
    let crowded = catalog.members().filter(|member| is_crowded(member.node.id));
    let names: Vec<&str> = crowded.map(|member| member.node.name.as_str()).collect();
    if names.is_empty() {
        return None;
    }

    Some(format!(
        "; there is no memory for more replicas at {}: remove rows, add a node or raise \
     `node.memory_limit`, or set `node.hold_rollout = false` to proceed at the risk of losing rows",
        names.join(", ")
    ))
}

pub(crate) fn not_started(reason: &str) -> Response {
    probe(Check::Started, Some(reason))
}

/// Whether the node can be stopped safely: every partition has an in-sync replica on another live node, and
/// the others have a quorum without the node's vote.
pub(super) fn safe_to_stop(service: &Service) -> Response {
    let catalog = service.grid().catalog();
    let health = service.grid().health();
    let me = service.grid().me();
    let has_leader = service.grid().leader().is_some();

    // A single-node cluster restarts from its disk, and has no other node to wait for.
    let is_kept = catalog.members().all(|member| member.node.id == me && member.is_durable());
    let alone = if is_kept { Vec::new() } else { held_alone(&catalog, &health, me) };

    let reason = match rows(service, &alone) {
        Ok(0) => match vote_is_needed(&catalog, &health, me, has_leader) {
            None => return probe(Check::SafeToStop, None),
            Some(reason) => reason.to_owned(),
        },
        Ok(rows) => format!("{rows} rows are in the memory of this node alone"),
        Err(error) => {
            let cause = service.grid().lost_majority().map_or(error.message, Into::into);
            format!("{} partitions are in the memory of this node alone: {cause}", alone.len())
        }
    };
    probe(Check::SafeToStop, Some(&reason))
}

/// The reason why the remaining nodes would lack a quorum; none if this node can hand over its vote, or is
/// the last one.
fn vote_is_needed(
    catalog: &Catalog,
    health: &ClusterHealth,
    me: NodeId,
    has_leader: bool,
) -> Option<&'static str> {
    let others = catalog.members().map(|member| member.node.id).filter(|node| *node != me);
    let others: Vec<NodeState> = others.map(|node| health.node(node)).filter(|state| state.is_up()).collect();
    if others.is_empty() {
        None
    } else if !has_leader {
        Some("the control group has no leader: the others would have no quorum without this node's vote")
    } else if !others.contains(&NodeState::Up) {
        Some("all other nodes are drained: none could take over; restart one of them first")
    } else {
        None
    }
}

/// The partitions whose only in-sync replica on a node that is up is at `node`.
fn held_alone(catalog: &Catalog, health: &ClusterHealth, node: NodeId) -> Vec<PartitionId> {
    let is_alone = |(partition, held): (PartitionId, &Configuration)| {
        let is_here = held.in_sync.iter().any(|replica| replica.node == node);
        let mut others = held.in_sync.iter().map(|replica| replica.node).filter(|other| *other != node);
        (is_here && !others.any(|other| health.node(other).is_up())).then_some(partition)
    };
    (0..).map(PartitionId).zip(catalog.configurations()).filter_map(is_alone).collect()
}

/// The number of rows in these partitions, over all maps.
fn rows(service: &Service, partitions: &[PartitionId]) -> Result<u64> {
    let view = service.grid().view();
    let of = |partition: &PartitionId| {
        view.maps.keys().map(|map| service.grid().size_of(*map, *partition)).sum::<Result<u64>>()
    };
    partitions.iter().map(of).sum()
}

/// Answers a Prometheus scrape, after updating the gauges that are computed on demand.
pub(super) async fn metrics(call: Call) -> Result<Response> {
    let grid = call.service.grid();
    grid.observe_enrichment().await;
    grid.observe_reasons().await;
    call.service.measure_connectors();

    let catalog = grid.catalog();
    // A map that cannot be counted now is left out rather than shown as empty.
    let maps = catalog
        .maps()
        .filter_map(|map| Some((map.name.as_str(), grid.size(map.id).ok()?, grid.usage(map.id).ok()?)));

    let metrics = grid.metrics();
    metrics.observe(catalog.version.0, maps);
    measure(grid);
    Ok(([(CONTENT_TYPE, "text/plain; version=0.0.4")], metrics.render()).into_response())
}

/// Sets the metrics of the cluster's health.
fn measure(grid: &Grid) {
    let catalog = grid.catalog();
    let health = grid.health();
    let nodes = catalog.members().map(|member| &member.node);
    let present =
        nodes.filter(|node| !matches!(health.node(node.id), NodeState::Left | NodeState::Restarting));
    let clock = grid.clocks().get(&grid.me()).copied().unwrap_or_default();

    let rollouts = catalog.bindings().map(|binding| RolloutState {
        binding: &binding.name,
        is_stalled: binding
            .candidate
            .as_ref()
            .is_some_and(|candidate| candidate.is_stalled(grid.time_of_day())),
        rolled_back_at: catalog.last_guard_rollback(&binding.name),
    });

    let backups = catalog.backup_schedules().values().map(|schedule| {
        let since = schedule.last.as_ref().map_or(schedule.applied_at, |last| last.at);
        BackupState {
            name: &schedule.name,
            age_s: grid.time_of_day().0.saturating_sub(since.0).max(0).unsigned_abs() / 1_000,
            interval_s: if schedule.spec.paused {
                0
            } else {
                schedule.cadence.every_ms.unsigned_abs() / 1_000
            },
            is_failing: schedule.error.is_some(),
        }
    });

    let archives = catalog.maps().filter_map(|map| {
        let status = catalog.archive_status(map)?;
        let is_failing = status.error.is_some() || status.warning.is_some();
        Some(ArchiveState {
            map: &map.name,
            events: status.events,
            bytes: status.bytes,
            is_failing,
            waiting_labels: status.waiting_labels,
            failed_labels: status.failed_labels,
        })
    });

    grid.metrics().observe_cluster(&ClusterState {
        partitions: Health::ALL.iter().map(|of| (of.name(), health.count(*of))).collect(),
        nodes: present.map(|node| (node.id, node.name.as_str(), health.node(node.id).is_up())).collect(),
        bad_links: health.bad_links().len(),
        has_leader: grid.leader().is_some(),
        votes: health.votes(),
        diverged: catalog.diverged().values().sum(),
        clock_skew_ms: clock.skew_ms.map(i64::unsigned_abs),
        partitions_ahead_ms: clock.partitions_ahead_ms.unwrap_or(0),
        rollouts: rollouts.collect(),
        backups: backups.collect(),
        archives: archives.collect(),
        verifications: catalog.maps().filter_map(|map| verification_state(grid, &catalog, map)).collect(),
    });
}

/// The metrics of a map's verifications, the jobs that recompute its rolling features and compare them with
/// the stored ones. `None` for a map that has had none.
fn verification_state(grid: &Grid, catalog: &Catalog, map: &Map) -> Option<VerificationState> {
    let settings = map.rolling.as_ref()?.verify;
    let oldest = catalog.verifications(map.id).next()?;
    let last_done = catalog.verifications(map.id).rfind(|job| job.state == JobState::Done);

    // A sample without any entity is no evidence, and must not end an alert.
    let has_result = |job: &&Arc<Job>| job.state == JobState::Done && job.findings.iter().next().is_some();
    let last_result = catalog.verifications(map.id).rfind(has_result);
    let findings = last_result.into_iter().flat_map(|job| job.findings.iter());
    let shares = findings.map(|(check, feature, found)| DifferingShare {
        feature: feature.to_owned(),
        check: check.name(),
        share: found.share(),
    });

    let age_ms = grid.time_of_day().0.saturating_sub(last_done.unwrap_or(oldest).started_at.0).max(0);
    Some(VerificationState {
        map: map.name.clone(),
        shares: shares.collect(),
        max_share: settings.max_share.into(),
        age_s: age_ms as f64 / 1e3,
        interval_s: settings.every_ms.unwrap_or(0) as f64 / 1e3,
    })
}

#[cfg(test)]
mod tests {
    use embergrid_catalog::{Command, Founding, Node, Observations};
    use embergrid_types::Incarnation;

    use super::*;

    fn named(id: u64) -> Node {
        let name = format!("n{id}");
        let address = format!("127.0.0.1:{id}");
        Node { id: NodeId(id), name, address: address.clone(), peer_address: address, ..Node::default() }
    }

    /// Two nodes, each with a replica of all five partitions.
    fn pair() -> Catalog {
        let mut catalog = Catalog::default();
        let founding = Founding { others: vec![named(2)], ..Founding::alone(9, 5, named(1)) };
        catalog.apply(&Command::Found(founding)).unwrap();
        catalog
    }

    /// The health as the nodes find it to which these are silent.
    fn health(catalog: &Catalog, silent: &[u64]) -> ClusterHealth {
        let silent = silent.iter().copied().map(NodeId).collect();
        ClusterHealth::new(catalog, &Observations { silent, ..Observations::default() })
    }

    #[test]
    fn a_partition_is_held_alone_while_its_other_members_are_down() {
        let mut catalog = pair();
        let alone = |catalog: &Catalog, silent: &[u64]| {
            [1, 2].map(|id| held_alone(catalog, &health(catalog, silent), NodeId(id)).len())
        };
        assert_eq!(alone(&catalog, &[]), [0, 0]);
        // Also while nobody can decide that the other one has failed.
        assert_eq!(alone(&catalog, &[2])[0], 5);
        let silent = Command::FailNode { node: NodeId(2), incarnation: Incarnation(1) };
        catalog.apply(&silent).unwrap();
        assert_eq!(alone(&catalog, &[]), [5, 0]);
    }

    #[test]
    fn a_node_is_not_safe_to_stop_while_the_others_need_its_vote() {
        let mut catalog = pair();
        let needed = |catalog: &Catalog, silent: &[u64], has_leader| {
            vote_is_needed(catalog, &health(catalog, silent), NodeId(1), has_leader)
        };
        assert_eq!(needed(&catalog, &[], true), None);
        assert!(needed(&catalog, &[], false).is_some_and(|reason| reason.contains("no leader")));
        assert_eq!(needed(&catalog, &[2], false), None, "nobody is left behind");
        catalog.apply(&Command::DrainNode { node: NodeId(2), incarnation: Incarnation(1) }).unwrap();
        assert!(needed(&catalog, &[], true).is_some_and(|reason| reason.contains("restart one")));
    }
}
