//! Subgraphs: the branches of `If` and the bodies of loops.
//!
//! In ONNX a subgraph may read any value of the enclosing graph by name. Here each such value is a *capture*:
//! an explicit extra input of the node and of the subgraph. Sorting, dead code elimination and planning then
//! see every dependency as an ordinary edge. A subgraph's other inputs, such as a loop's iteration number,
//! are its *formal* inputs.

use super::{Attribute, Graph, Node, Type};

/// A subgraph with its own values. Values that it captures from the enclosing graph are appended to the
/// inputs of both the node and the subgraph.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Body {
    pub(crate) graph: Graph,
    /// The number of the node's inputs, excluding captures. `formals` is the like count for the subgraph.
    pub(crate) own: usize,
    /// For each captured input, its index among the node's inputs.
    pub(crate) captures: Vec<usize>,
}

impl Body {
    /// The number of formal inputs, which the operator supplies: all except the captures.
    pub(crate) fn formals(&self) -> usize {
        self.graph.inputs.len() - self.captures.len()
    }
}

/// Sets the input types of a node's subgraphs, for type inference. The formal inputs get the types in
/// `formals`. A capture gets the type of the outer value, and its tensor if that is a constant.
pub(super) fn bind(graph: &Graph, node: &mut Node, formals: &[Type]) {
    let Node { inputs, attributes, .. } = node;
    for body in attributes.values_mut().filter_map(Attribute::body_mut) {
        let first = body.formals();
        for (index, (id, _)) in body.graph.inputs.iter().enumerate() {
            let captured = index.checked_sub(first).and_then(|at| inputs[body.captures[at]]);
            let value = &mut body.graph.values[id.index()];
            match captured.map(|outer| graph.value(outer)) {
                Some(outer) => {
                    value.kind = outer.kind.clone();
                    value.constant = outer.constant.clone();
                }
                None => value.kind = formals.get(index).cloned().unwrap_or(Type::Unknown),
            }
        }
    }
}

/// Propagates captured constants into a node's subgraphs, and leaves the types alone. It runs before they are
/// simplified, since more outer values may have become constants after `bind`.
pub(super) fn bind_constants(graph: &Graph, node: &mut Node) {
    let Node { inputs, attributes, .. } = node;
    for body in attributes.values_mut().filter_map(Attribute::body_mut) {
        let first = body.formals();
        for ((id, _), at) in body.graph.inputs[first..].iter().zip(&body.captures) {
            let constant = inputs[*at].and_then(|outer| graph.constant(outer));
            body.graph.values[id.index()].constant = constant.cloned();
        }
    }
}

/// Removes captures that are unused or constant. The subgraph holds its own reference to a constant.
pub(super) fn prune(node: &mut Node) {
    let Some(own) = node.bodies().next().map(|body| body.own) else { return };
    // Detach all captures from the node. Each body then appends those that it still needs.
    let captured = node.inputs.split_off(own.min(node.inputs.len()));

    let Node { inputs, attributes, .. } = node;
    for body in attributes.values_mut().filter_map(Attribute::body_mut) {
        let uses = body.graph.uses();
        // `last` has the subgraph's inputs for the captures. `at` is a capture's old index among the node's
        // inputs, of which `captured` has those from `own` on.
        let last = body.graph.inputs.split_off(body.formals());
        for ((id, port), at) in last.into_iter().zip(std::mem::take(&mut body.captures)) {
            if uses[id.index()] == 0 || body.graph.constant(id).is_some() {
                continue;
            }
            body.captures.push(inputs.len());
            inputs.push(captured[at - own]);
            body.graph.inputs.push((id, port));
        }
    }
}
