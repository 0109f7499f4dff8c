//! The registry of a node's metrics.

use std::{fmt, sync::Arc};

use embergrid_types::{Class, MapId, Result};

use super::{
    bindings::{BindingMetrics, Bindings},
    capacity::Capacity,
    clients::Clients,
    cluster::{Cluster, ClusterState},
    connectors::ConnectorMetrics,
    drift::DriftMetrics,
    enrichment::EnrichmentMetrics,
    inference::{Inference, ModelMetrics},
    maps::Maps,
    operations::OperationMetrics,
    peers::{LaneMetrics, Peers},
    process,
    replication::Replication,
    series::{self, Counter, Gauge},
    traffic::{Traffic, TrafficCounters},
};

/// The outcome of an operation or a score.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// Succeeded.
    Ok,
    /// Failed with this error class.
    Refused(Class),
}

impl Outcome {
    /// Every outcome, in the order of [`index`](Self::index).
    pub const ALL: [Outcome; 12] = [
        Outcome::Ok,
        Outcome::Refused(Class::Invalid),
        Outcome::Refused(Class::NotFound),
        Outcome::Refused(Class::Conflict),
        Outcome::Refused(Class::NotPrimary),
        Outcome::Refused(Class::Overloaded),
        Outcome::Refused(Class::Unavailable),
        Outcome::Refused(Class::Deadline),
        Outcome::Refused(Class::Unauthenticated),
        Outcome::Refused(Class::Denied),
        Outcome::Refused(Class::Internal),
        Outcome::Refused(Class::Outdated),
    ];

    /// The outcome of a result.
    pub fn of<T>(result: &Result<T>) -> Self {
        result.as_ref().map_or_else(|error| Outcome::Refused(error.class), |_| Outcome::Ok)
    }

    /// The label's value.
    pub fn name(self) -> &'static str {
        match self {
            Outcome::Ok => "ok",
            Outcome::Refused(class) => class.name(),
        }
    }

    /// The outcome's index in [`ALL`](Self::ALL).
    #[inline]
    pub fn index(self) -> usize {
        match self {
            Outcome::Ok => 0,
            Outcome::Refused(class) => class as usize + 1,
        }
    }
}

/// All metrics of a node. Names follow Prometheus conventions; inference metrics have the suffixes of
/// Triton's `nv_inference_*`.
#[derive(Debug)]
pub struct Metrics {
    pub(super) operations: OperationMetrics,
    pub(super) traffic: Arc<TrafficCounters>,
    bindings: Bindings,
    inference: Inference,
    clients: Clients,
    replication: Replication,
    maps: Maps,
    capacity: Capacity,
    enrichment: EnrichmentMetrics,
    connectors: ConnectorMetrics,
    drift: DriftMetrics,
    cluster: Cluster,
    peers: Peers,
}

impl Metrics {
    /// Creates an empty registry.
    pub fn new() -> Self {
        Metrics {
            operations: OperationMetrics::new(),
            traffic: Arc::new(TrafficCounters::new()),
            bindings: Bindings::new(),
            inference: Inference::new(),
            clients: Clients::new(),
            replication: Replication::new(),
            maps: Maps::new(),
            capacity: Capacity::new(),
            enrichment: EnrichmentMetrics::new(),
            connectors: ConnectorMetrics::new(),
            drift: DriftMetrics::default(),
            cluster: Cluster::new(),
            peers: Peers::new(),
        }
    }

    /// The node's totals since it started.
    pub fn traffic(&self) -> Traffic {
        self.traffic.read()
    }

    /// Counts records that a source has committed in this node's partitions.
    pub fn ingested(&self, records: u64) {
        self.traffic.writes.add(records);
    }

    /// Counts an operation that was forwarded to its primary, and got no reply.
    pub fn forward_failed(&self) {
        self.traffic.errors.add(1);
    }

    /// Drops the series of operations on maps that no longer exist.
    pub fn retain_maps(&self, exists: impl Fn(MapId) -> bool) {
        self.operations.retain(exists);
    }

    /// The counters of one binding for one model version.
    pub fn binding(&self, binding: &str, model: &str, version: u32) -> BindingMetrics {
        self.bindings.series(binding, model, version, self.traffic.clone())
    }

    /// The counters of one model version.
    pub fn model(&self, model: &str, version: u32) -> ModelMetrics {
        self.inference.series(model, version)
    }

    /// Model versions that this node cannot load.
    pub fn unavailable_models(&self) -> Arc<Gauge> {
        self.inference.unavailable_models.with(&[])
    }

    /// Events sent to the subscribers of a map.
    pub fn events(&self, map: &str) -> Arc<Counter> {
        self.clients.events.with(&[map])
    }

    /// Subscribers of a map that were too slow.
    pub fn overruns(&self, map: &str) -> Arc<Counter> {
        self.clients.overruns.with(&[map])
    }

    /// Rows of a map on which the condition of a subscription has failed.
    pub fn subscription_errors(&self, map: &str) -> Arc<Counter> {
        self.clients.subscription_errors.with(&[map])
    }

    /// Out-of-order events of this kind, in a map with rolling features.
    pub fn untimely_events(&self, map: &str, kind: &str) -> Arc<Counter> {
        self.maps.untimely_events.with(&[map, kind])
    }

    /// Stored rows whose reasons a binding has computed, or has failed to.
    pub fn reasons(&self, binding: &str, has_failed: bool) -> Arc<Counter> {
        self.bindings.reasons.with(&[binding, if has_failed { "true" } else { "false" }])
    }

    /// Stored scores that wait for their reasons.
    pub fn pending_reasons(&self) -> Arc<Gauge> {
        self.bindings.pending_reasons.with(&[])
    }

    /// Writes that a binding has decided with this outcome.
    pub fn decisions(&self, binding: &str, outcome: &str, is_fallback: bool) -> Arc<Counter> {
        self.bindings.decisions.with(&[binding, outcome, if is_fallback { "true" } else { "false" }])
    }

    /// The metrics of labels, context and computed columns.
    pub fn enrichment(&self) -> &EnrichmentMetrics {
        &self.enrichment
    }

    /// The metrics of sources and sinks.
    pub fn connectors(&self) -> &ConnectorMetrics {
        &self.connectors
    }

    /// The metrics of drift.
    pub fn drift(&self) -> &DriftMetrics {
        &self.drift
    }

    /// Client sessions open.
    pub fn sessions(&self) -> Arc<Gauge> {
        self.clients.sessions.with(&[])
    }

    /// Batches of bulk writes that waited for a congested queue.
    pub fn throttled_batches(&self, queue: &str) -> Arc<Counter> {
        self.clients.throttled_batches.with(&[queue])
    }

    /// Lines that could not be written to the audit log.
    pub fn lost_audit_lines(&self) -> Arc<Counter> {
        self.clients.lost_audit_lines.with(&[])
    }

    /// Records the commit latency of a configuration change that this node's primaries proposed.
    pub fn control_committed(&self, within_us: u64) {
        self.replication.control_commits.with(&[]).record(within_us);
    }

    /// The times that replicas were found to differ, with too few of them to determine the correct one.
    pub fn differences(&self) -> Arc<Counter> {
        self.replication.differences.with(&[])
    }

    /// The streams of replication that were given up.
    pub fn link_timeouts(&self) -> Arc<Counter> {
        self.replication.link_timeouts.with(&[])
    }

    /// Replicas that this node began to receive, by kind of transfer.
    pub fn fills(&self, kind: &str) -> Arc<Counter> {
        self.replication.fills.with(&[kind])
    }

    /// Subscriptions open.
    pub fn subscriptions(&self) -> Arc<Gauge> {
        self.clients.subscriptions.with(&[])
    }

    /// Traffic between nodes on one lane.
    pub fn lane(&self, lane: &str) -> LaneMetrics {
        self.peers.lane(lane)
    }

    /// Connections between nodes refused for this reason.
    pub fn refused_peers(&self, reason: &str) -> Arc<Counter> {
        self.peers.refused(reason)
    }

    /// Records the bytes on disk, whether the disk is full, and the bytes logged since the last call.
    pub fn storage(&self, used: u64, is_full: bool, logged: u64) {
        self.capacity.storage_bytes.with(&[]).set(used);
        self.capacity.storage_full.with(&[]).set(is_full.into());
        self.capacity.logged_bytes.with(&[]).add(logged);
    }

    /// Records the memory of one owner.
    pub fn memory_of(&self, owner: &str, bytes: u64) {
        self.capacity.owner_bytes.with(&[owner]).set(bytes);
    }

    /// Records the memory use of this process and its limit.
    pub fn memory(&self, used: u64, limit: Option<u64>) {
        self.capacity.memory_used.with(&[]).set(used);
        if let Some(limit) = limit {
            self.capacity.memory_limit.with(&[]).set(limit);
        }
    }

    /// Sets the gauges of the catalog and the maps; call it before [`render`](Self::render). Each map comes
    /// with its row count and memory use. The series of other maps are dropped.
    pub fn observe<'a>(
        &self,
        catalog_version: u64,
        maps: impl IntoIterator<Item = (&'a str, u64, super::MapUsage)>,
    ) {
        self.maps.observe(catalog_version, maps);
    }

    /// Sets the gauges of the cluster's state; call it before [`render`](Self::render).
    pub fn observe_cluster(&self, state: &ClusterState<'_>) {
        self.cluster.observe(state);
    }

    /// Renders all metrics in the Prometheus text format, version 0.0.4.
    pub fn render(&self) -> String {
        let mut out = String::new();
        // Writing to a String does not fail.
        let _ = self.write(&mut out).and_then(|()| write_process(&mut out));
        out
    }

    fn write(&self, out: &mut String) -> fmt::Result {
        self.operations.write(out)?;
        self.bindings.write(out)?;
        self.inference.write(out)?;
        self.enrichment.write(out)?;
        self.drift.write(out)?;
        self.connectors.write(out)?;
        self.clients.write(out)?;
        self.replication.write(out)?;
        self.maps.write(out)?;
        self.capacity.write(out)?;
        self.cluster.write(out)?;
        self.peers.write(out)
    }
}

impl Default for Metrics {
    fn default() -> Self {
        Self::new()
    }
}

/// Writes the process metrics, under the names that Prometheus client libraries use.
fn write_process(out: &mut String) -> fmt::Result {
    out.push_str("# HELP process_cpu_seconds_total CPU time used.\n");
    out.push_str("# TYPE process_cpu_seconds_total counter\n");
    series::line(out, "process_cpu_seconds_total", "", "", process::cpu_us() as f64 / 1e6)?;
    if let Some(bytes) = process::resident_bytes() {
        out.push_str("# HELP process_resident_memory_bytes Memory held.\n");
        out.push_str("# TYPE process_resident_memory_bytes gauge\n");
        series::line(out, "process_resident_memory_bytes", "", "", bytes)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use embergrid_types::NodeId;

    use super::*;

    #[test]
    fn every_outcome_stands_at_its_index() {
        for (index, outcome) in Outcome::ALL.into_iter().enumerate() {
            assert_eq!(outcome.index(), index, "{}", outcome.name());
        }
    }

    #[test]
    fn renders_the_cluster_with_node_ids_as_everywhere() {
        let metrics = Metrics::new();
        let state = |nodes| ClusterState {
            partitions: vec![("healthy", 7), ("lost", 2)],
            nodes,
            bad_links: 1,
            votes: (3, 2),
            has_leader: true,
            diverged: 0,
            clock_skew_ms: Some(2_001),
            partitions_ahead_ms: 0,
            backups: Vec::new(),
            verifications: Vec::new(),
            rollouts: Vec::new(),
        };
        metrics.observe_cluster(&state(vec![(NodeId(10), "a", true), (NodeId(11), "b", false)]));
        let text = metrics.render();
        for line in [
            "embergrid_partitions{health=\"lost\"} 2",
            "embergrid_node_up{node=\"000000000000000a\",name=\"a\"} 1",
            "embergrid_node_up{node=\"000000000000000b\",name=\"b\"} 0",
            "embergrid_bad_links 1",
            "embergrid_control_leader 1",
            "embergrid_clock_skew_seconds 3",
        ] {
            assert!(text.lines().any(|found| found == line), "{line} is not in\n{text}");
        }
        metrics.observe_cluster(&state(vec![(NodeId(10), "a", true)]));
        assert!(!metrics.render().contains("name=\"b\""), "it has left");
    }

    #[test]
    fn renders_inference_as_triton_names_it() {
        let metrics = Metrics::new();
        let model = metrics.model("payments", 1);
        model.executed(64, 5, 40);
        model.failed(2);
        metrics.binding("fraud", "payments", 1).count(Outcome::Ok, 64);
        let usage = crate::MapUsage {
            row_bytes: 100,
            entities: 2,
            window_state_bytes: 30,
            max_memory_share: 200,
            is_full: false,
        };
        metrics.observe(7, [("payments", 64, usage)]);
        metrics.observe(8, [("other", 1, usage)]);
        metrics.memory(300, Some(400));
        let text = metrics.render();
        for line in [
            "embergrid_inference_request_success{model=\"payments\",version=\"1\"} 64",
            "embergrid_inference_request_failure{model=\"payments\",version=\"1\"} 2",
            "embergrid_inference_count{model=\"payments\",version=\"1\"} 64",
            "embergrid_inference_exec_count{model=\"payments\",version=\"1\"} 1",
            "embergrid_inference_queue_duration_us{model=\"payments\",version=\"1\"} 5",
            "embergrid_inference_compute_infer_duration_us{model=\"payments\",version=\"1\"} 40",
            "embergrid_inference_batch_rows_bucket{model=\"payments\",version=\"1\",le=\"64\"} 1",
            "embergrid_scores_total{binding=\"fraud\",model=\"payments\",version=\"1\",outcome=\"ok\"} 64",
            "embergrid_catalog_version 8",
            "embergrid_map_rows{map=\"other\"} 1",
            "embergrid_map_bytes{map=\"other\"} 100",
            "embergrid_map_entities{map=\"other\"} 2",
            "embergrid_map_window_state_bytes{map=\"other\"} 30",
            "embergrid_map_max_memory_bytes{map=\"other\"} 200",
            "embergrid_memory_used_bytes 300",
            "embergrid_memory_limit_bytes 400",
        ] {
            assert!(text.lines().any(|found| found == line), "{line} is not in\n{text}");
        }
        assert!(!text.contains("embergrid_map_rows{map=\"payments\"}"));
    }
}
