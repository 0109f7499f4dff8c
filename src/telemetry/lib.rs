//! The metrics of a node, and their exposition in the Prometheus text format.
//!
//! [`Metrics`] is the registry. It belongs to a node, not to the process, so two nodes in one test count
//! separately. It holds *families*: a family is a metric with one name, and has a *series* for each
//! combination of label values. `table.rs` declares all families, `family.rs` finds a series by its labels,
//! and `series.rs` has the counters, gauges and histograms.
//!
//! Finding a series takes a lock, so a value reaches the registry in one of three ways:
//!
//! * Rare events look their series up each time, as in `metrics.link_timeouts().add(1)`.
//! * Frequent events use handles that are looked up once, such as [`ModelMetrics`] and [`LaneMetrics`].
//!   Client operations do not even update a shared counter: they are counted in plain integers ([`Tally`]),
//!   which are flushed in batches.
//! * State that is kept elsewhere, such as the size of a map, is copied by an `observe` method, usually just
//!   before a scrape.
//!
//! The handles and the `observe` methods are in one file for each subject. `process.rs` and `available.rs`
//! ask the operating system how much CPU time and memory the process uses, and how much memory it may use.

mod archives;
mod available;
mod backups;
mod bindings;
mod capacity;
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
mod rollouts;
mod series;
mod table;
mod tally;
mod traffic;
mod usage;
mod verifications;

pub use archives::ArchiveState;
pub use available::available_bytes;
pub use backups::BackupState;
pub use bindings::BindingMetrics;
pub use cluster::ClusterState;
pub use connectors::ConnectorSample;
pub use drift::DriftSample;
pub use enrichment::EnrichedMap;
pub use inference::{ModelMetrics, ModelTotals};
pub use metrics::{Metrics, Outcome};
pub use operations::MapLabel;
pub use peers::LaneMetrics;
pub use process::{cpu_us, resident_bytes};
pub use rollouts::RolloutState;
pub use series::{Counter, FloatGauge, Gauge, Histogram, TimeCounter};
pub use tally::{Kind, Tally};
pub use traffic::Traffic;
pub use usage::MapUsage;
pub use verifications::{DifferingShare, VerificationState};
