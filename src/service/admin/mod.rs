//! Administration: the handlers of the [administrative calls](embergrid_api::admin), and the other work of an
//! operator.
//!
//! - [`resources`] applies, lists and deletes definitions, and [`describe`] tells a client how a map's rows
//!   are encoded. [`connectors`] and [`processors`] add what sources, sinks and entry processors need.
//!   [`changes`] has the calls of a second approver.
//! - [`jobs`] starts and controls long work on the rows of a map. [`forget`] drops the window states of
//!   entities, [`review`] has the calls of an analyst, and [`recall`] brings archived rows back.
//! - [`cluster`] changes nodes and partitions, and [`status`] reports on them. [`security`] manages access
//!   tokens and the cluster's CA.
//! - [`backup`] saves and restores a running cluster. Like the status, it reads the progress of
//!   [`replication`].
//!
//! A call about another subject, such as [models](crate::models) or [queries](crate::query), has its handler
//! in the module of that subject.

mod archives;
pub mod backup;
mod changes;
mod cluster;
pub mod connectors;
mod describe;
pub(crate) mod forget;
pub(crate) mod jobs;
mod processors;
pub(crate) mod recall;
pub(crate) mod replication;
pub(crate) mod resources;
mod review;
mod security;
pub(crate) mod status;

use embergrid_catalog::{Catalog, supervisor::MemoryOwner};
use embergrid_node::{budget::Tenant, runtime::definition_bytes};
use embergrid_types::Result;

use crate::service::Service;

impl Service {
    /// Rejects a change that lets the definitions outgrow their share of this node's memory.
    pub(crate) fn check_footprint(&self, before: &Catalog, after: &Catalog) -> Result<()> {
        let budget = self.grid.budget();
        let held = definition_bytes(before);
        budget.report(MemoryOwner::Definitions, held);
        match definition_bytes(after).saturating_sub(held) {
            0 => Ok(()),
            growth => budget.check(MemoryOwner::Definitions, Tenant::ANONYMOUS, growth),
        }
    }
}
