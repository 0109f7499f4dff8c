//! What a query is compiled with.

use std::sync::Arc;

use embergrid_base::row::{Kind, Parameter, Parameters};
use embergrid_catalog::{Map, ModelVersion};
use embergrid_definitions::expr::{CallSite, Models};
use embergrid_types::{Error, Result, SchemaId, Timestamp, shown_name};
use serde::{Deserialize, Serialize};

use super::predictor::kind_of;
use crate::binding::Compiled;

/// The values that are the same for all nodes of a query.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Arguments {
    /// The value of `now()`.
    pub now: Timestamp,
    /// The map's schema when the query began.
    pub began_under: Option<SchemaId>,
    /// The values of the placeholders.
    pub parameters: Parameters,
    /// The values of the calls of `predict` that read no column.
    pub predicted: Vec<(CallSite, Parameter)>,
}

/// The part of the catalog that a query can name.
pub struct Context<'a> {
    /// The map after `FROM`.
    pub map: Option<&'a Map>,
    /// The bindings that score it.
    pub bindings: &'a [Arc<Compiled>],
    /// Resolves `name`, `name@alias` or `name@1`, to the same version each time.
    pub model: &'a dyn Fn(&str) -> Result<Arc<ModelVersion>>,
}

/// Resolves a model reference of a query over a map with these bindings. The bare name of a model that fills
/// a vector column stands for the version that fills it: the vectors of the highest version could not be
/// compared with the stored ones.
///
/// # Errors
/// `invalid` if several versions of that model fill vector columns.
pub fn model_reference(bindings: &[Arc<Compiled>], reference: &str) -> Result<String> {
    let fills_vector = |binding: &&Arc<Compiled>| {
        *binding.model.name == *reference
            && binding.outputs.iter().any(|it| matches!(it.kind, Kind::Vector(_)))
    };
    let mut versions = bindings.iter().filter(fills_vector).map(|binding| binding.model.version);
    let Some(version) = versions.next() else { return Ok(reference.to_owned()) };
    match versions.find(|other| *other != version) {
        Some(other) => Err(Error::invalid(format!(
            "the map has vectors of `{reference}@{version}` and of `{reference}@{other}`"
        ))
        .hint("name the version that fills the column")),
        None => Ok(format!("{reference}@{version}")),
    }
}

impl Context<'_> {
    pub(super) fn binding(&self, name: &str) -> Result<&Arc<Compiled>> {
        self.bindings.iter().find(|binding| *binding.name == *name).ok_or_else(|| {
            let names = Vec::from_iter(self.bindings.iter().map(|binding| &*binding.name));
            let error = Error::invalid(format!("the map has no binding `{}` with a model", shown_name(name)));
            if names.is_empty() { error } else { error.hint(format!("it has `{}`", names.join("`, `"))) }
        })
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
