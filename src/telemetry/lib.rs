//! Metrics.
//!
//! Metrics belong to a node, not to the process, so two nodes in one test count separately. No shared counter
//! is updated per operation: workers count in plain integers ([`Tally`]) and flush them once per tick.

mod available;
mod backups;
mod bindings;
mod capacity;
mod clients;
mod cluster;
mod connectors;
mod drift;
mod enrichment;
mod family;
mod inference;
mod maps;
mod metrics;
mod operations;
mod peers;
mod process;
mod replication;
mod rollouts;
mod series;
mod tally;
mod traffic;
mod usage;
mod verifications;

pub use available::available_bytes;
pub use backups::BackupState;
pub use bindings::BindingMetrics;
pub use cluster::ClusterState;
pub use connectors::{ConnectorMetrics, ConnectorSample};
pub use drift::{DriftMetrics, DriftSample};
pub use enrichment::{EnrichedMap, EnrichmentMetrics};
pub use inference::{ModelMetrics, ModelTotals};
pub use metrics::{Metrics, Outcome};
pub use operations::MapLabel;
pub use peers::LaneMetrics;
pub use process::{cpu_us, resident_bytes};
pub use rollouts::RolloutState;
pub use series::{Counter, Gauge};
pub use tally::{Kind, Tally};
pub use traffic::Traffic;
pub use usage::MapUsage;
pub use verifications::{DifferingShare, VerificationState};
