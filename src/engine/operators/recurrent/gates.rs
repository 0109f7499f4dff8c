//! The gate pre-activations of RNN, GRU and LSTM, `W * input + R * state + bias`, which are called *sums*
//! here.
//!
//! A *cell* is one unit of the hidden state, and a *panel* is the cells that fill one SIMD vector, with their
//! weights. The sums are computed for one panel and several batch rows at a time, so that they stay in
//! registers and each weight is loaded once for those rows.

use std::ops::Range;

use aligned_vec::AVec;
use pulp::{Arch, Simd};

use super::super::panel::{Packed, accumulate, aligned, lanes};

/// The maximum number of sums per cell: the four gates of an LSTM, or the three of a GRU plus the separate
/// input term of its last gate.
pub(super) const SLOTS: usize = 4;

/// Packed weights and biases. A vector holds adjacent cells, and all gates of those cells are consecutive, so
/// one pass over a row yields everything that their next state needs.
pub(super) struct Gates<T> {
    /// The number of gates.
    count: usize,
    /// Columns of the input.
    pub(super) columns: usize,
    /// The number of cells.
    hidden: usize,
    pub(super) lanes: usize,
    /// The number of vectors that the cells occupy.
    pub(super) panels: usize,
    bias: Vec<T>,
    /// The bias of the last gate's recurrent term, if that is summed separately from its input term.
    apart: Option<Vec<T>>,
    /// The packed `W`.
    input: AVec<T>,
    /// The packed `R`.
    state: AVec<T>,
}

/// One batch row in a step: its index in the states, and the offset of its input.
#[derive(Clone, Copy, Debug)]
pub(super) struct Row {
    pub(super) position: usize,
    pub(super) input: usize,
}

/// The inputs of a step.
#[derive(Clone, Copy)]
pub(super) struct Read<'a, T> {
    pub(super) input: &'a [T],
    /// The hidden states, each padded to whole vectors.
    pub(super) states: &'a [T],
}

impl<T: Packed> Gates<T> {
    /// Packs weights `[gates * hidden, columns]` of the input and `[gates * hidden, hidden]` of the state.
    pub(super) fn new(input: &[T], state: &[T], bias: &[T], apart: Option<&[T]>, hidden: usize) -> Self {
        let lanes = lanes::<T>(Arch::new());
        let count = bias.len().checked_div(hidden).unwrap_or(0);
        let columns = input.len().checked_div(bias.len()).unwrap_or(0);
        Gates {
            count,
            columns,
            hidden,
            lanes,
            panels: hidden.div_ceil(lanes),
            bias: packed(bias, 1, hidden, lanes),
            apart: apart.map(|bias| packed(bias, 1, hidden, lanes)),
            input: aligned(&packed(input, columns, hidden, lanes)),
            state: aligned(&packed(state, hidden, hidden, lanes)),
        }
    }

    /// Returns the three peephole weights of each LSTM cell in direction `number`, padded to whole vectors. A
    /// peephole weight feeds the cell state into a gate.
    pub(super) fn filled(&self, peepholes: &[T], number: usize) -> Vec<T> {
        let size = self.panels * self.lanes;
        let mut filled = vec![T::zero(); 3 * size];
        let weights = peepholes.chunks(self.hidden.max(1)).skip(3 * number);
        for (filled, weights) in filled.chunks_exact_mut(size.max(1)).zip(weights) {
            filled[..self.hidden].copy_from_slice(weights);
        }
        filled
    }

    /// Computes the sums of `panels` for all rows, in `[panel, row]` order. `COUNT` is the number of gates.
    #[inline(always)]
    pub(super) fn sum<S: Simd, const COUNT: usize>(
        &self,
        simd: S,
        panels: Range<usize>,
        rows: &[Row],
        read: Read<'_, T>,
        sums: &mut [[T::Register<S>; SLOTS]],
    ) {
        debug_assert_eq!(self.count, COUNT);
        for (at, number) in panels.enumerate() {
            self.panel::<S, COUNT>(simd, number, rows, read, &mut sums[at * rows.len()..]);
        }
    }

    /// Computes the sums of panel `number`, with as many rows at a time as suit the gates and the registers.
    #[inline(always)]
    fn panel<S: Simd, const COUNT: usize>(
        &self,
        simd: S,
        number: usize,
        rows: &[Row],
        read: Read<'_, T>,
        sums: &mut [[T::Register<S>; SLOTS]],
    ) {
        // Two rows of four gates fill the pipeline of a CPU with few registers.
        let wide = S::REGISTER_COUNT >= 32;
        match (COUNT, wide) {
            (4, true) => self.several::<S, COUNT, 4>(simd, number, rows, read, sums),
            (4, false) => self.several::<S, COUNT, 2>(simd, number, rows, read, sums),
            (1, _) => self.several::<S, COUNT, 8>(simd, number, rows, read, sums),
            _ => self.several::<S, COUNT, 3>(simd, number, rows, read, sums),
        }
    }

    /// Computes the sums of panel `number` for `ROWS` rows at a time, and for the remaining rows one by one.
    #[inline(always)]
    fn several<S: Simd, const COUNT: usize, const ROWS: usize>(
        &self,
        simd: S,
        number: usize,
        rows: &[Row],
        read: Read<'_, T>,
        sums: &mut [[T::Register<S>; SLOTS]],
    ) {
        let (groups, last) = rows.as_chunks::<ROWS>();
        let (of_groups, of_last) = sums.split_at_mut(groups.len() * ROWS);
        for (rows, sums) in groups.iter().zip(of_groups.as_chunks_mut::<ROWS>().0) {
            self.tile::<S, COUNT, ROWS, 1>(simd, number, rows, read, sums);
        }
        for (row, sums) in last.iter().zip(of_last) {
            self.tile::<S, COUNT, 1, 2>(simd, number, &[*row], read, std::array::from_mut(sums));
        }
    }

    /// Computes the `COUNT` sums of panel `number` for exactly `ROWS` rows. `CHAINS` is the number of
    /// independent partial sums, which hide the latency of multiply-add.
    #[inline(always)]
    fn tile<'s, S: Simd, const COUNT: usize, const ROWS: usize, const CHAINS: usize>(
        &'s self,
        simd: S,
        number: usize,
        rows: &[Row; ROWS],
        read: Read<'_, T>,
        out: &mut [[T::Register<S>; SLOTS]; ROWS],
    ) {
        let registers = |values: &'s [T], height: usize| -> &'s [[T::Register<S>; COUNT]] {
            let size = height * COUNT * self.lanes;
            T::registers::<S>(&values[number * size..][..size]).as_chunks().0
        };
        let of_input = registers(&self.input, self.columns);
        let of_state = registers(&self.state, self.hidden);

        let mut inputs = [&[][..]; ROWS];
        let mut states = [&[][..]; ROWS];
        for ((input, state), row) in inputs.iter_mut().zip(&mut states).zip(rows) {
            *input = &read.input[row.input..][..self.columns];
            *state = &read.states[row.position * self.panels * self.lanes..][..self.hidden];
        }

        let mut sums = [registers(&self.bias, 1)[0]; ROWS];
        accumulate::<S, T, ROWS, COUNT, CHAINS>(simd, inputs, of_input, &mut sums, |_| {});
        if let Some(apart) = &self.apart {
            // A GRU with `linear_before_reset` needs the two terms of its last gate separately. Move the
            // input term to the spare slot, and start the recurrent term from its own bias.
            let bias = T::registers::<S>(&apart[number * self.lanes..][..self.lanes])[0];
            for (sums, out) in sums.iter_mut().zip(out.iter_mut()) {
                out[COUNT] = std::mem::replace(&mut sums[COUNT - 1], bias);
            }
        }
        accumulate::<S, T, ROWS, COUNT, CHAINS>(simd, states, of_state, &mut sums, |_| {});

        for (sums, out) in sums.iter().zip(out) {
            out[..COUNT].copy_from_slice(sums);
        }
    }
}

/// Repacks weights `[gate, cell, inner]` as `[vector of cells, inner, gate, lane]`, zero-padding the last
/// vector.
fn packed<T: Packed>(weights: &[T], inner: usize, hidden: usize, lanes: usize) -> Vec<T> {
    let gates = weights.len().checked_div(inner * hidden).unwrap_or(0);
    let mut packed = Vec::with_capacity(hidden.next_multiple_of(lanes) * gates * inner);
    for first in (0..hidden).step_by(lanes) {
        for at in 0..inner {
            for gate in 0..gates {
                let cell = |cell: usize| weights[(gate * hidden + cell) * inner + at];
                packed
                    .extend((first..first + lanes).map(|at| if at < hidden { cell(at) } else { T::zero() }));
            }
        }
    }
    packed
}
