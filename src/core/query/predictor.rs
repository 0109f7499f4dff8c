//! A call of `predict`, compiled for one version of its model.

use std::sync::Arc;

use embergrid_base::row::{Kind, Schema};
use embergrid_catalog::{ModelVersion, Quantity};
use embergrid_definitions::expr::{Prediction, Value};
use embergrid_types::{Result, SchemaId};

use super::Context;
use crate::binding::{Compiled, OutputPlan, Scores};

/// Gathers the features of a prediction from rows, and reads its value from their scores.
#[derive(Clone, Debug)]
pub struct Predictor {
    /// The version that runs.
    pub version: Arc<ModelVersion>,
    /// The features and outputs.
    pub compiled: Arc<Compiled>,
    /// The schema that reads the rows.
    pub schema: Arc<Schema>,
}

impl Predictor {
    /// `schema` is none for a call that reads no column.
    pub(super) fn new(
        prediction: &Prediction,
        context: &Context<'_>,
        schema: Option<&Arc<Schema>>,
    ) -> Result<Self> {
        let version = (context.model)(&prediction.model)?;
        let schema = match schema {
            Some(schema) => schema.clone(),
            None => Schema::new(SchemaId::default(), Vec::new())?.into(),
        };
        let outputs = vec![plan(&prediction.output, &version)?];
        let compiled = Compiled::for_query(&schema, &version, &prediction.features, outputs)
            .map_err(|error| error.within(format_args!("the model `{}`", version.name)))?;
        Ok(Predictor { version, compiled: compiled.into(), schema })
    }

    /// The value of the call for a row with these scores.
    pub fn value(scores: &Scores) -> Value<'static> {
        scores.first().map_or(Value::Null, |score| Value::from(score.value.scalar()).into_owned())
    }
}

/// The type of the values of an output.
pub(super) fn kind_of(output: &str, version: &ModelVersion) -> Result<Kind> {
    Ok(plan(output, version)?.kind)
}

fn plan(output: &str, version: &ModelVersion) -> Result<OutputPlan> {
    Ok(OutputPlan::at(0, Quantity::select_any(output, version)?.locate(version)?, version))
}
