//! Computed columns: stored expressions over the other columns of a row (protocol rule 68).
//!
//! Each write evaluates them after its context (the values from other partitions) has been read, and before
//! models score the row. One computed column may read another, so they are sorted into layers, and the row is
//! repacked after each layer.
//!
//! By then, rolling windows may have counted the row, so an expression that fails cannot reject the write any
//! more. Its column is flagged as *missing* instead. Unlike a null, that says that a value should be there
//! and could not be had, which makes decision rules fall back. The flag spreads to every computed column that
//! reads a missing value.
//!
//! The columns that read a score, directly or through others, form a set of their own. It is evaluated after
//! the models and before the decision rules, and again whenever a score of the stored row changes.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`. A `Mutant` is a deliberate fault that only
//! the simulator can switch on.

use std::{collections::BTreeSet, slice};

use embergrid_base::{
    mutant::Mutant,
    row::{Editor, RowRef, Schema},
};
use embergrid_types::{KeyRef, Result};
use smallvec::SmallVec;

use crate::expr::{BatchRow, Expr, LaneMask, Machine, Program, RowInput, StepBudget, Value};

/// The computed columns of a map, without those that the user has removed.
#[derive(Debug, Default)]
pub struct ComputedColumns {
    /// The index of each column in the schema, with its expression. The columns of one layer read only the
    /// computed columns of earlier layers.
    layers: Vec<Vec<(usize, Expr)>>,
    /// The compiled program of each layer, with an entry for each of its columns. It is strict: an entry
    /// fails if its result depends on a missing value.
    programs: Vec<Program>,
}

impl ComputedColumns {
    /// Compiles layers of columns.
    fn new(schema: &Schema, layers: Vec<Vec<(usize, Expr)>>) -> Self {
        let mut programs = Vec::with_capacity(layers.len());
        for layer in &layers {
            let expressions: Vec<&Expr> = layer.iter().map(|(_, expression)| expression).collect();
            programs.push(Program::strict(schema, &expressions));
        }
        ComputedColumns { layers, programs }
    }

    /// Compiles layers of columns as two sets: those that read no score, and those that are computed from
    /// scores.
    pub(super) fn split(schema: &Schema, layers: Vec<Vec<(usize, Expr)>>) -> (Self, Self) {
        let mut before_scores = Vec::new();
        let mut from_scores: Vec<Vec<(usize, Expr)>> = Vec::new();
        for layer in layers {
            let follows_scores = |input: usize| {
                schema.columns()[input].is_score
                    || from_scores.iter().flatten().any(|(column, _)| *column == input)
            };
            let (later, earlier): (Vec<_>, Vec<_>) =
                layer.into_iter().partition(|(_, expression)| expression.columns().any(follows_scores));
            before_scores.push(earlier);
            from_scores.push(later);
        }

        before_scores.retain(|layer| !layer.is_empty());
        from_scores.retain(|layer| !layer.is_empty());
        (ComputedColumns::new(schema, before_scores), ComputedColumns::new(schema, from_scores))
    }

    /// Whether there are none.
    #[inline]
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
        // A column reads only earlier layers, so one pass from the last layer finds all indirect inputs.
        let mut needed: BTreeSet<usize> = columns.into_iter().collect();
        for (column, expression) in self.layers.iter().rev().flatten() {
            if needed.contains(column) {
                needed.extend(expression.columns());
            }
        }

        let mut layers = self.layers.clone();
        for layer in &mut layers {
            layer.retain(|(column, _)| needed.contains(column));
        }
        layers.retain(|layer| !layer.is_empty());
        ComputedColumns::new(schema, layers)
    }

    /// Replaces each computed column among `columns` by the columns that it reads, until no computed one is
    /// left.
    pub fn roots(&self, columns: impl IntoIterator<Item = usize>) -> BTreeSet<usize> {
        let mut roots: BTreeSet<usize> = columns.into_iter().collect();
        for (column, expression) in self.layers.iter().rev().flatten() {
            if roots.remove(column) {
                roots.extend(expression.columns());
            }
        }
        roots
    }

    /// Returns the packed row with the values of all computed columns. A column is flagged as missing in
    /// three cases:
    ///
    /// - Its expression fails, or the row cannot hold its value. It is then null, and is passed to `failed`.
    /// - It reads a missing value or makes NaN. It keeps its result, such as the 0 of `coalesce(x, 0)`, for
    ///   models to read.
    /// - It exceeds the row's [`StepBudget`], the limit on the work of all its expressions. It is passed to
    ///   `failed`, even if it gets a value for models.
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
        let steps = StepBudget::for_row();
        // A missing column is evaluated again for the value that models get. That has a budget of its own, so
        // that it cannot starve the other columns.
        let substitute_steps = StepBudget::for_row();

        let mut computed: Option<Vec<u8>> = None;
        for (layer, program) in self.layers.iter().zip(&self.programs) {
            let before = computed.as_deref().unwrap_or(row);
            let row = RowRef::trusted(schema, before)?;
            let substitute = RowInput::row(row, key, &substitute_steps);

            // A machine runs a program over a batch of rows, one in each lane. Here the batch is one row.
            let rows = [BatchRow::new(row, key, &steps)];
            let mut machine = Machine::<1>::new(program, &rows);

            let mut cells: SmallVec<Cell<'_>, 16> = SmallVec::new();
            for (entry, (column, expression)) in layer.iter().enumerate() {
                let output = machine.run(entry, LaneMask::all(1));
                let known = if machine.has_failed() { None } else { Some(machine.take(output, 0)) };
                let is_missing = (known.is_none() || expression.columns().any(|input| row.is_missing(input)))
                    && !Mutant::ComputedHidesMissing.is_on();
                let is_out_of_steps = known.is_none() && steps.is_exhausted();

                // If the strict program has no result, try the interpreter, which reads the stored value of a
                // missing column.
                let value = known.or_else(|| expression.eval(&substitute).ok());
                if is_out_of_steps || value.is_none() {
                    failed(*column);
                }
                cells.push(Cell { column: *column, value: value.unwrap_or(Value::Null), is_missing });
            }

            let after = store(schema, before, &cells, &mut failed)?;
            // The values may borrow from the row that is replaced now.
            drop(cells);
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

/// A copy of the packed row with these cells. One that the row cannot hold is null and missing instead, and
/// is passed to `failed`.
fn store(schema: &Schema, row: &[u8], cells: &[Cell<'_>], failed: &mut impl FnMut(usize)) -> Result<Vec<u8>> {
    if let Ok(complete) = with_cells(schema, row, cells) {
        return Ok(complete);
    }

    // Some value does not fit, such as a text that makes the row too long. Store them one by one to find it.
    let mut row = row.to_vec();
    for cell in cells {
        row = match with_cells(schema, &row, slice::from_ref(cell)) {
            Ok(extended) => extended,
            Err(_) => {
                failed(cell.column);
                let missing = Cell { column: cell.column, value: Value::Null, is_missing: true };
                with_cells(schema, &row, &[missing])?
            }
        };
    }
    Ok(row)
}

/// A copy of the packed row with all of these cells.
fn with_cells(schema: &Schema, row: &[u8], cells: &[Cell<'_>]) -> Result<Vec<u8>> {
    let mut editor = Editor::new(schema, row)?;
    for cell in cells {
        editor.set(cell.column, cell.value.scalar())?;
        if cell.is_missing {
            // Set the column's missing flag.
            editor.mark([cell.column]);
        }
    }
    editor.finish()
}
