//! Resource versions, for optimistic concurrency control as in Kubernetes.
//!
//! A resource is an object that users define, such as a map. A *change set*, the resources of one
//! `embergrid apply`, carries the versions of the resources that it was previewed against, and has no effect
//! if one of them has changed since.

use std::{collections::BTreeMap, sync::Arc};

use embergrid_types::CatalogVersion;
use serde::{Deserialize, Serialize};

/// The catalog version of the last change of each resource, by `KIND.NAME`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct ResourceVersions(Arc<BTreeMap<String, CatalogVersion>>);

impl ResourceVersions {
    /// The version of a resource that exists. It is 0 until its first change if the resource was restored
    /// from a backup.
    pub(super) fn of(&self, kind: &str, name: &str) -> CatalogVersion {
        self.0.get(&key(kind, name)).copied().unwrap_or_default()
    }

    /// Records a change by the command that is being applied to the catalog of version `current`. The
    /// resource gets the version that the catalog will have after that command.
    pub(crate) fn record(&mut self, kind: &str, name: &str, current: CatalogVersion) {
        Arc::make_mut(&mut self.0).insert(key(kind, name), CatalogVersion(current.0 + 1));
    }

    /// Forgets a deleted resource.
    pub(crate) fn remove(&mut self, kind: &str, name: &str) {
        Arc::make_mut(&mut self.0).remove(&key(kind, name));
    }
}

fn key(kind: &str, name: &str) -> String {
    format!("{kind}.{name}")
}
