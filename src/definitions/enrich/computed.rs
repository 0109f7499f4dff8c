//! Computed columns: expressions over the other columns of a row (protocol rule 68).

use embergrid_base::{
    row::{RowRef, Scalar, Schema, with_scores},
    types::{KeyRef, Result},
};
use smallvec::SmallVec;

use crate::expr::{Expr, Source, StepBudget, Value};

/// The computed columns of a map that are not retired.
#[derive(Debug, Default)]
pub struct ComputedColumns {
    /// Columns with their expressions. Those of one layer read only the computed columns of earlier layers.
    pub(super) layers: Vec<Vec<(usize, Expr)>>,
}

impl ComputedColumns {
    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.layers.is_empty()
    }

    /// The columns with their expressions, each after those that it reads.
    pub fn iter(&self) -> impl Iterator<Item = (usize, &Expr)> {
        self.layers.iter().flatten().map(|(column, expression)| (*column, expression))
    }

    /// The packed row with the values of all computed columns. A column whose expression fails, or whose value the row cannot
    /// hold, is null, and is passed to `failed`.
    ///
    /// # Errors
    /// `internal` if `schema` does not read the row.
    pub fn apply(
        &self,
        schema: &Schema,
        key: KeyRef<'_>,
        row: &[u8],
        mut failed: impl FnMut(usize),
    ) -> Result<Vec<u8>> {
        let (mut computed, steps) = (None::<Vec<u8>>, StepBudget::for_row());
        for layer in &self.layers {
            let before = computed.as_deref().unwrap_or(row);
            let source = Source::row(RowRef::trusted(schema, before)?, key, &steps);
            let mut values: SmallVec<[(usize, Value<'_>); 16]> = SmallVec::new();
            for (column, expression) in layer {
                let value = expression.eval(&source).inspect_err(|_| failed(*column));
                values.push((*column, value.unwrap_or(Value::Null)));
            }
            let after = store(schema, before, &values, &mut failed)?;
            drop(values);
            computed = Some(after);
        }
        Ok(computed.unwrap_or_else(|| row.to_vec()))
    }
}

/// The row with these values. If it cannot hold them all, they are stored one by one, and the rest are null.
fn store(
    schema: &Schema,
    row: &[u8],
    values: &[(usize, Value<'_>)],
    failed: &mut impl FnMut(usize),
) -> Result<Vec<u8>> {
    let scalars: SmallVec<[(usize, Scalar<'_>); 16]> =
        values.iter().map(|(column, value)| (*column, value.scalar())).collect();
    with_scores(schema, row, &scalars).or_else(|_| {
        scalars.iter().try_fold(row.to_vec(), |row, &(column, value)| {
            with_scores(schema, &row, &[(column, value)]).or_else(|_| {
                failed(column);
                with_scores(schema, &row, &[(column, Scalar::Null)])
            })
        })
    })
}
