//! Loads the models that the catalog (the cluster's replicated metadata) names, before this node switches to
//! that catalog.
//!
//! A model whose file is missing or does not load must not stop the node. It is recorded as unavailable, and
//! a background task retries it with backoff.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use embergrid_api::resource::binding::Mode;
use embergrid_catalog::{Catalog, ModelVersion};
use embergrid_control::{Control, try_blocking};
use embergrid_core::partition::{MapView, SourceBatch};
use embergrid_engine::Model;
use embergrid_types::{Backoff, Class, Error, Result};

use super::{
    Clock,
    grid::{Grid, Inner},
    processors, reference,
};
use crate::scoring::{Loaded, Models, format_of, isolate_rows, options_for};

/// Delays between attempts to load the models that are unavailable.
const RETRY: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(30));
/// The remedy for a model file that is damaged or missing.
const REDEPLOY: &str =
    "deploy the same file again, or start a node that has it: `embergrid cluster status` names the version";

/// Loads the models of the catalog that were not tried yet: from the node's blobs, or from whichever node has
/// their bytes. One that fails is unavailable, and left to [`repair`]: the node goes on with everything else.
pub(super) async fn load_missing(
    models: &Models,
    control: &Control,
    engine: &embergrid_engine::Options,
    catalog: &Catalog,
) {
    for version in catalog.model_versions() {
        let key = version.load_key();
        if models.find(&key).is_some() || models.failure(&key).is_some() {
            continue;
        }
        let loaded = match control.fetch_sized(version.digest, version.bytes).await {
            Ok(bytes) => compile(bytes, engine, version).await,
            Err(error) => Err(error.hint(REDEPLOY)),
        };
        match loaded.map_err(unavailable) {
            Ok(loaded) => drop(models.insert(key, loaded)),
            Err(error) => {
                tracing::error!(model = version.name, version = version.version, "{error}");
                models.fail(key, error);
            }
        }
    }
}

/// The error for the users of a model. It names no version, because several can share one file.
fn unavailable(cause: Error) -> Error {
    Error { class: Class::Unavailable, ..cause.within("the model cannot be loaded") }
}

/// Retries the models, the reference data and the processors that are unavailable: a node that has their
/// bytes may have come back.
pub(super) async fn repair(grid: Grid) {
    let Inner { shared, control, options, .. } = &*grid.inner;
    let mut backoff = RETRY;
    loop {
        tokio::time::sleep(backoff.next_delay(fastrand::u64(..))).await;
        let unavailable = grid.unavailable_models();
        // The operator is `|`, so that both repairs always run.
        let lacked_blobs = reference::repair(&grid).await | processors::repair(&grid).await;
        if unavailable.is_empty() && !lacked_blobs {
            backoff.reset();
        }

        for version in unavailable {
            if let Ok(loaded) = load(control, &options.engine, &version).await {
                shared.models.insert(version.load_key(), loaded);
                tracing::info!(
                    model = version.name,
                    version = version.version,
                    "the model is available again"
                );
            }
        }
    }
}

impl Grid {
    /// The model versions that this node has failed to load.
    pub fn unavailable_models(&self) -> Vec<Arc<ModelVersion>> {
        let has_failed =
            |version: &&Arc<ModelVersion>| self.inner.shared.models.failure(&version.load_key()).is_some();
        self.catalog().model_versions().filter(has_failed).cloned().collect()
    }

    /// Fails if this node has not loaded a model that must score the records of a source connector. Unlike a
    /// client, a source can wait, which keeps its backlog from being stored without scores.
    pub(super) fn require_models_for(&self, batch: &SourceBatch) -> Result<()> {
        let view = self.view();
        let map = batch.splits(&view).next().and_then(|split| view.maps.get(&split?.map));
        let awaited = map.iter().flat_map(|map| &map.bindings).filter(|binding| binding.mode == Mode::Sync);
        for binding in awaited {
            self.inner.shared.models.require(&binding.model.load_key)?;
        }
        Ok(())
    }

    /// The most writes to a map that can begin together, and still be scored in half the deadline of each of
    /// its synchronous bindings, whose scores a write waits for. The bindings share that time evenly. At
    /// least one.
    pub fn writes_within_deadline(&self, map: &MapView) -> usize {
        let awaited = || map.bindings.iter().filter(|binding| binding.mode == Mode::Sync);
        let rows = awaited().filter_map(|binding| {
            let model = self.inner.shared.models.find(&binding.model.load_key)?;
            Some(model.rows_within(binding.deadline_us / 2 / awaited().count() as u64))
        });
        rows.min().unwrap_or(usize::MAX)
    }

    /// One line that says what executes a version on this node, or why nothing does.
    pub fn describe_execution(&self, version: &ModelVersion) -> String {
        match self.loaded_model(version) {
            Ok(loaded) => loaded.model.execution().to_string(),
            Err(error) => format!("unavailable: {error}"),
        }
    }
}

/// Loads one version.
pub(super) async fn load(
    control: &Control,
    engine: &embergrid_engine::Options,
    version: &ModelVersion,
) -> Result<Loaded> {
    let bytes = control.fetch_sized(version.digest, version.bytes).await?;
    compile(bytes, engine, version).await
}

/// Compiles the file of a version for its backend.
async fn compile(bytes: Bytes, engine: &embergrid_engine::Options, version: &ModelVersion) -> Result<Loaded> {
    let engine = *engine;
    let format = format_of(version.kind);
    let backend = version.backend;
    let inputs = version.inputs.clone();

    let load = move || -> Result<Loaded> {
        let mut model = Model::load(&bytes, format, &options_for(backend, &engine)?)?;
        isolate_rows(&mut model, &inputs);
        let loaded = Loaded::new(model);
        let clock = Clock::start();
        // The model has passed this trial at its deploy. If it fails now, the rows report that.
        drop(loaded.measure(&inputs, || clock.mono_us()));
        Ok(loaded)
    };
    try_blocking("failed to load the model", load).await
}
