//! The shapes and row indices of one call of the ONNX operator RNN, GRU or LSTM.
//!
//! The attribute `layout` chooses between two orders of the axes, and [`Shapes`] hides the difference. `X` is
//! the input, `Y` holds the hidden states of all steps, and `Y_h` and `Y_c` are the last hidden and cell
//! states. A *row* of a tensor is a vector along its last axis.

use super::super::{
    super::{
        budget,
        plan::{Args, Reason},
    },
    broadcast::elements,
};

#[derive(Clone, Copy, Debug)]
pub(super) struct Shapes {
    pub(super) steps: usize,
    pub(super) batch: usize,
    pub(super) directions: usize,
    pub(super) hidden: usize,
    /// Whether the batch axis comes before the step and direction axes (`layout` is 1).
    pub(super) batch_first: bool,
}

impl Shapes {
    /// Checks the shapes of the inputs against the sizes of the weights, and against the limits.
    pub(super) fn new(
        args: &Args<'_, '_>,
        (columns, gates): (usize, usize),
        (directions, hidden): (usize, usize),
        batch_first: bool,
        limit: usize,
    ) -> Result<Shapes, Reason> {
        let input = args.shape(0)?;
        let (steps, batch) = match (&input[..], batch_first) {
            (&[steps, batch, width], false) | (&[batch, steps, width], true) if width == columns => {
                (steps, batch)
            }
            _ => {
                return Err(format!(
                    "expected a 3-D `X` with an input size of {columns} like `W`, got shape {input:?}"
                ));
            }
        };
        let shapes = Shapes { steps, batch, directions, hidden, batch_first };

        // The optional inputs 4 to 7 are `sequence_lens`, the two initial states, and the peephole weights.
        let fits = |index: usize, expected: &[usize]| match args.has(index) {
            true if args.shape(index)?[..] != *expected => Err(format!(
                "expected input {index} to have shape {expected:?}, got {:?}",
                args.shape(index)?
            )),
            _ => Ok(()),
        };
        fits(4, &[batch])?;
        fits(5, &shapes.state())?;
        fits(6, &shapes.state())?;
        fits(7, &[directions, 3 * hidden])?;

        let sums = elements(&[steps, batch, gates, hidden], limit)?;
        budget::products(sums.saturating_mul(directions), columns.saturating_add(hidden))?;
        elements(&shapes.output(), limit)?;
        elements(&shapes.state(), limit)?;
        Ok(shapes)
    }

    /// The shape of `Y`.
    pub(super) fn output(&self) -> Vec<usize> {
        match self.batch_first {
            true => vec![self.batch, self.steps, self.directions, self.hidden],
            false => vec![self.steps, self.directions, self.batch, self.hidden],
        }
    }

    /// The shape of `Y_h` and `Y_c`, and of the initial states.
    pub(super) fn state(&self) -> Vec<usize> {
        match self.batch_first {
            true => vec![self.batch, self.directions, self.hidden],
            false => vec![self.directions, self.batch, self.hidden],
        }
    }

    /// The row index in `X`.
    pub(super) fn input_row(&self, step: usize, row: usize) -> usize {
        if self.batch_first { row * self.steps + step } else { step * self.batch + row }
    }

    /// The row index in `Y`.
    pub(super) fn output_row(&self, step: usize, direction: usize, row: usize) -> usize {
        match self.batch_first {
            true => (row * self.steps + step) * self.directions + direction,
            false => (step * self.directions + direction) * self.batch + row,
        }
    }

    /// The row index in `Y_h` and `Y_c`.
    pub(super) fn state_row(&self, direction: usize, row: usize) -> usize {
        if self.batch_first { row * self.directions + direction } else { direction * self.batch + row }
    }
}
