//! Runs one direction of RNN, GRU or LSTM through all time steps.
//!
//! The sequences of a batch (*rows*) are independent, so a block of them runs through all steps before the
//! next block starts. In each step, [`Gates`] computes the *sums*, the gates' values before activation, and
//! the cell equations turn them into the next states. Both work on *panels*: the cells, or units of the
//! state, that fill one SIMD vector.

use std::ops::Range;

use pulp::{Simd, WithSimd};

use super::{
    super::panel::{Packed, store},
    cell::{Functions, Kind, gru, lstm_gates, lstm_state},
    gates::{Gates, Read, Row, SLOTS},
    shapes::Shapes,
    weights::Direction,
};

/// Batch rows that run through all steps together: few enough to keep their states in cache, and enough to
/// amortize loading the weights.
const BLOCK: usize = 48;

/// One direction over a batch. Steps past the end of a sequence leave its output and state unchanged.
pub(super) struct Walk<'a, T> {
    pub(super) kind: Kind,
    pub(super) functions: Functions<'a>,
    pub(super) weights: &'a Direction<T>,
    /// The peephole weights of the input, output and forget gates, each padded to whole vectors.
    pub(super) peepholes: Option<Vec<T>>,
    pub(super) shapes: &'a Shapes,
    /// The length of each sequence.
    pub(super) lengths: &'a [usize],
    /// The index of the direction, and whether it runs in reverse.
    pub(super) number: usize,
    pub(super) reversed: bool,
    pub(super) input: &'a [T],
    /// The output `Y`, if it is used.
    pub(super) output: Option<&'a mut [T]>,
    /// The hidden states and an LSTM's cell states: the initial ones before the walk, the last ones after it.
    pub(super) state: &'a mut [T],
    pub(super) cell: &'a mut [T],
}

/// The states of a block of rows, each padded to whole vectors.
struct States<T> {
    now: Vec<T>,
    next: Vec<T>,
    cell: Vec<T>,
    /// A GRU's hidden states times its reset gate, without `linear_before_reset`.
    reset: Vec<T>,
}

impl<T: Packed> WithSimd for Walk<'_, T> {
    type Output = ();

    #[inline(always)]
    fn with_simd<S: Simd>(mut self, simd: S) {
        let Shapes { hidden, batch, .. } = *self.shapes;
        let Gates { panels, lanes, .. } = self.weights.gates;
        let stride = panels * lanes;
        let zeros = || vec![T::zero(); batch.min(BLOCK) * stride];
        let mut states = States { now: zeros(), next: zeros(), cell: zeros(), reset: zeros() };
        let mut sums = vec![[T::splat(simd, T::zero()); SLOTS]; (batch * panels).min(BLOCK)];
        let mut rows = Vec::with_capacity(batch.min(BLOCK));

        for first in (0..batch).step_by(BLOCK) {
            let lengths = &self.lengths[first..batch.min(first + BLOCK)];
            let positions = |row: usize| self.shapes.state_row(self.number, first + row) * hidden;
            for row in 0..lengths.len() {
                states.now[row * stride..][..hidden].copy_from_slice(&self.state[positions(row)..][..hidden]);
                states.cell[row * stride..][..hidden].copy_from_slice(&self.cell[positions(row)..][..hidden]);
            }

            for step in 0..lengths.iter().copied().max().unwrap_or(0) {
                // Only the sequences that have not ended take part. In reverse, each starts at its own end.
                let at = |row: usize| if self.reversed { lengths[row] - 1 - step } else { step };
                rows.clear();
                for (position, _) in lengths.iter().enumerate().filter(|&(_, &length)| step < length) {
                    let input =
                        self.shapes.input_row(at(position), first + position) * self.weights.gates.columns;
                    rows.push(Row { position, input });
                }
                self.step(simd, &rows, &mut states, &mut sums);

                for row in &rows {
                    let next = &states.next[row.position * stride..][..hidden];
                    states.now[row.position * stride..][..hidden].copy_from_slice(next);
                    if let Some(output) = &mut self.output {
                        let target =
                            self.shapes.output_row(at(row.position), self.number, first + row.position);
                        output[target * hidden..][..hidden].copy_from_slice(next);
                    }
                }
            }

            for row in 0..lengths.len() {
                self.state[positions(row)..][..hidden].copy_from_slice(&states.now[row * stride..][..hidden]);
                self.cell[positions(row)..][..hidden].copy_from_slice(&states.cell[row * stride..][..hidden]);
            }
        }
    }
}

impl<T: Packed> Walk<'_, T> {
    /// Computes the next states of `rows`.
    #[inline(always)]
    fn step<S: Simd>(
        &self,
        simd: S,
        rows: &[Row],
        states: &mut States<T>,
        sums: &mut [[T::Register<S>; SLOTS]],
    ) {
        let panels = self.weights.gates.panels;
        // With few rows, process several panels at once: their activations are slow but independent, so they
        // overlap.
        let together = sums.len() / rows.len().max(1);
        for first in (0..panels).step_by(together) {
            self.evaluate_gates(simd, first..panels.min(first + together), rows, states, sums);
        }

        // A GRU without `linear_before_reset` computes its candidates in a second pass. The first one has
        // left the update gates in `next`.
        let Some(candidate) = &self.weights.candidate else { return };
        let States { now, next, reset, .. } = states;
        for first in (0..panels).step_by(together) {
            let group = first..panels.min(first + together);
            let read = Read { input: self.input, states: reset };
            candidate.sum::<S, 1>(simd, group.clone(), rows, read, sums);
            for (at, sums) in self.positions(group, rows).zip(&*sums) {
                let now = load::<S, T>(now, at);
                let update = load::<S, T>(next, at);
                store(gru::<S, T>(simd, now, update, self.of(simd, 1, sums[0])), &mut next[at..]);
            }
        }
    }

    /// Evaluates the gates of some panels and writes the next states. A GRU without `linear_before_reset`
    /// needs all reset gates before any candidate, so it only writes `reset`, and stores its update gates in
    /// `next`.
    #[inline(always)]
    fn evaluate_gates<S: Simd>(
        &self,
        simd: S,
        group: Range<usize>,
        rows: &[Row],
        states: &mut States<T>,
        sums: &mut [[T::Register<S>; SLOTS]],
    ) {
        let gates = &self.weights.gates;
        let States { now, next, cell, reset: reset_states } = states;
        let read = Read { input: self.input, states: now };
        let positions = self.positions(group.clone(), rows);

        match self.kind {
            Kind::Rnn => {
                gates.sum::<S, 1>(simd, group, rows, read, sums);
                for (at, sums) in positions.zip(&*sums) {
                    store(self.of(simd, 0, sums[0]), &mut next[at..]);
                }
            }
            Kind::Lstm { coupled } => {
                gates.sum::<S, 4>(simd, group, rows, read, sums);
                for (at, sums) in positions.clone().zip(&mut *sums) {
                    let peephole = |gate| self.peephole::<S>(gate, at);
                    let cell = load::<S, T>(cell, at);
                    lstm_gates::<S, T>(simd, self.functions, coupled, sums, [peephole(0), peephole(2)], cell);
                }
                for (at, sums) in positions.zip(&*sums) {
                    let mut of_cell = load::<S, T>(cell, at);
                    let peephole = self.peephole::<S>(1, at);
                    let state = lstm_state::<S, T>(simd, self.functions, *sums, peephole, &mut of_cell);
                    store(of_cell, &mut cell[at..]);
                    store(state, &mut next[at..]);
                }
            }
            Kind::Gru { linear_before_reset: true } => {
                gates.sum::<S, 3>(simd, group, rows, read, sums);
                for (at, &[update, reset, of_state, of_input]) in positions.zip(&*sums) {
                    let candidate = T::fused(simd, self.of(simd, 0, reset), of_state, of_input);
                    let update = self.of(simd, 0, update);
                    let candidate = self.of(simd, 1, candidate);
                    store(gru::<S, T>(simd, load::<S, T>(now, at), update, candidate), &mut next[at..]);
                }
            }
            Kind::Gru { linear_before_reset: false } => {
                gates.sum::<S, 2>(simd, group, rows, read, sums);
                for (at, &[update, reset, ..]) in positions.zip(&*sums) {
                    let reset = T::product(simd, self.of(simd, 0, reset), load::<S, T>(now, at));
                    store(reset, &mut reset_states[at..]);
                    store(self.of(simd, 0, update), &mut next[at..]);
                }
            }
        }
    }

    /// The offsets of some panels' vectors in the states, in the order of their sums.
    #[inline(always)]
    fn positions(&self, group: Range<usize>, rows: &[Row]) -> impl Iterator<Item = usize> + Clone {
        let Gates { panels, lanes, .. } = self.weights.gates;
        group.flat_map(move |panel| rows.iter().map(move |row| (row.position * panels + panel) * lanes))
    }

    /// A gate's peephole weights for the cells at offset `at`, if there are any.
    #[inline(always)]
    fn peephole<S: Simd>(&self, gate: usize, at: usize) -> Option<T::Register<S>> {
        let stride = self.weights.gates.panels * self.weights.gates.lanes;
        self.peepholes.as_ref().map(|weights| load::<S, T>(weights, gate * stride + at % stride))
    }

    /// Applies the activation with index `number`: 0 for a gate or an RNN's state, and 1 for a candidate
    /// state.
    #[inline(always)]
    fn of<S: Simd>(&self, simd: S, number: usize, sums: T::Register<S>) -> T::Register<S> {
        self.functions.of::<S, T>(simd, number, sums)
    }
}

/// Loads the vector at offset `at`.
#[inline(always)]
fn load<S: Simd, T: Packed>(values: &[T], at: usize) -> T::Register<S> {
    T::registers::<S>(&values[at..][..size_of::<T::Register<S>>() / size_of::<T>()])[0]
}
