//! The cell equations of the ONNX operators RNN, GRU and LSTM: from gate pre-activations to the next state,
//! one SIMD vector of cells at a time.
//!
//! A *cell* is one unit of the hidden state. A gate's *pre-activation*, or sum, is
//! `W * input + R * state + bias`. An LSTM may add a *peephole* term, which is a weight times the cell state.

use pulp::Simd;

use super::{
    super::panel::{Packed, each},
    activation::Function,
};

/// The type of cell.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Rnn,
    /// `linear_before_reset` applies the reset gate after the hidden state is multiplied by its weights, not
    /// before.
    Gru {
        linear_before_reset: bool,
    },
    /// `coupled` (the attribute `input_forget`) makes the forget gate one minus the input gate.
    Lstm {
        coupled: bool,
    },
}

impl Kind {
    /// The number of gates, each of which has its own weights.
    pub(super) fn gates(self) -> usize {
        match self {
            Kind::Rnn => 1,
            Kind::Gru { .. } => 3,
            Kind::Lstm { .. } => 4,
        }
    }

    /// The default activations. Number 0 is for the gates, 1 for the candidate state, and 2 for an LSTM's
    /// cell state on its way to the output.
    pub(super) fn functions(self) -> &'static [Function] {
        match self {
            Kind::Rnn => &[Function::Tanh],
            Kind::Gru { .. } => &[Function::Sigmoid, Function::Tanh],
            Kind::Lstm { .. } => &[Function::Sigmoid, Function::Tanh, Function::Tanh],
        }
    }
}

/// The activations of one direction, and the threshold `clip` for their inputs.
#[derive(Clone, Copy)]
pub(super) struct Functions<'f> {
    pub(super) list: &'f [Function],
    pub(super) clip: Option<f64>,
}

impl Functions<'_> {
    /// Clips `value`, and applies the activation with index `number`.
    #[inline(always)]
    pub(super) fn of<S: Simd, T: Packed>(
        &self,
        simd: S,
        number: usize,
        value: T::Register<S>,
    ) -> T::Register<S> {
        let value = match self.clip.map(T::nearest) {
            Some(clip) => each(value, |value: T| match value {
                value if value > clip => clip,
                value if value < -clip => -clip,
                value => value,
            }),
            None => value,
        };
        self.list[number].of::<S, T>(simd, value)
    }
}

/// A GRU's next hidden state: `(1 - update) * candidate + update * state`.
#[inline(always)]
pub(super) fn gru<S: Simd, T: Packed>(
    simd: S,
    state: T::Register<S>,
    update: T::Register<S>,
    candidate: T::Register<S>,
) -> T::Register<S> {
    T::fused(simd, T::rest(simd, update), candidate, T::product(simd, update, state))
}

/// Activates an LSTM's input, forget and cell gates in place. `sums` is in the order input, output, forget,
/// cell, and `peepholes` is for the input and forget gates. The output gate is left for later, because its
/// peephole reads the next cell state.
#[inline(always)]
pub(super) fn lstm_gates<S: Simd, T: Packed>(
    simd: S,
    functions: Functions<'_>,
    coupled: bool,
    sums: &mut [T::Register<S>; 4],
    peepholes: [Option<T::Register<S>>; 2],
    cell: T::Register<S>,
) {
    let [input, _, forget, candidate] = sums;
    *input = functions.of::<S, T>(simd, 0, add::<S, T>(simd, *input, peepholes[0], cell));
    *forget = match coupled {
        true => T::rest(simd, *input),
        false => functions.of::<S, T>(simd, 0, add::<S, T>(simd, *forget, peepholes[1], cell)),
    };
    *candidate = functions.of::<S, T>(simd, 1, *candidate);
}

/// Updates the cell state from the result of [`lstm_gates`], and returns the next hidden state.
#[inline(always)]
pub(super) fn lstm_state<S: Simd, T: Packed>(
    simd: S,
    functions: Functions<'_>,
    [input, output, forget, candidate]: [T::Register<S>; 4],
    peephole: Option<T::Register<S>>,
    cell: &mut T::Register<S>,
) -> T::Register<S> {
    *cell = T::fused(simd, forget, *cell, T::product(simd, input, candidate));
    let output = functions.of::<S, T>(simd, 0, add::<S, T>(simd, output, peephole, *cell));
    T::product(simd, output, functions.of::<S, T>(simd, 2, *cell))
}

/// Adds the peephole term, if any, to a gate's pre-activation.
#[inline(always)]
fn add<S: Simd, T: Packed>(
    simd: S,
    sums: T::Register<S>,
    peepholes: Option<T::Register<S>>,
    cell: T::Register<S>,
) -> T::Register<S> {
    match peepholes {
        Some(weights) => T::fused(simd, weights, cell, sums),
        None => sums,
    }
}
