//! Keeps `f16` intermediates in `f32` between operators that compute in `f32`, also across operators that
//! only move data. This avoids rounding values that the model does not output.
//!
//! Below, *wide* means `f32` and *narrow* means `f16`. An operator that moves data, such as Transpose,
//! outputs the type that it reads, so its values form a group that is retyped as a whole. A group becomes
//! wide if each of its values can be produced as `f32`, and none is read by something that needs `f16`, such
//! as an output of the graph.

use super::super::{
    super::{
        DType, Options,
        operators::{Spec, widens},
    },
    Graph, Node, Type,
};

const HALF: Type = Type::Tensor(DType::F16);

pub(super) fn keep_wide(graph: &mut Graph, options: &Options) {
    if !graph.values.iter().any(|value| value.kind == HALF) {
        return;
    }

    let mut groups = Groups::new(graph);
    for node in &graph.nodes {
        let given = halves(graph, node, false);
        let read = halves(graph, node, true);
        // An operator either computes in `f32`, or only moves `f16` data, or else needs its inputs as `f16`.
        if widens(&Spec::new(graph, node, options)) {
            for value in given {
                groups.given_wide[value] = true;
            }
        } else if node.bodies().next().is_none()
            && given.clone().next().is_some()
            && read.clone().next().is_some()
        {
            // Data movement preserves the type, so the inputs and outputs are widened together or not at all.
            let all: Vec<usize> = given.clone().chain(read).collect();
            for pair in all.windows(2) {
                groups.join(pair[0], pair[1]);
            }
            for value in given {
                groups.given_wide[value] = true;
            }
        } else {
            for value in read {
                groups.read_narrow[value] = true;
            }
        }
    }
    for output in &graph.outputs {
        groups.read_narrow[output.value.index()] = true;
    }

    for value in groups.wide() {
        if graph.values[value].kind == HALF {
            graph.values[value].kind = Type::Tensor(DType::F32);
        }
    }
}

/// The `f16` inputs of a node if `read`, otherwise its `f16` outputs.
fn halves<'g>(graph: &'g Graph, node: &'g Node, read: bool) -> impl Iterator<Item = usize> + Clone + 'g {
    let values = if read { &node.inputs } else { &node.outputs };
    values.iter().flatten().map(|value| value.index()).filter(|&value| graph.values[value].kind == HALF)
}

/// A union-find of values that are widened together or not at all.
struct Groups {
    parents: Vec<usize>,
    /// For each value, whether its producer can output it as `f32`.
    given_wide: Vec<bool>,
    /// For each value, whether some reader needs it as `f16`.
    read_narrow: Vec<bool>,
}

impl Groups {
    fn new(graph: &Graph) -> Groups {
        let count = graph.values.len();
        Groups {
            parents: (0..count).collect(),
            given_wide: vec![false; count],
            read_narrow: vec![false; count],
        }
    }

    fn root(&mut self, mut value: usize) -> usize {
        while self.parents[value] != value {
            // Path halving.
            self.parents[value] = self.parents[self.parents[value]];
            value = self.parents[value];
        }
        value
    }

    fn join(&mut self, one: usize, other: usize) {
        let one = self.root(one);
        let other = self.root(other);
        self.parents[one] = other;
    }

    /// The values of those groups in which all can be produced as `f32` and none must be read as `f16`.
    fn wide(&mut self) -> Vec<usize> {
        let roots: Vec<usize> = (0..self.parents.len()).map(|value| self.root(value)).collect();
        let mut narrow = vec![false; roots.len()];
        for (value, &root) in roots.iter().enumerate() {
            narrow[root] |= !self.given_wide[value] || self.read_narrow[value];
        }
        (0..roots.len()).filter(|&value| !narrow[roots[value]]).collect()
    }
}

#[cfg(test)]
mod tests {
    use half::f16;

    use super::{super::sample::Sample, *};
    use crate::{Data, Tensor, graph::infer};

    #[test]
    fn what_is_computed_and_moved_stays_wide_until_it_is_given() {
        let mut sample = Sample::default();
        let one = sample.constant(Tensor::new([1], Data::F16(vec![f16::ONE])));
        let sum = sample.node("Add", &[one, one]);
        let turned = sample.node("Transpose", &[sum]);
        let root = sample.node("Sqrt", &[turned]);
        let moved = sample.node("Transpose", &[root]);
        sample.output(moved);
        let options = Options::default();
        infer(&mut sample.graph, &options).unwrap();
        keep_wide(&mut sample.graph, &options);
        let kind = |value| sample.graph.value(value).kind.clone();
        for wide in [sum, turned] {
            assert_eq!(kind(wide), Type::Tensor(DType::F32));
        }
        for half in [root, moved] {
            assert_eq!(kind(half), HALF);
        }
    }
}
