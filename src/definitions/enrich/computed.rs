//! Computed columns: expressions over the other columns of a row (protocol rule 68).

use std::collections::BTreeSet;

use embergrid_base::{
    mutant::Mutant,
    row::{Editor, RowRef, Schema},
};
use embergrid_types::{KeyRef, Result};
use smallvec::SmallVec;

use crate::expr::{BatchRow, Expr, LaneMask, Machine, Program, Source, StepBudget, Value};

/// The computed columns of a map that are not retired.
#[derive(Debug, Default)]
pub struct ComputedColumns {
    /// Columns with their expressions. Those of one layer read only the computed columns of earlier layers.
    layers: Vec<Vec<(usize, Expr)>>,
    /// The strict program of each layer.
    programs: Vec<Program>,
}

impl ComputedColumns {
    /// Compiles layers of columns.
    pub(super) fn new(schema: &Schema, layers: Vec<Vec<(usize, Expr)>>) -> Self {
        let expressions =
            layers.iter().map(|layer| Vec::from_iter(layer.iter().map(|(_, expression)| expression)));
        ComputedColumns {
            programs: expressions.map(|layer| Program::strict(schema, &layer)).collect(),
            layers,
        }
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.layers.is_empty()
    }

    /// The columns with their expressions, each after those that it reads.
    pub fn iter(&self) -> impl Iterator<Item = (usize, &Expr)> {
        self.layers.iter().flatten().map(|(column, expression)| (*column, expression))
    }

    /// The computed columns that are among `columns`, or that those read, directly or not.
    pub(super) fn needed_for(
        &self,
        schema: &Schema,
        columns: impl IntoIterator<Item = usize>,
    ) -> ComputedColumns {
        let mut read = BTreeSet::from_iter(columns);
        for (column, expression) in self.layers.iter().rev().flatten() {
            if read.contains(column) {
                read.extend(expression.columns());
            }
        }
        let mut layers = self.layers.clone();
        layers.iter_mut().for_each(|layer| layer.retain(|(column, _)| read.contains(column)));
        layers.retain(|layer| !layer.is_empty());
        ComputedColumns::new(schema, layers)
    }

    /// Some columns, with the computed ones replaced by the other columns that they are derived from.
    pub(super) fn roots(&self, columns: impl IntoIterator<Item = usize>) -> BTreeSet<usize> {
        let mut roots = BTreeSet::from_iter(columns);
        for (column, expression) in self.layers.iter().rev().flatten() {
            if roots.remove(column) {
                roots.extend(expression.columns());
            }
        }
        roots
    }

    /// The packed row with the values of all computed columns. A column whose expression fails, or whose
    /// value the row cannot hold, is null and missing, and is passed to `failed`. One that reads a missing
    /// value or makes NaN is missing too, whatever its result. One that exceeds the row's step budget is
    /// missing and passed to `failed`, even if it gets a value for models.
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
        let mut computed = None::<Vec<u8>>;
        let steps = StepBudget::for_row();
        // A missing column is evaluated again for the value that models get. That must not starve the other
        // columns.
        let substitute_steps = StepBudget::for_row();
        for (layer, program) in self.layers.iter().zip(&self.programs) {
            let before = computed.as_deref().unwrap_or(row);
            let row = RowRef::trusted(schema, before)?;
            let rows = [BatchRow::new(row, key, &steps)];
            let substitute = Source::row(row, key, &substitute_steps);
            let mut machine = Machine::<1>::new(program, &rows);
            let mut values: SmallVec<[Cell<'_>; 16]> = SmallVec::new();
            for (entry, (column, expression)) in layer.iter().enumerate() {
                let output = machine.run(entry, LaneMask::all(1));
                let known = (!machine.has_failed()).then(|| machine.take(output, 0));
                let is_missing = (known.is_none() || expression.columns().any(|at| row.is_missing(at)))
                    && !Mutant::ComputedHidesMissing.is_on();
                let is_out_of_steps = known.is_none() && steps.is_exhausted();
                let value = known.or_else(|| expression.eval(&substitute).ok());
                if is_out_of_steps || value.is_none() {
                    failed(*column);
                }
                values.push(Cell { column: *column, value: value.unwrap_or(Value::Null), is_missing });
            }
            let after = store(schema, before, &values, &mut failed)?;
            drop(values);
            computed = Some(after);
        }
        Ok(computed.unwrap_or_else(|| row.to_vec()))
    }
}

/// The result for one column.
struct Cell<'a> {
    column: usize,
    value: Value<'a>,
    is_missing: bool,
}

/// The row with these values. If it cannot hold them all, they are stored one by one, and the rest are
/// missing.
fn store(schema: &Schema, row: &[u8], cells: &[Cell<'_>], failed: &mut impl FnMut(usize)) -> Result<Vec<u8>> {
    with_cells(schema, row, cells).or_else(|_| {
        cells.iter().try_fold(row.to_vec(), |row, cell| {
            with_cells(schema, &row, std::slice::from_ref(cell)).or_else(|_| {
                failed(cell.column);
                with_cells(
                    schema,
                    &row,
                    &[Cell { column: cell.column, value: Value::Null, is_missing: true }],
                )
            })
        })
    })
}

fn with_cells(schema: &Schema, row: &[u8], cells: &[Cell<'_>]) -> Result<Vec<u8>> {
    let mut editor = Editor::new(schema, row)?;
    for cell in cells {
        editor.set(cell.column, cell.value.scalar())?;
        editor.mark(cell.is_missing.then_some(cell.column));
    }
    editor.finish()
}
