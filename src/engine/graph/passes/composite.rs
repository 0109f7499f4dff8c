//! Restores Gelu and LayerNormalization, which exporters spell out in arithmetic for operator sets before 20
//! and 17.
//!
//! The pass tries each node as the end of such a pattern, and replaces a match by the single operator, so
//! that one kernel does the work of several. Only the last node of a pattern is replaced. The others become
//! dead, unless something else reads them.

use std::{collections::BTreeMap, f32::consts::SQRT_2};

use super::super::{
    super::{Data, Tensor},
    Attribute, Graph, Node, ValueId,
};

pub(super) fn restore(graph: &mut Graph) {
    let givers = graph.givers();
    for index in 0..graph.nodes.len() {
        let [Some(output)] = graph.nodes[index].outputs[..] else { continue };
        let matcher = Matcher { graph, givers: &givers };
        if let Some(x) = matcher.gelu(output) {
            replace(&mut graph.nodes[index], ("Gelu", 20), &[x]);
        } else if let Some((x, epsilon)) = matcher.standardized(output) {
            // The scale and the bias stay operators of their own, because they may broadcast `x`.
            let one =
                graph.add_constant(format!("{}/scale", graph.nodes[index].name), Tensor::f32([], vec![1.0]));
            replace(&mut graph.nodes[index], ("LayerNormalization", 17), &[x, one]);
            graph.nodes[index].attributes.insert("epsilon".to_owned(), Attribute::Float(epsilon));
        }
    }
}

/// Turns `node` into another standard operator with these inputs and no attributes. It keeps its outputs.
fn replace(node: &mut Node, (name, version): (&str, i64), inputs: &[ValueId]) {
    node.op.name = name.to_owned();
    node.version = version;
    node.inputs = inputs.iter().copied().map(Some).collect();
    node.attributes = BTreeMap::new();
}

/// Matches expressions from their result backwards. Each method returns the operands if `value` has its form.
struct Matcher<'g> {
    graph: &'g Graph,
    /// For each value, the index of the node that produces it.
    givers: &'g [Option<usize>],
}

impl Matcher<'_> {
    /// `0.5 * x * (1 + erf(x / sqrt 2))`, with the three factors in any order.
    fn gelu(&self, value: ValueId) -> Option<ValueId> {
        let [left, right] = self.operands(value, "Mul")?;
        let [a, b, c] = match self.operands(left, "Mul") {
            Some([a, b]) => [a, b, right],
            None => self.operands(right, "Mul").map(|[b, c]| [left, b, c])?,
        };

        let gated = |[gate, x, half]: [ValueId; 3]| {
            (self.scalar(half) == Some(0.5) && self.gate(gate) == Some(x)).then_some(x)
        };
        [[a, b, c], [a, c, b], [b, a, c], [b, c, a], [c, a, b], [c, b, a]].into_iter().find_map(gated)
    }

    /// `1 + erf(x / sqrt 2)`.
    fn gate(&self, value: ValueId) -> Option<ValueId> {
        let [quotient] = self.operands(self.with(value, "Add", 1.0)?, "Erf")?;
        self.with(quotient, "Div", SQRT_2)
    }

    /// `(x - mean) / sqrt(variance + epsilon)`, over the last axis.
    fn standardized(&self, value: ValueId) -> Option<(ValueId, f32)> {
        let [centred, deviation] = self.operands(value, "Div")?;
        let [x, mean] = self.operands(centred, "Sub")?;
        let [sum] = self.operands(deviation, "Sqrt")?;
        let [variance, epsilon] = self.operands(sum, "Add")?;
        let squared = self.with(self.mean(variance)?, "Pow", 2.0)?;
        (self.mean(mean)? == x && squared == centred).then_some((x, self.scalar(epsilon)?))
    }

    /// The mean over the last axis, which is kept.
    fn mean(&self, value: ValueId) -> Option<ValueId> {
        let node = self.giver(value, "ReduceMean")?;
        let is_last = match node.inputs.get(1).copied().flatten() {
            Some(axes) => self.graph.constant(axes)?.data == Data::I64(vec![-1]),
            None => node.version < 18 && node.attributes.get("axes") == Some(&Attribute::Ints(vec![-1])),
        };
        let is_kept = matches!(node.attributes.get("keepdims"), None | Some(Attribute::Int(1)));
        if !is_last || !is_kept {
            return None;
        }
        node.inputs.first().copied().flatten()
    }

    /// Matches the binary operator `name` with `scalar` as its second operand, and returns the first operand.
    fn with(&self, value: ValueId, name: &str, scalar: f32) -> Option<ValueId> {
        let [x, constant] = self.operands(value, name)?;
        (self.scalar(constant)? == scalar).then_some(x)
    }

    /// An `f32` constant of rank 0.
    fn scalar(&self, value: ValueId) -> Option<f32> {
        match &**self.graph.constant(value)? {
            Tensor { shape, data: Data::F32(data) } if shape.is_empty() => data.first().copied(),
            _ => None,
        }
    }

    /// The inputs of the node that produces `value`, if it is the operator `name` with exactly `N` inputs.
    fn operands<const N: usize>(&self, value: ValueId, name: &str) -> Option<[ValueId; N]> {
        let inputs: Option<Vec<_>> = self.giver(value, name)?.inputs.iter().take(N + 1).copied().collect();
        inputs?.try_into().ok()
    }

    /// The node that produces `value`, if it is the standard operator `name`.
    fn giver(&self, value: ValueId, name: &str) -> Option<&Node> {
        let node = &self.graph.nodes[(*self.givers.get(value.index())?)?];
        (node.op.parts() == ("ai.onnx", name)).then_some(node)
    }
}

#[cfg(test)]
mod tests {
    use super::{
        super::{dead, sample::Sample},
        *,
    };
    use crate::{
        Options, TensorView,
        golden::{Tolerance, compare},
        graph::infer,
        operators::WeightCache,
        plan,
    };

    fn with(sample: &mut Sample, op: &str, x: ValueId, scalar: f32) -> ValueId {
        let scalar = sample.constant(Tensor::f32([], vec![scalar]));
        sample.node(op, &[x, scalar])
    }

    /// The operators after the pass, which must keep the results.
    fn restored(build: impl Fn(&mut Sample, ValueId) -> ValueId) -> Vec<String> {
        let mut sample = Sample::default();
        let options = Options::default();
        let x = sample.input("x");
        let y = build(&mut sample, x);
        sample.output(y);
        infer(&mut sample.graph, &options).unwrap();
        let run = |graph: &Graph| {
            let x = TensorView::F32 { shape: &[2, 3], data: &[-2.5, 0.0, 0.3, 1.0, 7.0, -0.01] };
            let plan = plan::build(graph, &options, &WeightCache::default()).unwrap();
            plan.run(&[x], &mut |_, _| {}).unwrap().remove(0)
        };
        let before = run(&sample.graph);
        restore(&mut sample.graph);
        dead::remove(&mut sample.graph);
        compare(&run(&sample.graph), &before, Tolerance { rtol: 1e-6, atol: 1e-6 }).1.unwrap();
        sample.operators().into_iter().map(str::to_owned).collect()
    }

    fn gate(sample: &mut Sample, x: ValueId, root: f32) -> ValueId {
        let quotient = with(sample, "Div", x, root);
        let erf = sample.node("Erf", &[quotient]);
        with(sample, "Add", erf, 1.0)
    }

    #[test]
    fn gelu_is_restored_from_its_factors_in_any_order() {
        let halved_last = |root| {
            restored(|sample, x| {
                let gate = gate(sample, x, root);
                let product = sample.node("Mul", &[x, gate]);
                with(sample, "Mul", product, 0.5)
            })
        };
        assert_eq!(halved_last(SQRT_2), ["Gelu"]);
        assert_eq!(halved_last(1.5).len(), 5);
        let halved_first = restored(|sample, x| {
            let gate = gate(sample, x, SQRT_2);
            let half = with(sample, "Mul", x, 0.5);
            sample.node("Mul", &[gate, half])
        });
        assert_eq!(halved_first, ["Gelu"]);
    }

    #[test]
    fn a_normalization_is_restored_only_over_the_last_axis() {
        let over = |axis| {
            restored(|sample, x| {
                let axes = sample.constant(Tensor::i64([1], vec![axis]));
                let mean = sample.node("ReduceMean", &[x, axes]);
                let centred = sample.node("Sub", &[x, mean]);
                let squares = with(sample, "Pow", centred, 2.0);
                let variance = sample.node("ReduceMean", &[squares, axes]);
                let sum = with(sample, "Add", variance, 0.25);
                let deviation = sample.node("Sqrt", &[sum]);
                sample.node("Div", &[centred, deviation])
            })
        };
        assert_eq!(over(-1), ["LayerNormalization"]);
        assert_eq!(over(0).len(), 7);
    }
}
