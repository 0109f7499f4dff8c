//! The weights of RNN, GRU and LSTM, packed once for all steps: at load if they are constant, else once per
//! call.
//!
//! ONNX gives them as the inputs 1 to 3: `W` multiplies the input, `R` multiplies the hidden state, and `B`
//! holds the biases of both. This file checks their shapes and splits them by direction. [`Gates`] lays them
//! out for SIMD.

use pulp::Arch;

use super::{
    super::{
        super::{
            TensorView, budget,
            plan::{Args, Reason},
        },
        Spec,
        panel::{MAX_LANES, Packed},
    },
    cell::Kind,
    gates::Gates,
};

/// The weights of all directions.
pub(super) struct Weights<T> {
    pub(super) arch: Arch,
    /// Columns of the input.
    pub(super) columns: usize,
    pub(super) hidden: usize,
    pub(super) directions: Vec<Direction<T>>,
}

/// The weights of one direction.
pub(super) struct Direction<T> {
    pub(super) gates: Gates<T>,
    /// The weights of a GRU's candidate gate, if it runs in a second pass, as it does without
    /// `linear_before_reset`.
    pub(super) candidate: Option<Gates<T>>,
}

impl<T: Packed> Weights<T> {
    /// Packs the weights at load. Returns `None` unless all are constant.
    pub(super) fn constant(spec: &Spec<'_>, kind: Kind, directions: usize) -> Result<Option<Self>, Reason> {
        let (Some(input), Some(state)) = (spec.constant(1), spec.constant(2)) else { return Ok(None) };
        let bias = spec.constant(3);
        if spec.has(3) && bias.is_none() {
            return Ok(None);
        }
        let bias = bias.as_ref().map(|bias| bias.view());
        Weights::new(kind, directions, [input.view(), state.view()], bias).map(Some)
    }

    /// The weights of one call.
    pub(super) fn given(args: &Args<'_, '_>, kind: Kind, directions: usize) -> Result<Self, Reason> {
        let bias = if args.has(3) { Some(args.view(3)?) } else { None };
        Weights::new(kind, directions, [args.view(1)?, args.view(2)?], bias)
    }

    fn new(
        kind: Kind,
        directions: usize,
        [input, state]: [TensorView<'_>; 2],
        bias: Option<TensorView<'_>>,
    ) -> Result<Self, Reason> {
        let gates = kind.gates();
        let misfit = || {
            let w = input.shape();
            let r = state.shape();
            let b = bias.map_or_else(|| "none".to_owned(), |bias| format!("{:?}", bias.shape()));
            format!(
                "expected `W`, `R` and `B` for {directions} directions and {gates} \
                 gates, got shapes {w:?}, {r:?} and {b}"
            )
        };

        let (&[_, _, columns], &[_, _, hidden]) = (input.shape(), state.shape()) else {
            return Err(misfit());
        };
        let width = hidden.checked_mul(gates).ok_or_else(misfit)?;
        let fit = input.shape() == [directions, width, columns]
            && state.shape() == [directions, width, hidden]
            && bias.is_none_or(|bias| bias.shape() == [directions, 2 * width]);
        let (Some(input), Some(state), true) = (T::of(input), T::of(state), fit) else {
            return Err(misfit());
        };

        // Reserve memory for the packed weights, in which the cells (the units of the hidden state) are
        // padded to whole vectors.
        let cells = directions * gates * hidden.next_multiple_of(MAX_LANES);
        budget::hold(cells.saturating_mul(columns + hidden).saturating_mul(size_of::<T>()))?;

        let zeros;
        let bias = match bias {
            Some(bias) => T::of(bias).ok_or_else(misfit)?,
            None => {
                zeros = vec![T::zero(); directions * 2 * width];
                &zeros
            }
        };

        let of = |direction: usize| {
            let part = |size: usize| direction * size..(direction + 1) * size;
            let input = &input[part(width * columns)];
            let state = &state[part(width * hidden)];
            Direction::new(kind, input, state, &bias[part(2 * width)], hidden)
        };
        Ok(Weights { arch: Arch::new(), columns, hidden, directions: (0..directions).map(of).collect() })
    }
}

impl<T: Packed> Direction<T> {
    /// Packs one direction's `W`, `R` and `B`. `bias` holds the input biases, then the recurrent ones.
    pub(super) fn new(kind: Kind, input: &[T], state: &[T], bias: &[T], hidden: usize) -> Self {
        let (of_input, of_state) = bias.split_at(bias.len() / 2);
        let both: Vec<T> = of_input.iter().zip(of_state).map(|(&input, &state)| input + state).collect();
        let Kind::Gru { linear_before_reset } = kind else {
            return Direction { gates: Gates::new(input, state, &both, None, hidden), candidate: None };
        };

        // A GRU's gates are update, reset and candidate. The rows of the candidate begin at `last`.
        let last = 2 * hidden;
        if linear_before_reset {
            // The reset gate multiplies the recurrent term and its bias, so these are summed separately.
            let bias = [&both[..last], &of_input[last..]].concat();
            let apart = Some(&of_state[last..]);
            return Direction { gates: Gates::new(input, state, &bias, apart, hidden), candidate: None };
        }

        // The candidate reads the state after the reset gate is applied, so it needs a pass of its own.
        let (input, input_of_last) = input.split_at(input.len() / 3 * 2);
        let (state, state_of_last) = state.split_at(last * hidden);
        Direction {
            gates: Gates::new(input, state, &both[..last], None, hidden),
            candidate: Some(Gates::new(input_of_last, state_of_last, &both[last..], None, hidden)),
        }
    }
}
