//! The model repository, which is the catalog, and the statistics of its models.

use std::sync::Arc;

use super::select;
use crate::server::access::Caller;
use embergrid_base::types::{Error, Result};
use embergrid_client::wire::inference::{
    InferStatistics, ModelStatistics, ModelStatisticsResponse, StatisticDuration,
    repository_index_response::ModelIndex,
};
use embergrid_core::catalog::{Action, ModelVersion};
use embergrid_node::{runtime::Grid, telemetry::ModelTotals};

/// The versions that the caller may see.
fn visible(grid: &Grid, caller: &Caller) -> Vec<Arc<ModelVersion>> {
    grid.catalog()
        .model_versions()
        .filter(|model| caller.may(Action::DescribeModel(&model.name)))
        .cloned()
        .collect()
}

pub(in crate::server) fn index(grid: &Grid, caller: &Caller, only_ready: bool) -> Vec<ModelIndex> {
    let entry = |model: Arc<ModelVersion>| {
        let (state, reason) = match grid.loaded_model(&model) {
            Ok(_) => ("READY", String::new()),
            Err(_) if only_ready => return None,
            Err(error) => ("UNAVAILABLE", error.message.into_owned()),
        };
        Some(ModelIndex {
            name: model.name.clone(),
            version: model.version.to_string(),
            state: state.to_owned(),
            reason,
        })
    };
    visible(grid, caller).into_iter().filter_map(entry).collect()
}

/// Succeeds if this node can run the version.
pub(in crate::server) fn check_ready(grid: &Grid, name: &str, version: &str) -> Result<()> {
    grid.loaded_model(&*select(grid, name, version)?).map(drop)
}

/// Every deployed version is loaded already.
pub(in crate::server) fn load(grid: &Grid, name: &str, has_parameters: bool) -> Result<()> {
    check_ready(grid, name, "")?;
    if has_parameters {
        return Err(Error::invalid("a load cannot replace the configuration or the files of a model")
            .hint("deploy the next version: `embergrid model deploy`"));
    }
    Ok(())
}

/// Why a model is not unloaded. Clients expect that a load undoes it, which is not true of a removal.
pub(in crate::server) fn refuse_unload(grid: &Grid, name: &str) -> Error {
    select(grid, name, "").err().unwrap_or_else(|| {
        Error::conflict("a deployed model stays loaded").hint("`embergrid model remove` removes it for good")
    })
}

/// An empty name stands for all models, an empty version for all of a model.
pub(in crate::server) fn statistics(
    grid: &Grid,
    caller: &Caller,
    name: &str,
    version: &str,
) -> Result<ModelStatisticsResponse> {
    let models = match (name, version) {
        ("", _) => visible(grid, caller),
        (_, "") if !name.contains('@') => grid.catalog().model(name)?.versions().values().cloned().collect(),
        _ => vec![select(grid, name, version)?],
    };
    Ok(ModelStatisticsResponse {
        model_stats: models.iter().map(|model| statistics_of(grid, model)).collect(),
    })
}

fn statistics_of(grid: &Grid, model: &ModelVersion) -> ModelStatistics {
    let ModelTotals { rows, failed_rows, runs, queue_us, infer_us } =
        grid.metrics().model(&model.name, model.version).totals();
    let duration = |count, us: u64| Some(StatisticDuration { count, ns: us.saturating_mul(1_000) });
    ModelStatistics {
        name: model.name.clone(),
        version: model.version.to_string(),
        inference_count: rows,
        execution_count: runs,
        inference_stats: Some(InferStatistics {
            success: duration(runs, queue_us + infer_us),
            fail: duration(failed_rows, 0),
            queue: duration(runs, queue_us),
            compute_input: duration(runs, 0),
            compute_infer: duration(runs, infer_us),
            compute_output: duration(runs, 0),
            cache_hit: duration(0, 0),
            cache_miss: duration(0, 0),
        }),
    }
}
