//! Three to five nodes, and more that may join, up to seven: the real cores with their replication, fills and
//! leases, the real catalog and supervisors, the real feeds, the real sessions of the SDK; and around them a
//! seeded scheduler with virtual time, a network, a control group, clients and trouble.
//!
//! - [`world`]: what happens, when, to whom; `events` says what can happen;
//! - `machine`, `clock`, `disk`, `process`: a machine, its clocks, its disk, and the node that runs on it;
//! - `network`, `channel`, `control`: what lies between them;
//! - `clients`, `subscriber`: who uses the cluster;
//! - `connection`, `stream`, `draft`: how clients do;
//! - `topic`, `upstream`, `target`: what a source reads, and sinks write;
//! - `lake`: the store of an archive, and what its archivers see of the cluster;
//! - `owed`, `places`: what nodes keep for them, and tell them;
//! - `restored`: the new cluster that a backup is restored into;
//! - `faults`: what goes wrong;
//! - `oracle`: what must hold all the same;
//! - `trace`, `seen`: a hash of all that happens, and what a run came to.

mod channel;
mod clients;
mod clock;
mod connection;
mod control;
mod disk;
mod draft;
mod events;
mod faults;
mod lake;
mod machine;
mod models;
mod network;
mod oracle;
mod owed;
mod places;
mod process;
mod restored;
mod seen;
mod stream;
mod subscriber;
mod target;
mod topic;
mod trace;
mod upstream;
mod world;

pub(crate) use faults::Trouble;
pub(crate) use seen::Seen;
pub(crate) use trace::Trace;
pub(crate) use world::{Plan, World};
