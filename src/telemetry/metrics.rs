//! The registry of a node's metrics.

use std::{collections::BTreeMap, fmt, sync::Arc};

use embergrid_types::{Class, Result};
use parking_lot::RwLock;

use super::{
    operations::{OperationSeries, SeriesKey},
    process, series,
    table::Families,
    traffic::{Traffic, TrafficCounters},
};

/// The outcome of an operation or a score.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// Succeeded.
    Ok,
    /// Failed with this error class.
    Rejected(Class),
}

impl Outcome {
    /// Every outcome, in the order of [`index`](Self::index).
    pub const ALL: [Outcome; 13] = [
        Outcome::Ok,
        Outcome::Rejected(Class::Invalid),
        Outcome::Rejected(Class::NotFound),
        Outcome::Rejected(Class::Conflict),
        Outcome::Rejected(Class::NotPrimary),
        Outcome::Rejected(Class::Overloaded),
        Outcome::Rejected(Class::Unavailable),
        Outcome::Rejected(Class::Deadline),
        Outcome::Rejected(Class::Unauthenticated),
        Outcome::Rejected(Class::Denied),
        Outcome::Rejected(Class::Internal),
        Outcome::Rejected(Class::Outdated),
        Outcome::Rejected(Class::Queued),
    ];

    /// The outcome of a result.
    pub fn of<T>(result: &Result<T>) -> Self {
        match result {
            Ok(_) => Outcome::Ok,
            Err(error) => Outcome::Rejected(error.class),
        }
    }

    /// The value of the label `outcome`.
    pub fn name(self) -> &'static str {
        match self {
            Outcome::Ok => "ok",
            Outcome::Rejected(class) => class.name(),
        }
    }

    /// The outcome's index in [`ALL`](Self::ALL).
    #[inline]
    pub fn index(self) -> usize {
        match self {
            Outcome::Ok => 0,
            Outcome::Rejected(class) => class as usize + 1,
        }
    }
}

/// All metrics of a node.
///
/// The table in `table.rs` generates a method for each family, such as [`events`](Self::events). It takes the
/// label values, and returns their series, which it creates on first use. That takes a lock and allocates, so
/// a hot path keeps the result.
#[derive(Debug)]
pub struct Metrics {
    pub(super) families: Families,
    /// The series of client operations by map and kind. This is a cache, because a lookup in a family formats
    /// the labels.
    pub(super) operation_cache: RwLock<BTreeMap<SeriesKey, Arc<OperationSeries>>>,
    pub(super) traffic: Arc<TrafficCounters>,
    /// A scrape holds this lock for reading. Code that replaces the series of several families together holds
    /// it for writing, so that a scrape sees either the old series or the new ones.
    pub(super) scrape_lock: RwLock<()>,
}

impl Metrics {
    /// Creates an empty registry.
    pub fn new() -> Self {
        Metrics {
            families: Families::new(),
            operation_cache: RwLock::default(),
            traffic: Arc::new(TrafficCounters::new()),
            scrape_lock: RwLock::default(),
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

    /// Records the commit latency of a configuration change that this node's primaries proposed.
    pub fn control_committed(&self, within_us: u64) {
        self.control_commits().record(within_us);
    }

    /// Renders all metrics in the Prometheus text format, version 0.0.4.
    pub fn render(&self) -> String {
        let _scraping = self.scrape_lock.read();

        // Writing to a String does not fail.
        let mut out = String::new();
        let _ = self.families.write(&mut out);
        let _ = write_process(&mut out);
        out
    }
}

impl Default for Metrics {
    fn default() -> Self {
        Self::new()
    }
}

/// Writes the process metrics, under the names that Prometheus client libraries use. They are not in the
/// table, because they have no stored series: each scrape asks the operating system.
fn write_process(out: &mut String) -> fmt::Result {
    out.push_str("# HELP process_cpu_seconds_total CPU time used.\n");
    out.push_str("# TYPE process_cpu_seconds_total counter\n");
    series::line(out, "process_cpu_seconds_total", "", "", process::cpu_us() as f64 / 1e6)?;

    if let Some(bytes) = process::resident_bytes() {
        out.push_str("# HELP process_resident_memory_bytes Resident memory (RSS).\n");
        out.push_str("# TYPE process_resident_memory_bytes gauge\n");
        series::line(out, "process_resident_memory_bytes", "", "", bytes)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use embergrid_types::NodeId;

    use super::*;
    use crate::{ClusterState, MapUsage};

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
            archives: Vec::new(),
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
        let usage = MapUsage {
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
