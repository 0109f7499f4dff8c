//! The nodes of the cluster, and the placement of partitions on them.
//!
//! These modules hold the state, and answer questions about it. The [`supervisor`](crate::supervisor) decides
//! when to change it.
//!
//! Membership:
//! - [`founding`] has the settings and the first nodes of a cluster, and [`member`] describes each node.
//! - [`voters`] chooses the members that vote in the control group.
//! - [`restart`], [`startup`] and [`format`](mod@format) serve rolling restarts and upgrades: the cluster
//!   waits for a node that restarts, the next node stops only when that is safe, and a new format is used
//!   only when all nodes know it.
//!
//! Placement:
//! - [`configuration`] lists the replicas of one partition, with their roles.
//! - [`balance`] plans the moves that spread replicas evenly over the nodes.
//! - [`durability`] describes what a node finds on its disk, and [`recovery`] tracks the copies from which a
//!   partition can be recovered.
//! - [`invariants`] checks the configurations in tests and in the simulator.
//!
//! Health:
//! - [`partition_health`] judges a partition by the catalog alone, and [`health`] adds what one node
//!   observes.
//! - [`adaptive_timeout`] computes how long a node may be silent before it counts as failed.

pub(crate) mod adaptive_timeout;
mod balance;
pub(crate) mod configuration;
pub(crate) mod durability;
pub(crate) mod format;
pub(crate) mod founding;
pub(crate) mod health;
pub(crate) mod invariants;
pub(crate) mod member;
pub(crate) mod partition_health;
pub(crate) mod recovery;
pub(crate) mod restart;
pub(crate) mod startup;
pub mod voters;
