//! Decides which columns of a file fill which inputs of a model that runs locally.
//!
//! The plan is made once per file. Columns are matched by the feature names in the model's manifest or in the
//! model itself. If there are none, a model that takes one matrix gets the columns in the order of the CSV
//! header.

use embergrid_catalog::{InputSignature, NullPolicy};
use embergrid_core::binding::Codes;
use embergrid_engine::{DType, Dim, Missing, Port};
use embergrid_node::scoring::{Signature, find_feature};
use embergrid_types::{CategoryValues, Error, Result, nearest};

use super::super::local::Local;

/// The mapping from the values of a row to the model's inputs.
#[derive(Debug)]
pub(super) struct Plan {
    pub(super) inputs: Vec<Input>,
    /// The rows that are run together.
    pub(super) batch_rows: usize,
}

/// One input of the model.
#[derive(Debug)]
pub(super) struct Input {
    pub(super) port: Port,
    pub(super) features: Vec<Feature>,
    pub(super) null: NullPolicy,
    /// The text that stands for null.
    pub(super) missing: Option<String>,
    /// The dimensions of a row, if there are several.
    pub(super) shape: Vec<usize>,
}

/// One element of an input.
#[derive(Debug)]
pub(super) struct Feature {
    pub(super) name: String,
    /// Its place in a CSV line.
    pub(super) cell: usize,
    /// Whether its values are strings. Images are base64.
    pub(super) is_text: bool,
    pub(super) codes: Option<Codes>,
}

impl Plan {
    /// Plans for a CSV file with this `header`, or for JSON objects if it is `None`. Unnamed columns are not
    /// features.
    pub(super) fn new(local: &Local, header: Option<&[String]>) -> Result<Self> {
        let ports = local.model.inputs();
        let by_name = Signature::of(&local.model, local.manifest.as_ref()).and_then(|signature| {
            let input = |(port, InputSignature { features, null, missing, shape, .. }): (&Port, _)| {
                Ok(Input {
                    port: port.clone(),
                    features: self::features(local, port, &features, header)?,
                    null,
                    missing,
                    shape,
                })
            };
            ports.iter().zip(signature.inputs).map(input).collect()
        });

        let names: Vec<String> =
            header.into_iter().flatten().filter(|name| !name.is_empty()).cloned().collect();
        let summary = local.model.summary();
        let is_open = !local.names_features() && summary.features.is_empty();
        let inputs = match (by_name, ports) {
            (Ok(inputs), _) => inputs,
            // A single matrix with unnamed columns: a header of the same width is used in its order.
            (Err(_), [port]) if is_open && port.shape.last() == Some(&Dim::Fixed(names.len())) => {
                let null = if summary.missing == [Some(Missing::Nan)] {
                    NullPolicy::Nan
                } else {
                    NullPolicy::Reject
                };
                vec![Input {
                    port: port.clone(),
                    features: features(local, port, &names, header)?,
                    null,
                    missing: None,
                    shape: Vec::new(),
                }]
            }
            (Err(error), _) => return Err(error),
        };
        Ok(Plan { inputs, batch_rows: if local.model.runs_row_by_row() { 1 } else { super::ROWS } })
    }
}

/// Describes the features of one input, and finds each in the CSV header if there is one.
fn features(local: &Local, port: &Port, names: &[String], header: Option<&[String]>) -> Result<Vec<Feature>> {
    let feature = |(at, name): (usize, &String)| {
        let categories = local.model.summary().categories.get(at).and_then(Option::as_ref);
        let cell = match header {
            Some(header) => cell(name, header)?,
            None => 0,
        };
        let is_text = match categories {
            Some(known) => matches!(known.values, CategoryValues::Texts(_)),
            None => matches!(port.dtype, DType::Str | DType::Bytes),
        };
        Ok(Feature {
            name: header.map_or(name, |header| &header[cell]).clone(),
            cell,
            is_text,
            codes: categories.map(Codes::new),
        })
    };
    names.iter().enumerate().map(feature).collect()
}

/// The index of a column in a header.
pub(super) fn cell(name: &str, header: &[String]) -> Result<usize> {
    let names = header.iter().map(String::as_str);
    find_feature(name, names.clone()).ok_or_else(|| {
        let error = Error::invalid(format!("there is no column `{name}`"));
        match nearest(name, names) {
            Some(near) => error.hint(format!("the nearest is `{near}`")),
            None => error,
        }
    })
}
