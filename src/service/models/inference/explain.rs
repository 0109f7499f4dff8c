//! Explains a score, by how much each feature has contributed to it: for a stored row, or for rows that the
//! caller brings. This file checks the caller's permissions; the grid computes the explanation.

use std::sync::Arc;

use embergrid_api::report::explanation::Explanation;
use embergrid_catalog::{Action, ModelVersion};
use embergrid_core::partition::MapView;
use embergrid_node::runtime::RowsToExplain;
use embergrid_types::{Key, Result, unversioned};

use crate::{access::Caller, service::Service};

impl Service {
    /// Selects a version for [`explain`](Self::explain) by `name`, `name@alias` or `name@1`.
    pub fn model_to_explain(&self, caller: &Caller, reference: &str) -> Result<Arc<ModelVersion>> {
        caller.check("Grid/Explain", Action::Predict(unversioned(reference)))?;
        self.grid.catalog().select_model(reference).cloned()
    }

    /// Explains rows that are not stored. It may explain only a prefix of them: call it again with the rest.
    pub async fn explain(
        &self,
        caller: &Caller,
        model: &Arc<ModelVersion>,
        rows: RowsToExplain,
    ) -> Result<Explanation> {
        caller.check("Grid/Explain", Action::Predict(&model.name))?;
        self.grid.explain(model.clone(), rows).await
    }

    /// Explains the score in `column` of a stored row, by default its only score. It uses the model version
    /// and the features that have computed that score, even if they have been replaced since.
    pub async fn explain_row(
        &self,
        caller: &Caller,
        map: &Arc<MapView>,
        key: &Key,
        column: Option<String>,
    ) -> Result<Explanation> {
        caller.check("Grid/ExplainRow", Action::Read(&map.map.name))?;
        let record = self.get(caller, map, key).await?;
        self.grid.explain_record(self.latest(map), record, column).await
    }
}
