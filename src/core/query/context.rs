//! The inputs of a query's compilation, apart from its text.
//!
//! Each node compiles the query by itself, and all must arrive at the same plan. So the values that could
//! differ between them travel with the query as [`Arguments`]. The [`Context`] resolves the names of models
//! and of bindings, which tie a model to a map and store its scores there.

use std::sync::Arc;

use embergrid_base::row::{Kind, Parameter, Parameters};
use embergrid_catalog::{Map, ModelVersion};
use embergrid_definitions::expr::{CallSite, Models};
use embergrid_types::{Error, Result, SchemaId, Timestamp, shown_name};
use serde::{Deserialize, Serialize};

use super::{EntityWindows, predictor::kind_of};
use crate::binding::Compiled;

/// The values that are the same for all nodes of a query.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Arguments {
    /// The value of `now()`.
    pub now: Timestamp,
    /// The map's schema when the query began. Columns that are added later do not change its meaning, as they
    /// would for `SELECT *`.
    pub began_under: Option<SchemaId>,
    /// The values of the placeholders.
    pub parameters: Parameters,
    /// The values of the calls of `predict` that read no column. They are run only once, before the query.
    pub predicted: Vec<(CallSite, Parameter)>,
    /// The seed of `random()`.
    pub seed: u64,
}

/// The part of the catalog that a query can name.
pub struct Context<'a> {
    /// The map after `FROM`.
    pub map: Option<&'a Map>,
    /// The bindings that score that map.
    pub bindings: &'a [Arc<Compiled>],
    /// The windows of each of the statement's joins, in their order.
    pub joined: &'a [Arc<EntityWindows>],
    /// Resolves `name`, `name@alias` or `name@1`, to the same version each time.
    pub model: &'a dyn Fn(&str) -> Result<Arc<ModelVersion>>,
}

/// Pins the version of a model that a query names, if the bindings of its map call for that.
///
/// A bare name usually stands for the model's highest version. But if the model fills a vector column, the
/// name stands for the version that fills it, because the vectors of another version could not be compared
/// with the stored ones. Any other reference is returned as it is.
///
/// # Errors
/// `invalid` if several versions of that model fill vector columns.
pub fn model_reference(bindings: &[Arc<Compiled>], reference: &str) -> Result<String> {
    let fills_vector = |binding: &&Arc<Compiled>| {
        *binding.model.name == *reference
            && binding.outputs.iter().any(|output| matches!(output.kind, Kind::Vector(_)))
    };
    let mut versions = bindings.iter().filter(fills_vector).map(|binding| binding.model.version);
    let Some(version) = versions.next() else { return Ok(reference.to_owned()) };

    if let Some(other) = versions.find(|other| *other != version) {
        return Err(Error::invalid(format!(
            "the map has vectors of `{reference}@{version}` and of `{reference}@{other}`"
        ))
        .hint("name the version that fills the column"));
    }
    Ok(format!("{reference}@{version}"))
}

impl Context<'_> {
    /// The map's binding of this name, or an error that lists those it has.
    pub(super) fn binding(&self, name: &str) -> Result<&Arc<Compiled>> {
        if let Some(binding) = self.bindings.iter().find(|binding| *binding.name == *name) {
            return Ok(binding);
        }

        let error = Error::invalid(format!("the map has no binding `{}` with a model", shown_name(name)));
        if self.bindings.is_empty() {
            return Err(error);
        }
        let names: Vec<&str> = self.bindings.iter().map(|binding| &*binding.name).collect();
        Err(error.hint(format!("it has `{}`", names.join("`, `"))))
    }
}

impl Models for Context<'_> {
    fn signature(&self, model: &str, output: &str) -> Result<(Vec<String>, Kind)> {
        let version = (self.model)(model)?;
        let features = version.inputs.iter().flat_map(|input| &input.features);
        Ok((features.cloned().collect(), kind_of(output, &version)?))
    }

    fn require_binding(&self, name: &str) -> Result<()> {
        self.binding(name).map(drop)
    }
}
