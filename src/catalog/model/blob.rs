//! Blobs: the files that the catalog names by digest. They are too large for its log.

use embergrid_types::Digest;
use serde::{Deserialize, Serialize};

use super::ModelVersion;
use crate::state::Catalog;

/// A model file, reference data, or the module of a processor.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Blob {
    /// The digest of its content.
    pub digest: Digest,
    /// Its size.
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
        let files = self.model_versions().map(|it| (&**it, Blob { digest: it.digest, bytes: it.bytes }));
        let of_models = files.chain(self.reference_blobs()).map(|(it, blob)| ((&*it.name, it.version), blob));
        of_models.chain(self.processors().versions().map(|it| ((&*it.name, it.version), it.module)))
    }

    /// The blobs that hold reference data.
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
        let set = model.references.get(&version).and_then(|all| all.get(binding));
        set.copied().or(model.versions.get(&version)?.reference)
    }
}
