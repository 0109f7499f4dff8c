//! Inlines the taken branch of an `If` with a constant condition. This happens before its output types are
//! inferred, so the other branch may contain unsupported operators.
//!
//! Constant folding runs only after type inference, so the condition may still be an expression of constants.
//! [`Fixed`] evaluates such expressions on demand, and [`inline`] replaces the `If` by the nodes of its
//! branch.

use std::{
    collections::{HashMap, HashSet},
    sync::Arc,
};

use super::{
    super::{Data, Options, Tensor},
    Attribute, Body, Graph, Node, ValueId,
    compute::compute,
};

/// Lazy constant evaluation for one graph, while its nodes are visited in order.
pub(super) struct Fixed<'o> {
    options: &'o Options,
    /// The values that depend only on constants, each with the index of its producer.
    givers: HashMap<ValueId, usize>,
    /// The values computed so far; `None` if computing one failed.
    known: HashMap<ValueId, Option<Arc<Tensor>>>,
}

impl<'o> Fixed<'o> {
    pub(super) fn new(options: &'o Options) -> Self {
        Fixed { options, givers: HashMap::new(), known: HashMap::new() }
    }

    /// Records the outputs of the graph's last node as computable, if all its inputs depend only on
    /// constants.
    pub(super) fn note(&mut self, graph: &Graph) {
        let Some(node) = graph.nodes.last() else { return };
        let fixed = |input: &ValueId| graph.constant(*input).is_some() || self.givers.contains_key(input);
        if node.inputs.iter().flatten().all(fixed) {
            let number = graph.nodes.len() - 1;
            self.givers.extend(node.outputs.iter().flatten().map(|output| (*output, number)));
        }
    }

    /// The branch that a node always takes; `None` unless it is an `If` with a constant condition.
    pub(super) fn branch<'n>(&mut self, graph: &Graph, node: &'n Node) -> Option<&'n Body> {
        if node.op.parts() != ("ai.onnx", "If") {
            return None;
        }

        let condition = self.value(graph, node.inputs.first().copied().flatten()?)?;
        let Data::Bool(condition) = &condition.data else { return None };
        let name = match condition[..] {
            [true] => "then_branch",
            [false] => "else_branch",
            _ => return None,
        };

        match node.attributes.get(name) {
            Some(Attribute::Graph(body))
                if body.formals() == 0 && body.graph.outputs.len() >= node.outputs.len() =>
            {
                Some(body)
            }
            _ => None,
        }
    }

    /// Computes a value, if it depends only on constants.
    pub(super) fn value(&mut self, graph: &Graph, id: ValueId) -> Option<Arc<Tensor>> {
        if let Some(tensor) = graph.constant(id) {
            return Some(Arc::clone(tensor));
        }

        for number in self.needed(graph, id) {
            self.compute(graph, &graph.nodes[number]);
        }
        self.known.get(&id).cloned().flatten()
    }

    /// The nodes that a value depends on and that are not computed yet, in order.
    fn needed(&self, graph: &Graph, id: ValueId) -> Vec<usize> {
        let mut needed = HashSet::new();
        let mut open = vec![id];
        while let Some(id) = open.pop() {
            if let Some(number) = self.givers.get(&id)
                && !self.known.contains_key(&id)
                && needed.insert(*number)
            {
                open.extend(graph.nodes[*number].inputs.iter().flatten());
            }
        }

        let mut needed: Vec<usize> = needed.into_iter().collect();
        needed.sort_unstable();
        needed
    }

    /// Evaluates one node, whose producers have been evaluated, and records its outputs in `known`.
    fn compute(&mut self, graph: &Graph, node: &Node) {
        let value = |id: ValueId| match graph.constant(id) {
            Some(tensor) => Some(Arc::clone(tensor)),
            None => self.known.get(&id).cloned().flatten(),
        };
        let inputs: Vec<_> = node.inputs.iter().map(|input| input.and_then(value)).collect();
        let complete = node.inputs.iter().zip(&inputs).all(|(id, input)| id.is_some() == input.is_some());

        // Errors are reported later, by constant folding.
        let tensors = match complete {
            true => compute(graph, node, &inputs, self.options).ok().flatten().unwrap_or_default(),
            false => Vec::new(),
        };

        let mut tensors = tensors.into_iter().map(Arc::new);
        for output in &node.outputs {
            let tensor = tensors.next();
            if let Some(output) = output {
                self.known.insert(*output, tensor);
            }
        }
    }
}

/// Moves a branch's values into the graph, and returns the nodes that replace the `If`.
pub(super) fn inline(graph: &mut Graph, node: &Node, body: &Body) -> Vec<Node> {
    // Map each value of the branch to one of the outer graph: a capture to the value that it captures, and
    // any other to a new value.
    let mut values: Vec<Option<ValueId>> = vec![None; body.graph.values.len()];
    for ((inner, _), at) in body.graph.inputs.iter().zip(&body.captures) {
        values[inner.index()] = node.inputs[*at];
    }
    for (index, value) in body.graph.values.iter().enumerate() {
        if values[index].is_none() {
            let id = graph.add_value(value.name.clone(), value.kind.clone());
            graph.values[id.index()].constant = value.constant.clone();
            values[index] = Some(id);
        }
    }

    let outer = |id: &Option<ValueId>| id.and_then(|id| values[id.index()]);
    let mut nodes: Vec<Node> = body.graph.nodes.clone();
    for node in &mut nodes {
        node.inputs = node.inputs.iter().map(outer).collect();
        node.outputs = node.outputs.iter().map(outer).collect();
    }

    // Identity nodes connect the branch's results to the outputs of the `If`.
    for (output, given) in node.outputs.iter().zip(&body.graph.outputs) {
        if let (Some(output), Some(value)) = (*output, outer(&Some(given.value))) {
            nodes.push(Node::identity(value, output, given.name.clone()));
        }
    }
    nodes
}
