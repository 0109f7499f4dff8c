//! The registry of the models that this node has loaded, shared by all threads that score.
//!
//! It also holds their reference data: a sample that is deployed with a model, to which explanations and
//! drift reports compare. Failures to load are kept too, so that a request gets the real reason.

use std::{
    collections::{BTreeSet, HashMap},
    sync::{Arc, RwLock},
};

use embergrid_catalog::LoadKey;
use embergrid_core::{
    binding::ModelKey,
    drift::{Background, Reference},
};
use embergrid_types::{Digest, Error, Result};

use super::Loaded;

/// The loaded models, by file and backend.
#[derive(Debug, Default)]
pub struct Models {
    loaded: RwLock<HashMap<LoadKey, Arc<Loaded>>>,
    /// The errors of the models that failed to load.
    failures: RwLock<HashMap<LoadKey, Error>>,
    /// Reference data by digest, or why it failed to load. Versions that share a file may differ in it.
    references: parking_lot::RwLock<HashMap<Digest, Result<Arc<Reference>>>>,
}

impl Models {
    /// Adds a model, unless one with this key is loaded already.
    pub fn insert(&self, key: LoadKey, loaded: Loaded) -> Arc<Loaded> {
        let mut held = self.loaded.write().unwrap_or_else(std::sync::PoisonError::into_inner);
        held.entry(key).or_insert_with(|| Arc::new(loaded)).clone()
    }

    /// Records why a model cannot be loaded. It is the error of every use until the model is inserted.
    pub fn fail(&self, key: LoadKey, error: Error) {
        self.failures.write().unwrap_or_else(std::sync::PoisonError::into_inner).insert(key, error);
    }

    /// The load error of a model that is not loaded.
    pub fn failure(&self, key: &LoadKey) -> Option<Error> {
        let failures = self.failures.read().unwrap_or_else(std::sync::PoisonError::into_inner);
        let error = failures.get(key)?;
        if self.find(key).is_some() {
            return None;
        }
        Some(error.clone())
    }

    /// The size of all loaded models, in bytes.
    pub fn size(&self) -> usize {
        let loaded = self.loaded.read().unwrap_or_else(std::sync::PoisonError::into_inner);
        loaded.values().map(|loaded| loaded.model.size()).sum()
    }

    /// The model of that key.
    pub fn find(&self, key: &LoadKey) -> Option<Arc<Loaded>> {
        self.loaded.read().unwrap_or_else(std::sync::PoisonError::into_inner).get(key).cloned()
    }

    /// Returns the model with this key, or the reason why it is unavailable.
    pub fn require(&self, key: &LoadKey) -> Result<Arc<Loaded>> {
        let not_loaded = || Error::unavailable(format!("model {} is not loaded on this node", key.digest));
        self.find(key).ok_or_else(|| self.failure(key).unwrap_or_else(not_loaded))
    }

    /// The rows that explanations of a version compare with; `None` if it was deployed without reference
    /// data.
    pub fn background(&self, model: &ModelKey) -> Result<Option<Arc<Background>>> {
        let Some(digest) = model.reference else { return Ok(None) };
        Ok(self.reference(digest)?.background.clone())
    }

    /// Returns reference data, or the reason why it is unavailable.
    pub fn reference(&self, digest: Digest) -> Result<Arc<Reference>> {
        let not_loaded = || Err(Error::unavailable("the reference data is not loaded on this node"));
        self.references.read().get(&digest).cloned().unwrap_or_else(not_loaded)
    }

    /// The digests of all reference data that this node has tried to load.
    pub fn references(&self) -> BTreeSet<Digest> {
        self.references.read().keys().copied().collect()
    }

    /// Records the outcome of loading reference data.
    pub fn insert_reference(&self, digest: Digest, loaded: Result<Reference>) {
        self.references.write().insert(digest, loaded.map(Arc::new));
    }

    /// Drops reference data.
    pub fn remove_reference(&self, digest: Digest) {
        self.references.write().remove(&digest);
    }

    /// Drops all models that `keep` rejects, and returns their number.
    pub fn retain(&self, keep: impl Fn(&LoadKey) -> bool) -> usize {
        self.failures.write().unwrap_or_else(std::sync::PoisonError::into_inner).retain(|key, _| keep(key));
        let mut held = self.loaded.write().unwrap_or_else(std::sync::PoisonError::into_inner);
        let before = held.len();
        held.retain(|key, _| keep(key));
        before - held.len()
    }
}
