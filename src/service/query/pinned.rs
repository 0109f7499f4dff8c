//! Pins the model versions of a query, so that they are the same on all nodes and for all its pages, even if
//! an alias moves meanwhile.

use std::sync::Arc;

use embergrid_catalog::{Catalog, ModelVersion};
use embergrid_types::{CatalogVersion, Digest, Error, Result};
use serde::{Deserialize, Serialize};

/// A model of a statement, as the node that was asked has resolved it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct PinnedModel {
    /// The model as the statement names it.
    pub(super) reference: String,
    /// `name@version`.
    pub(super) version: String,
    /// Identifies the version beyond its number: a model that is deleted and deployed again counts its
    /// versions from 1.
    digest: Digest,
    resolved_in: CatalogVersion,
}

impl PinnedModel {
    pub(super) fn new(reference: &str, version: &ModelVersion, catalog: &Catalog) -> Self {
        PinnedModel {
            reference: reference.to_owned(),
            version: format!("{}@{}", version.name, version.version),
            digest: version.digest,
            resolved_in: catalog.version,
        }
    }

    /// Finds the version in a node's catalog.
    ///
    /// # Errors
    /// `unavailable` if that catalog is too old to have it, and `conflict` if the version has been removed.
    pub(super) fn find(&self, catalog: &Catalog) -> Result<Arc<ModelVersion>> {
        match catalog.select_model(&self.version) {
            Ok(found) if found.digest == self.digest => Ok(found.clone()),
            _ if catalog.version < self.resolved_in => {
                Err(Error::unavailable(format!("the model `{}` has not reached a node yet", self.version)))
            }
            _ => {
                Err(Error::conflict(format!("the model `{}` was removed while the query ran", self.version))
                    .hint("run the query again"))
            }
        }
    }
}
