//! Explains the scores of stored rows, and of rows that the caller brings.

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

    /// Explains the score in a column of a stored row, by default its only one, with the revision that
    /// computed it.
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
