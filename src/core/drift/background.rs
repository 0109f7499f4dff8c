//! Background data: what an explanation compares a row with.

use embergrid_base::row::RowRef;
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
    /// By input and element: the mean of the finite values in all rows. NaN for text, and where there is
    /// none.
    pub means: Vec<Vec<f64>>,
}

impl Background {
    /// Samples and averages rows, of which there must be at least one. Fails for a row that the model does
    /// not take.
    pub fn of<'a>(binding: &Compiled, rows: impl Iterator<Item = (&'a Key, RowRef<'a>)>) -> Result<Self> {
        let mut features = Features::new(binding);
        let mut sample = Reservoir::new(ROWS);
        let mut sums: Vec<_> =
            features.inputs.iter().map(|input| vec![(0.0, 0.0); input.columns()]).collect();
        for (index, (key, row)) in (0..).zip(rows) {
            binding.gather(&row, key, &mut features)?;
            features.inputs.iter().zip(&mut sums).for_each(|(input, sums)| add(sums, input));
            features.clear();
            sample.offer(index, (key, row));
        }
        sample.take().iter().try_for_each(|(key, row)| binding.gather(row, key, &mut features))?;
        let means = sums.iter().map(|input| input.iter().map(|(sum, count)| sum / count).collect()).collect();
        Ok(Background { rows: features, means })
    }
}

/// Adds the finite elements of one row to their sums and counts.
fn add(sums: &mut [(f64, f64)], row: &Matrix) {
    for ((sum, count), number) in sums.iter_mut().zip(row.numbers()) {
        if f64::is_finite(number) {
            *sum += number;
            *count += 1.0;
        }
    }
}
