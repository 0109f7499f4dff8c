//! Converts the features and scores of a row into the numbers and categories that drift monitoring counts, to
//! compare them with a model's reference data.
//!
//! The features are read from the row, before nulls are replaced and categories encoded. The model's input
//! would hide too much: there an unseen category may look like null, and a row that the model rejects does
//! not appear at all.

use std::collections::BTreeSet;

use embergrid_base::row::{RowRef, Scalar};
use embergrid_catalog::ElementKind;
use embergrid_definitions::expr::{Periodicity, StepBudget};
use embergrid_types::Key;
use xxhash_rust::xxh3::xxh3_64;

use super::{
    Compiled, Score, ScoreValue,
    cast::{Element, is_nan},
    compiled::Computation,
};

/// The number of characters of a category that are kept. The rest of a longer one is replaced by a hash.
const MAX_CATEGORY_CHARS: usize = 64;

/// One feature or score of one row.
#[derive(Clone, Debug, PartialEq)]
pub enum Observation {
    /// Null, NaN, or the result of an expression or a model that failed.
    Null,
    /// A number, the Euclidean norm of a vector or a list of integers, or the size of an image in bytes. It
    /// has only 32 bits, so that 0.1 is the same number whether it comes from a file, an `f32` column or an
    /// `f64` column.
    Number(f32),
    /// A text, a value that the model knows by a code, or a predicted class.
    Category(String),
}

impl From<&Score> for Observation {
    fn from(score: &Score) -> Self {
        let convert = match score.value {
            ScoreValue::F32(_) | ScoreValue::F64(_) | ScoreValue::Vector(_) => as_number,
            _ => as_text,
        };
        convert(score.value.scalar()).unwrap_or(Observation::Null)
    }
}

impl Compiled {
    /// The features of a row in the model's order, and then its `scores` in the order of
    /// [`Compiled::outputs`]. `scores` is empty if the model rejected the row.
    pub fn observe(&self, row: &RowRef<'_>, key: &Key, scores: &[Score]) -> Vec<Observation> {
        let steps = StepBudget::for_row();
        let features: usize = self.inputs.iter().map(|input| input.features.len()).sum();
        let mut observations = Vec::with_capacity(features + self.outputs.len());

        for input in &self.inputs {
            for feature in &input.features {
                let convert: fn(Scalar<'_>) -> Option<Observation> = match feature.source {
                    Computation::Category { .. } => as_coded_category,
                    _ if input.kind == ElementKind::Str => as_text,
                    _ => as_number,
                };
                let observation = feature.source.read(row, key, &steps, convert).flatten();
                observations.push(observation.unwrap_or(Observation::Null));
            }
        }

        for output in 0..self.outputs.len() {
            observations.push(scores.get(output).map_or(Observation::Null, Observation::from));
        }
        observations
    }

    /// The names of the features that are periodic functions of timestamps, such as the hour of the day.
    /// Their distribution changes by design, so that is no drift.
    pub fn periodic_features(&self, columns: &Periodicity) -> BTreeSet<String> {
        let features = self.inputs.iter().flat_map(|input| &input.features);
        let periodic = features.filter(|feature| is_periodic(&feature.source, columns));
        periodic.map(|feature| feature.name.to_string()).collect()
    }
}

fn is_periodic(source: &Computation, columns: &Periodicity) -> bool {
    match source {
        Computation::Column(column) | Computation::Vector { column, .. } => {
            columns.is_periodic_column(*column)
        }
        Computation::Expression(expression) => columns.is_periodic(expression),
        Computation::Category { of, .. } | Computation::List { of, .. } => is_periodic(of, columns),
    }
}

/// Observes a value as a number. Returns `None` for null and NaN.
fn as_number(value: Scalar<'_>) -> Option<Observation> {
    let number = match value {
        Scalar::Vector(vector) => norm(vector.iter()),
        // The reference data of an input of floats was read as vectors, and has to be comparable.
        Scalar::List(list) => norm(list.integers().map(|integer| integer as f32)),
        Scalar::Bytes(bytes) => bytes.len() as f32,
        value => value.as_f32()?,
    };
    (!number.is_nan()).then_some(Observation::Number(number))
}

fn norm(elements: impl Iterator<Item = f32>) -> f32 {
    elements.map(|element| element * element).sum::<f32>().sqrt()
}

/// Observes a value as the category of its text. Returns `None` for null, and for a list.
fn as_text(value: Scalar<'_>) -> Option<Observation> {
    let text = String::cast(value)?;
    let category = match text.char_indices().nth(MAX_CATEGORY_CHARS) {
        Some((end, _)) => format!("{}..{:016x}", &text[..end], xxh3_64(text.as_bytes())),
        None => text,
    };
    Some(Observation::Category(category))
}

/// Observes a value that the model knows by a code. `1`, `1.0` and `true` have the same code, so they become
/// the same category.
fn as_coded_category(value: Scalar<'_>) -> Option<Observation> {
    if is_nan(value) {
        return None;
    }
    match value {
        Scalar::Str(_) | Scalar::I64(_) => as_text(value),
        _ => Some(Observation::Category(value.as_f64()?.to_string())),
    }
}
