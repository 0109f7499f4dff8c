//! Sources and sinks: the I/O around the state machines of [`embergrid_core::ingest`].
//!
//! A source reads the records of an external system into a map, and a sink writes a map's changes to an
//! external system. [`Connectors::start`] runs, on threads of their own, the tasks that the catalog (the
//! cluster's replicated metadata) places on this node.
//!
//! | module | subject |
//! |---|---|
//! | `supervisor` | starts, restarts and stops the tasks |
//! | `host`, `preview` | checks, dry runs and task reports for the service |
//! | `source`, `sink` | the part of a task that is the same for all systems |
//! | `dead_letters` | stores the records that a task gives up, and sends them again |
//! | `backups`, `backup_names` | takes scheduled backups; the keys of any backup, and its files in S3 |
//! | `archives` | runs the archivers of maps; the Parquet files and the manifests of an archive |
//! | `decode` | from the bytes of a record to its row |
//! | `adapter` | the one place that chooses among the systems below |
//! | `files`, `parquet`, `kafka`, `postgres`, `mqtt` | the systems |
//!
//! No error, status or log line here may show a record or a secret: those who see them may not be allowed to
//! read the map.

mod adapter;
mod archives;
mod backup_names;
mod backups;
mod dead_letters;
mod decode;
mod definition;
mod fault;
mod files;
mod host;
#[cfg(feature = "kafka")]
mod kafka;
mod mqtt;
mod options;
mod parquet;
#[cfg(feature = "postgres")]
mod postgres;
mod preview;
mod secrets;
mod sink;
mod source;
mod status;
mod supervisor;
mod symptoms;
mod tls;

pub use backups::{Archive, KeyFile};
#[doc(hidden)]
pub use decode::Probe;
pub use options::Options;
pub use supervisor::Connectors;
