//! Handlers of the [administrative calls](embergrid_api::admin). Those of a subject with a module of its own
//! are in that module.

mod call;
mod cluster;
mod describe;
mod erasure;
mod jobs;
mod models;
mod processors;
mod rebuild;
mod resources;
mod review;
mod rollouts;
mod security;
mod status;
mod verification;

use embergrid_catalog::{Catalog, supervisor::MemoryOwner};
use embergrid_node::{budget::Tenant, runtime::definition_bytes};
use embergrid_types::Result;

pub use self::call::{Context, Handle};
pub(crate) use self::resources::APPLY;
use crate::Service;

impl Service {
    /// Refuses a change that lets the definitions outgrow their share of this node's memory.
    fn check_footprint(&self, before: &Catalog, after: &Catalog) -> Result<()> {
        let budget = self.grid.budget();
        let held = definition_bytes(before);
        budget.report(MemoryOwner::Definitions, held);
        match definition_bytes(after).saturating_sub(held) {
            0 => Ok(()),
            growth => budget.check(MemoryOwner::Definitions, Tenant::ANONYMOUS, growth),
        }
    }
}
