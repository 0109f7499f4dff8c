//! Blobs: the files that the catalog names by digest, because they are too large for its log.
//!
//! Among them is *reference data*, with which live features and scores are compared to detect drift. A model
//! version may bring its own, and a binding (which ties a model to a map) may override that.

use embergrid_types::Digest;
use serde::{Deserialize, Serialize};

use super::ModelVersion;
use crate::state::Catalog;

/// A model file, reference data, or the module of a processor.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Blob {
    /// The digest of its content.
    pub digest: Digest,
    /// Its size in bytes.
    pub bytes: u64,
}

/// Reference histograms for one version of a model.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VersionReference {
    /// The model's name.
    pub model: String,
    /// The version.
    pub version: u32,
    /// The histograms.
    pub blob: Blob,
}

impl Catalog {
    /// All blobs, each with the name and the number of the version that it belongs to. Versions may share
    /// one.
    pub fn blobs(&self) -> impl Iterator<Item = ((&str, u32), Blob)> {
        let model_files = self
            .model_versions()
            .map(|version| (&**version, Blob { digest: version.digest, bytes: version.bytes }));
        let of_models = model_files
            .chain(self.reference_blobs())
            .map(|(version, blob)| ((version.name.as_str(), version.version), blob));
        let of_processors = self
            .processors()
            .versions()
            .map(|version| ((version.name.as_str(), version.version), version.module));
        of_models.chain(of_processors)
    }

    /// The blobs that hold reference data for drift, each with its model version: the version's own, and
    /// those that were set for single bindings.
    pub fn reference_blobs(&self) -> impl Iterator<Item = (&ModelVersion, Blob)> {
        self.models().values().flat_map(|model| {
            model.versions.values().flat_map(|version| {
                let of_bindings =
                    model.references.get(&version.version).into_iter().flat_map(|all| all.values());
                version.reference.iter().chain(of_bindings).map(move |blob| (&**version, *blob))
            })
        })
    }

    /// The reference data for the drift of a binding under a version: that which was set for it, else the
    /// version's own.
    pub fn drift_reference(&self, binding: &str, model: &str, version: u32) -> Option<Blob> {
        let model = self.models().get(model)?;
        let of_binding = model.references.get(&version).and_then(|by_binding| by_binding.get(binding));
        of_binding.copied().or(model.versions.get(&version)?.reference)
    }
}
