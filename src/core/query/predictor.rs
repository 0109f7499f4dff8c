//! A call of `predict`, compiled for one version of its model.

use std::sync::Arc;

use super::Context;
use crate::{
    binding::{Compiled, OutputPlan, Scores},
    catalog::{ModelVersion, Quantity},
    expr::{Prediction, Value},
};
use embergrid_base::{
    row::{Kind, Schema},
    types::{Result, SchemaId},
};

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
        let outputs = outputs(&prediction.output, &version)?;
        let compiled = Compiled::for_query(&schema, &version, &prediction.features, outputs)
            .map_err(|error| error.within(format_args!("the model `{}`", version.name)))?;
        Ok(Predictor { version, compiled: compiled.into(), schema })
    }

    /// The value of the call for a row with these scores.
    pub fn value(scores: &Scores) -> Value<'static> {
        match scores.as_slice() {
            [only] => Value::from(only.value.scalar()).into_owned(),
            all => {
                let elements = all.iter().map(|score| score.value.scalar().as_f32().unwrap_or(f32::NAN));
                Value::Vector(elements.flat_map(f32::to_le_bytes).collect())
            }
        }
    }
}

/// The type of the values of an output.
pub(super) fn kind_of(output: &str, version: &ModelVersion) -> Result<Kind> {
    Ok(match outputs(output, version)?.as_slice() {
        [only] => only.kind,
        all => Kind::Vector(all.len() as u32),
    })
}

fn outputs(output: &str, version: &ModelVersion) -> Result<Vec<OutputPlan>> {
    let plan = |(column, location)| OutputPlan::at(column, location, version);
    Ok(Quantity::locate_all(output, version)?.into_iter().enumerate().map(plan).collect())
}
