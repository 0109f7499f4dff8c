//! The only owner of threads and tasks: runs the state machines and performs their effects.
//!
//! A node's partitions are divided among workers ([`embergrid_core::worker`]), which get their messages through
//! mailboxes and run on the worker threads ([`workers`]). A worker's [`driver`] scores rows in batches, and
//! delivers replies, frames and events at the end of each *tick*, the batch of messages that the worker handles
//! together.
//!
//! [`Node`] starts and stops all of this, and servers use it through a [`Grid`].

mod alarm;
mod archive;
mod authority;
mod background;
mod backup;
mod blobs;
mod call;
mod clock;
mod cluster_events;
mod comparison;
mod congestion;
mod connection;
mod cutover;
mod deploy;
mod drain;
mod drift;
mod driver;
mod explain;
mod fan_out;
mod forward;
mod grid;
mod incidents;
mod inference;
mod job;
mod memory;
mod meters;
mod models;
mod open_backups;
mod open_files;
mod options;
mod peer;
mod pool;
mod processors;
mod proposals;
mod purge;
mod read;
mod reasons;
mod recent;
mod reference;
mod replies;
mod retry_budget;
mod sessions;
mod shared;
mod start;
mod storage;
mod submit;
mod subscription;
mod supervision;
#[cfg(test)]
mod tests;
mod threads;
mod throttled;
mod time;
mod token_request;
mod unserved;
mod upkeep;
mod users;
mod workers;

pub use archive::ArchiveStores;
pub use background::Pacer;
pub use clock::Clock;
pub use congestion::Queue;
pub use connection::Connection;
pub use deploy::{Deployed, IncomingFiles, Package};
pub use drain::ReplicaCounts;
pub use drift::DriftSubject;
pub use explain::RowsToExplain;
pub use fan_out::FanOut;
pub use grid::{Grid, WeakGrid};
pub use memory::{MemoryLimit, definition_bytes};
pub use open_backups::{CutIsLost, HeldCut};
pub use open_files::raise_open_files;
pub use options::Options;
pub use purge::{PurgeCause, PurgeHoldup};
pub use read::Shard;
pub use reference::{ReferenceFile, RowFile};
pub use replies::Reply;
pub use retry_budget::RetryBudget;
pub use start::Node;
pub use subscription::Subscription;
pub use threads::{RuntimeThread, requeue, runtime};
pub use token_request::TokenRequest;
