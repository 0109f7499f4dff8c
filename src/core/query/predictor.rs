//! A call of `predict('model', 'output', feature => expression, ..)` in a query, compiled for one version of
//! its model.
//!
//! The call is planned like a *binding*, which scores the rows of a map as they are written, so the node can
//! run it as it runs any model. Its single score becomes a value in the query, and is not stored.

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
    /// The model version that runs.
    pub version: Arc<ModelVersion>,
    /// The plan for the features and the output.
    pub compiled: Arc<Compiled>,
    /// The schema that reads the rows.
    pub schema: Arc<Schema>,
}

impl Predictor {
    /// Compiles a call over rows of `schema`. That is `None` for a call that reads no column, which runs on a
    /// row without any.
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

        let outputs = vec![plan_output(&prediction.output, &version)?];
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
    Ok(plan_output(output, version)?.kind)
}

/// Finds an output by its name, such as `probabilities.fraud`. The score goes into no column, so the plan's
/// column is a placeholder.
fn plan_output(output: &str, version: &ModelVersion) -> Result<OutputPlan> {
    let quantity = Quantity::select_any(output, version)?;
    let location = quantity.locate(version)?;
    Ok(OutputPlan::at(0, location, version))
}
