//! The models that the catalog names, loaded here before this node serves by it.

use crate::{
    control::Control,
    scoring::{Loaded, Models, format_of},
};
use embergrid_base::types::{Error, Result};
use embergrid_core::catalog::{Catalog, ModelVersion};
use embergrid_engine::Model;

/// What a model that was not tried here is assumed to cost until it has run, in nanoseconds a row.
const UNKNOWN_ROW_COST_NS: u64 = 10_000;

/// Loads every model of the catalog that is not loaded: from the node's blobs, or from whichever node has its bytes.
pub(super) async fn load_missing(
    models: &Models,
    control: &Control,
    engine: &embergrid_engine::Options,
    catalog: &Catalog,
) -> Result<()> {
    for version in catalog.model_versions() {
        if models.find(&version.digest).is_some() {
            continue;
        }
        let loaded = load(control, engine, version).await;
        let loaded = loaded
            .map_err(|error| error.within(format_args!("model {}@{}", version.name, version.version)))?;
        models.insert(version.digest, loaded);
    }
    Ok(())
}

async fn load(
    control: &Control,
    engine: &embergrid_engine::Options,
    version: &ModelVersion,
) -> Result<Loaded> {
    let bytes = control.fetch_sized(version.digest, version.bytes).await?;
    let (engine, format) = (*engine, format_of(version.kind));
    let model = tokio::task::spawn_blocking(move || Model::load(&bytes, format, &engine))
        .await
        .map_err(|error| Error::internal(format!("loading failed: {error}")))??;
    Ok(Loaded::new(model, UNKNOWN_ROW_COST_NS))
}
