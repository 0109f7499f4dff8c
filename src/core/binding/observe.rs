//! Features and scores as drift monitoring sees them.
//!
//! The values are read before nulls are replaced and categories encoded. In a model's input, an unseen
//! category may look like null, and a row that the model refuses does not appear at all.

use std::collections::BTreeSet;

use embergrid_base::row::{RowRef, Scalar};
use embergrid_catalog::ElementKind;
use embergrid_definitions::expr::{Periodicity, StepBudget};
use embergrid_types::Key;
use xxhash_rust::xxh3::xxh3_64;

use super::{
    Compiled, Score, ScoreValue,
    cast::{Element, is_nan},
    compiled::Source,
};

/// The rest of a longer category is replaced by a hash.
const MAX_CATEGORY_CHARS: usize = 64;

/// One feature or score of one row.
#[derive(Clone, Debug, PartialEq)]
pub enum Observation {
    /// Null, NaN, or the result of an expression or a model that failed.
    Null,
    /// A number, the Euclidean norm of a vector, or the bytes of an image. In 32 bits, 0.1 is the same from a
    /// file and from any column.
    Number(f32),
    /// A text, a value that the model knows by a code, or a predicted class.
    Category(String),
}

impl From<&Score> for Observation {
    fn from(score: &Score) -> Self {
        let convert = match score.value {
            ScoreValue::F32(_) | ScoreValue::F64(_) | ScoreValue::Vector(_) => number,
            _ => text,
        };
        convert(score.value.scalar()).unwrap_or(Observation::Null)
    }
}

impl Compiled {
    /// The features of a row in the model's order, and then its `scores` in the order of
    /// [`Compiled::outputs`]. `scores` is empty if the model refused the row.
    pub fn observe(&self, row: &RowRef<'_>, key: &Key, scores: &[Score]) -> Vec<Observation> {
        let steps = &StepBudget::for_row();
        let features = self.inputs.iter().flat_map(|input| {
            let convert = if input.kind == ElementKind::Str { text } else { number };
            input.features.iter().map(move |feature| read(&feature.source, row, key, steps, convert))
        });
        let scores = (0..self.outputs.len()).map(|at| scores.get(at).map(Observation::from));
        features.chain(scores).map(|value| value.unwrap_or(Observation::Null)).collect()
    }

    /// The names of the features that are periodic functions of timestamps.
    pub fn periodic_features(&self, columns: &Periodicity) -> BTreeSet<String> {
        let features = self.inputs.iter().flat_map(|input| &input.features);
        features.filter(|it| is_periodic(&it.source, columns)).map(|it| it.name.to_string()).collect()
    }
}

fn is_periodic(source: &Source, columns: &Periodicity) -> bool {
    match source {
        Source::Column(column) | Source::Vector { column, .. } => columns.is_periodic_column(*column),
        Source::Expression(expression) => columns.is_periodic(expression),
        Source::Category { of, .. } => is_periodic(of, columns),
    }
}

type Convert = fn(Scalar<'_>) -> Option<Observation>;

fn read(
    source: &Source,
    row: &RowRef<'_>,
    key: &Key,
    steps: &StepBudget,
    convert: Convert,
) -> Option<Observation> {
    let convert = if matches!(source, Source::Category { .. }) { coded } else { convert };
    source.read(row, key, steps, convert)?
}

fn number(value: Scalar<'_>) -> Option<Observation> {
    let number = match value {
        Scalar::Vector(vector) => vector.iter().map(|element| element * element).sum::<f32>().sqrt(),
        Scalar::Bytes(bytes) => bytes.len() as f32,
        value => value.as_f32()?,
    };
    (!number.is_nan()).then_some(Observation::Number(number))
}

fn text(value: Scalar<'_>) -> Option<Observation> {
    let text = String::cast(value)?;
    Some(Observation::Category(match text.char_indices().nth(MAX_CATEGORY_CHARS) {
        Some((end, _)) => format!("{}..{:016x}", &text[..end], xxh3_64(text.as_bytes())),
        None => text,
    }))
}

/// For a code, `1`, `1.0` and `true` are the same category.
fn coded(value: Scalar<'_>) -> Option<Observation> {
    match value {
        _ if is_nan(value) => None,
        Scalar::Str(_) | Scalar::I64(_) => text(value),
        _ => Some(Observation::Category(value.as_f64()?.to_string())),
    }
}
