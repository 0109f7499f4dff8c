//! Background data for explanations: the typical rows that an explained row is compared with.
//!
//! A contribution says how much a feature moves the score away from that of a typical row. A linear model
//! needs only the mean of each input for that, and an estimate needs a few whole rows. Both are taken from
//! the reference data when a model is deployed.

use embergrid_base::row::RowRef;
use embergrid_catalog::InputSignature;
use embergrid_types::{Key, Result};
use serde::{Deserialize, Serialize};

use super::Reservoir;
use crate::binding::{Compiled, Features, Matrix};

/// The most rows that are kept.
const ROWS: usize = 64;

/// Reference rows and their means, as the model takes them: categories are codes, and null is NaN.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Background {
    /// A uniform sample of 1 to 64 rows.
    pub rows: Features,
    /// For each input and each of its elements, the mean of the finite values in all rows, sampled or not. It
    /// is NaN for text, and where no value is finite.
    pub means: Vec<Vec<f64>>,
}

impl Background {
    /// Samples and averages rows, of which there must be at least one. `binding` turns them into the model's
    /// inputs. Fails for a row that the model does not take.
    pub fn of<'a>(binding: &Compiled, rows: impl Iterator<Item = (&'a Key, RowRef<'a>)>) -> Result<Self> {
        let mut features = Features::new(binding);
        let mut sample = Reservoir::new(ROWS);
        let mut means: Vec<Vec<Mean>> =
            features.inputs.iter().map(|input| vec![Mean::default(); input.columns()]).collect();

        // In this pass, `features` holds one row at a time.
        for (index, (key, row)) in (0..).zip(rows) {
            binding.gather(&row, key, &mut features)?;
            for (input, input_means) in features.inputs.iter().zip(&mut means) {
                add_row(input_means, input);
            }
            features.clear();
            sample.offer(index, (key, row));
        }

        for (key, row) in sample.take() {
            binding.gather(&row, key, &mut features)?;
        }
        let means =
            means.iter().map(|input| input.iter().map(|mean| mean.sum / mean.count).collect()).collect();
        Ok(Background { rows: features, means })
    }

    /// Whether its rows and means have the types and the widths of these inputs of a model.
    pub(super) fn fits(&self, inputs: &[InputSignature]) -> bool {
        let Features { rows, inputs: matrices } = &self.rows;
        if !(1..=ROWS).contains(rows) || matrices.len() != inputs.len() || self.means.len() != inputs.len() {
            return false;
        }

        inputs.iter().zip(matrices).zip(&self.means).all(|((input, matrix), means)| {
            matrix.has_form(input.kind, *rows, input.width) && means.len() == input.width
        })
    }
}

/// The running mean of one element of an input.
#[derive(Clone, Copy, Default)]
struct Mean {
    sum: f64,
    count: f64,
}

/// Adds the finite elements of a matrix with one row to their means.
fn add_row(means: &mut [Mean], row: &Matrix) {
    for (mean, number) in means.iter_mut().zip(row.numbers()) {
        if number.is_finite() {
            mean.sum += number;
            mean.count += 1.0;
        }
    }
}
