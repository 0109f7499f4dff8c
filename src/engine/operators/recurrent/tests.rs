//! Compares the layers with the ONNX equations, evaluated element by element in `f64`.

use super::{
    super::panel::Packed,
    cell::{Functions, Kind},
    shapes::Shapes,
    walk::Walk,
    weights::Direction,
};

/// The sizes and weights of a reference layer.
struct Layer {
    kind: Kind,
    columns: usize,
    hidden: usize,
    input: Vec<f64>,
    state: Vec<f64>,
    bias: Vec<f64>,
    peepholes: Vec<f64>,
}

/// Numbers between -0.5 and 0.5, with a long period.
fn numbers(count: usize, seed: usize) -> Vec<f64> {
    (0..count).map(|at| ((at + seed) * 7_919 % 1_009) as f64 / 1_009.0 - 0.5).collect()
}

fn sigmoid(x: f64) -> f64 {
    1.0 / (1.0 + (-x).exp())
}

impl Layer {
    fn new(kind: Kind, columns: usize, hidden: usize) -> Layer {
        let width = kind.gates() * hidden;
        Layer {
            kind,
            columns,
            hidden,
            input: numbers(width * columns, 1),
            state: numbers(width * hidden, 2),
            bias: numbers(2 * width, 3),
            peepholes: numbers(3 * hidden, 4),
        }
    }

    /// A gate's input term and recurrent term.
    fn sums(&self, gate: usize, cell: usize, x: &[f64], h: &[f64]) -> (f64, f64) {
        let at = gate * self.hidden + cell;
        let width = self.kind.gates() * self.hidden;
        let dot = |weights: &[f64], values: &[f64]| -> f64 {
            weights[at * values.len()..].iter().zip(values).map(|(weight, value)| weight * value).sum()
        };
        (dot(&self.input, x) + self.bias[at], dot(&self.state, h) + self.bias[width + at])
    }

    fn step(&self, x: &[f64], h: &mut Vec<f64>, c: &mut [f64]) {
        let sum = |gate, cell, h: &[f64]| {
            let (input, state) = self.sums(gate, cell, x, h);
            input + state
        };
        let look = |gate: usize, cell: usize, c: f64| self.peepholes[gate * self.hidden + cell] * c;
        let each = |of: &mut dyn FnMut(usize) -> f64| (0..self.hidden).map(of).collect::<Vec<f64>>();
        *h = match self.kind {
            Kind::Rnn => each(&mut |cell| sum(0, cell, h).tanh()),
            Kind::Gru { linear_before_reset } => {
                let kept = each(&mut |cell| sigmoid(sum(1, cell, h)) * h[cell]);
                each(&mut |cell| {
                    let update = sigmoid(sum(0, cell, h));
                    let candidate = if linear_before_reset {
                        let (input, state) = self.sums(2, cell, x, h);
                        input + sigmoid(sum(1, cell, h)) * state
                    } else {
                        sum(2, cell, &kept)
                    };
                    (1.0 - update) * candidate.tanh() + update * h[cell]
                })
            }
            Kind::Lstm { coupled } => each(&mut |cell| {
                let input = sigmoid(sum(0, cell, h) + look(0, cell, c[cell]));
                let forget =
                    if coupled { 1.0 - input } else { sigmoid(sum(2, cell, h) + look(2, cell, c[cell])) };
                c[cell] = forget * c[cell] + input * sum(3, cell, h).tanh();
                sigmoid(sum(1, cell, h) + look(1, cell, c[cell])) * c[cell].tanh()
            }),
        };
    }
}

/// Runs a layer in reverse over sequences of different lengths. Returns the largest error in its hidden
/// states.
fn difference<T: Packed>(layer: &Layer, batch: usize) -> f64 {
    let Layer { kind, columns, hidden, .. } = *layer;
    let steps = 5;
    let of = |values: &[f64]| values.iter().map(|&value| T::nearest(value)).collect::<Vec<T>>();
    let weights = Direction::new(kind, &of(&layer.input), &of(&layer.state), &of(&layer.bias), hidden);
    let shapes = Shapes { steps, batch, directions: 1, hidden, batch_first: false };
    let lengths: Vec<usize> = (0..batch).map(|row| steps - row % 3).collect();
    let input = numbers(steps * batch * columns, 5);
    let before = numbers(batch * hidden, 6);
    let cells = numbers(batch * hidden, 7);
    let mut state = of(&before);
    let mut cell = of(&cells);
    let mut output = vec![T::zero(); steps * batch * hidden];
    pulp::Arch::new().dispatch(Walk {
        kind,
        functions: Functions { list: kind.functions(), clip: None },
        weights: &weights,
        peepholes: Some(weights.gates.filled(&of(&layer.peepholes), 0)),
        shapes: &shapes,
        lengths: &lengths,
        number: 0,
        reversed: true,
        input: &of(&input),
        output: Some(&mut output),
        state: &mut state,
        cell: &mut cell,
    });
    let mut most = 0.0_f64;
    let mut compare = |given: &[T], expected: &[f64]| {
        for (&given, expected) in given.iter().zip(expected) {
            most = most.max((given.into() - expected).abs());
        }
    };
    for row in 0..batch {
        let position = row * hidden..(row + 1) * hidden;
        let mut h = before[position.clone()].to_vec();
        let mut c = cells[position.clone()].to_vec();
        for step in (0..lengths[row]).rev() {
            layer.step(&input[(step * batch + row) * columns..][..columns], &mut h, &mut c);
            compare(&output[(step * batch + row) * hidden..][..hidden], &h);
        }
        compare(&state[position], &h);
    }
    most
}

#[test]
fn every_kind_of_cell_is_as_its_formulas() {
    let kinds = [
        Kind::Rnn,
        Kind::Gru { linear_before_reset: false },
        Kind::Gru { linear_before_reset: true },
        Kind::Lstm { coupled: false },
        Kind::Lstm { coupled: true },
    ];
    for kind in kinds {
        for (columns, hidden, batch) in [(1, 3, 1), (4, 9, 7), (3, 17, 50), (0, 8, 2)] {
            let layer = Layer::new(kind, columns, hidden);
            let narrow = difference::<f32>(&layer, batch);
            let wide = difference::<f64>(&layer, batch);
            assert!(
                narrow < 2e-6 && wide < 1e-14,
                "{kind:?}, {hidden} cells, {batch} rows: {narrow}, {wide}"
            );
        }
    }
}
