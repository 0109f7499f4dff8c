//! Stored rows, whose columns are read by name.

use std::sync::Arc;

use bytes::Bytes;
use serde::de::DeserializeOwned;

use super::score::{Binding, Unscored};
use embergrid_base::{
    row::{self, RowRef, Schema},
    types::{Error, Result, RowVersion},
};

/// A stored value: a row of a feature map, or the bytes of a plain one.
#[derive(Clone, Debug)]
pub struct Row {
    /// The row's version: every write changes it.
    pub version: RowVersion,
    /// The origin of the row's scores.
    pub lineage: Vec<Lineage>,
    /// Why scores of the row are null.
    pub unscored: Vec<Unscored>,
    value: Bytes,
    schema: Option<Arc<Schema>>,
}

/// The origin of a stored score.
#[derive(Clone, Debug)]
pub struct Lineage {
    /// The binding that stored it.
    pub binding: Arc<Binding>,
    /// The version of the model that computed it; 0 if the model has refused the row.
    pub model_version: u32,
    /// The version of the row that was scored. Later writes that changed no input have kept the score.
    pub row_version: RowVersion,
}

impl Lineage {
    /// The model and its version, as `name@1`; none if the model has refused the row.
    pub fn model(&self) -> Option<String> {
        (self.model_version > 0).then(|| format!("{}@{}", self.binding.model, self.model_version))
    }
}

impl Row {
    pub(super) fn new(
        version: RowVersion,
        value: Bytes,
        lineage: Vec<Lineage>,
        unscored: Vec<Unscored>,
        schema: Option<Arc<Schema>>,
    ) -> Self {
        Row { version, lineage, unscored, value, schema }
    }

    /// The packed row, or a plain map's bytes.
    pub fn bytes(&self) -> &Bytes {
        &self.value
    }

    /// The columns. Fails for a plain map.
    pub fn columns(&self) -> Result<RowRef<'_>> {
        let schema = self
            .schema
            .as_deref()
            .ok_or_else(|| Error::invalid("the map is plain: its values have no columns"))?;
        RowRef::new(schema, &self.value)
    }

    /// Reads the columns into a struct, by name. Fails for a plain map.
    pub fn decode<T: DeserializeOwned>(&self) -> Result<T> {
        row::from_row(self.columns()?)
    }
}
