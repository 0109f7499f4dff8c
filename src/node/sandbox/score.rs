//! The request with which an entry processor, a user's WebAssembly module, asks a model for a score.
//!
//! The processor passes named features, but the scoring code reads packed rows. So [`ScoreRequest::prepare`]
//! infers a schema from the given values, and packs them into a row of it.

use std::collections::BTreeMap;

use embergrid_base::row::{Builder, Column, Kind, Observed, Scalar, Schema};
use embergrid_catalog::{ModelVersion, Quantity};
use embergrid_core::binding::{Compiled, OutputPlan};
use embergrid_types::{Class, Error, Result, SchemaId};
use rmpv::ValueRef;

use super::msgpack;

/// One output of a model for one row of features.
#[derive(Debug)]
pub struct ScoreRequest {
    /// `name@alias`, `name@1`, or `name` for the highest version.
    pub model: String,
    /// The name of the model's output, such as `probabilities.fraud`.
    output: String,
    /// A MessagePack map from names to values.
    features: Vec<u8>,
}

impl ScoreRequest {
    pub(super) fn read(bytes: &[u8]) -> Result<Self> {
        let request = msgpack::decode(bytes)?;
        let Some([model, output, features]) = request.as_array().map(Vec::as_slice) else {
            return Err(Error::invalid(
                "`get_score` takes an array of the model, the output and the features",
            ));
        };
        Ok(ScoreRequest {
            model: msgpack::text(model)?.to_owned(),
            output: msgpack::text(output)?.to_owned(),
            features: msgpack::encode(features),
        })
    }

    /// The bytes of its features.
    pub fn size(&self) -> usize {
        self.features.len()
    }

    /// Returns what the scoring code needs: a plan that feeds the model and picks the requested output, a
    /// schema for the features, and the features as a packed row. Members that are not features are ignored.
    ///
    /// # Errors
    /// `invalid` if a feature has a wrong type. `not_found` if one is missing, or the model has no such
    /// output; that class of error pauses a job that runs the processor over many rows.
    pub fn prepare(&self, model: &ModelVersion) -> Result<(Compiled, Schema, Vec<u8>)> {
        let features = msgpack::decode(&self.features)?;
        let values: BTreeMap<_, _> = msgpack::members(&features)?.into_iter().collect();

        let mut columns = BTreeMap::new();
        for input in &model.inputs {
            for (at, name) in input.features.iter().enumerate() {
                let missing = || {
                    Error::not_found(format!("the feature `{name}` is not given"))
                        .hint("pass null for a missing value")
                };
                let value = values.get(name.as_str()).ok_or_else(missing)?;
                let kind = column_kind(value, input.feature_kind(at))?;
                columns.insert(name, Column::new(name, kind).nullable());
            }
        }

        let schema = Schema::new(SchemaId(0), columns.into_values().collect())?;
        let mut row = Builder::new(&schema);
        for (name, value) in values {
            if let Some(column) = schema.column(name) {
                msgpack::set_column(&mut row, column, value)?;
            }
        }
        let row = row.finish()?;

        let mut plan = Compiled::unbound(&schema, model)?;
        let location = Quantity::select(&self.output, model)
            .and_then(|quantity| quantity.locate(model))
            .map_err(|error| Error { class: Class::NotFound, ..error })?;
        plan.outputs = vec![OutputPlan::at(0, location, model)];
        Ok((plan, schema, row))
    }
}

/// Infers the type of the column for a value that the model reads as `input`.
fn column_kind(value: &ValueRef<'_>, input: Kind) -> Result<Kind> {
    let mut observed = Observed::default();
    match (value, msgpack::to_scalar(value)) {
        (ValueRef::Array(elements), _) => observed.add(Kind::of_array(input, elements.len() as u32)),
        (_, Some(Scalar::I64(integer))) => observed.add_integer(integer),
        (_, scalar) => {
            if let Some(kind) = scalar.and_then(|scalar| scalar.kind()) {
                observed.add(kind);
            }
        }
    }
    observed.feature_kind(input)
}
