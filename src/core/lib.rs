//! The core logic of Embergrid, an in-memory data grid that scores rows with models: partitions and their
//! replication, storage, subscriptions, queries and jobs.
//!
//! Every module but [`store`], which readers share, is a pure state machine: messages and the time in,
//! effects out. That makes the protocol testable at a million steps a second. `embergrid-node` runs the
//! machines.

pub mod archive;
pub mod backup;
pub mod binding;
pub mod comparison;
pub mod drift;
pub mod fan_in;
pub mod feed;
pub mod filter;
pub mod ingest;
pub mod job;
pub mod mapping;
pub mod partition;
pub mod query;
pub mod reconciler;
pub mod storage;
pub mod store;
pub mod worker;
