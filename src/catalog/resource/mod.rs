//! The registry of resource kinds, and the catalog's storage for them.
//!
//! A *resource* is an object that users define, such as a map or a binding. As in Kubernetes, it has a kind,
//! a name, a *spec* (what the user has declared) and a *status* (what the cluster reports). Users apply
//! resources in files, each of which becomes an atomic [`ChangeSet`](change_set::ChangeSet).
//!
//! A kind implements [`Kind`](kind::Kind) for its spec. Everything else (the catalog's commands, access
//! checks, the audit log, the protocols, the reference) reaches it as a [`ResourceKind`] from [`kinds`], and
//! has no code for any one kind.

mod backup;
#[cfg(test)]
mod backup_tests;
mod binding;
pub(crate) mod change_set;
mod conflicts;
mod connection;
mod connector;
#[cfg(test)]
mod connector_tests;
mod dead_letters;
#[cfg(test)]
mod dropping_tests;
pub(crate) mod events;
#[cfg(test)]
mod file_reference;
#[cfg(test)]
mod grant_tests;
pub(crate) mod kind;
#[cfg(test)]
mod latest_tests;
mod map;
mod model;
mod neighbours;
#[cfg(test)]
mod owner_tests;
mod processor;
mod provider;
#[cfg(test)]
mod reference;
pub(crate) mod resource_versions;
#[cfg(test)]
mod scope_tests;
mod sink;
#[cfg(test)]
mod snapshot_tests;
mod source;
#[cfg(test)]
mod tests;
mod user;
mod versions;

use std::{
    collections::BTreeMap,
    sync::{Arc, LazyLock},
};

use embergrid_api::resource::{self, unknown_kind};
use embergrid_types::{Class, Error, MapId, Result};
use serde::{Deserialize, Serialize};

use self::kind::{ResourceKind, erase};
use crate::{
    backup::schedule::BackupSchedule,
    binding::{Binding, revision_log::RevisionLogs, shares::ShareCounts},
    connector::Connectors,
    map::{Map, processor::Processors},
    model::Model,
};

/// All kinds, each after those that it depends on.
pub fn kinds() -> &'static [&'static dyn ResourceKind] {
    static KINDS: LazyLock<Vec<&'static dyn ResourceKind>> = LazyLock::new(|| {
        in_dependency_order(vec![
            erase::<resource::map::MapSpec>(),
            erase::<resource::model::ModelSpec>(),
            erase::<resource::binding::BindingSpec>(),
            erase::<resource::user::UserSpec>(),
            erase::<resource::connection::ConnectionSpec>(),
            erase::<resource::source::SourceSpec>(),
            erase::<resource::sink::SinkSpec>(),
            erase::<resource::processor::ProcessorSpec>(),
            erase::<resource::provider::ProviderSpec>(),
            erase::<resource::backup::BackupSpec>(),
        ])
    });
    &KINDS
}

/// The [`kinds`] as the parser of resource files needs them, in the same order.
pub(crate) fn syntaxes() -> Vec<resource::Syntax> {
    kinds().iter().map(|kind| kind.syntax()).collect()
}

/// The stored resources of all kinds that concern data rather than access. A backup contains all of this
/// struct.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Stored {
    pub(super) maps: BTreeMap<MapId, Arc<Map>>,
    pub(super) map_ids: BTreeMap<String, MapId>,
    pub(super) models: BTreeMap<String, Arc<Model>>,
    pub(super) bindings: BTreeMap<String, Arc<Binding>>,
    pub(super) revision_logs: Arc<RevisionLogs>,
    /// The reference counts of outcomes, rules and labels for detecting drift, by the name of the binding.
    pub(super) reference_shares: BTreeMap<String, Arc<ShareCounts>>,
    pub(super) connectors: Connectors,
    pub(super) processors: Processors,
    pub(super) schedules: BTreeMap<String, Arc<BackupSchedule>>,
}

/// The kind of this name.
///
/// # Errors
///
/// `NotFound`, with the nearest name.
pub fn kind_named(name: &str) -> Result<&'static dyn ResourceKind> {
    let found = kinds().iter().copied().find(|kind| kind.name() == name);
    found.ok_or_else(|| Error {
        class: Class::NotFound,
        ..unknown_kind(name, kinds().iter().map(|kind| kind.name()))
    })
}

/// Sorts the kinds so that each follows those that it depends on. The sort is stable.
fn in_dependency_order(mut waiting: Vec<&'static dyn ResourceKind>) -> Vec<&'static dyn ResourceKind> {
    let mut sorted: Vec<&'static dyn ResourceKind> = Vec::new();
    while !waiting.is_empty() {
        let is_sorted = |name: &&str| sorted.iter().any(|kind| kind.name() == *name);
        let next = waiting.iter().position(|kind| kind.info().depends_on.iter().all(is_sorted));
        sorted.push(waiting.remove(next.expect("kinds depend on registered kinds, without a cycle")));
    }
    sorted
}
