//! Scores rows that the caller brings, without storing them. The HTTP and gRPC handlers first select a model
//! version, and then pass their rows. This file checks the caller's permission; the grid runs the model.

use std::sync::Arc;

use bytes::Bytes;
use embergrid_base::row::Schema;
use embergrid_catalog::{Action, ModelVersion};
use embergrid_core::binding::Scores;
use embergrid_types::{Result, unversioned};

use crate::{access::Caller, service::Service};

impl Service {
    /// Selects a version for [`predict`](Self::predict) by `name`, `name@alias` or `name@1`.
    pub fn model_to_predict(&self, caller: &Caller, reference: &str) -> Result<Arc<ModelVersion>> {
        caller.check("Grid/Predict", Action::Predict(unversioned(reference)))?;
        self.grid.catalog().select_model(reference).cloned()
    }

    /// Scores rows that are packed by `schema`. It may score only a prefix of them: call it again with the
    /// rest. Errors number the rows from `first_row`.
    pub async fn predict(
        &self,
        caller: &Caller,
        model: &Arc<ModelVersion>,
        schema: Arc<Schema>,
        rows: Vec<Bytes>,
        first_row: u64,
    ) -> Result<Vec<Scores>> {
        caller.check("Grid/Predict", Action::Predict(&model.name))?;
        self.grid.predict(model, schema, rows, first_row).await
    }
}
