//! Dead code elimination: removes the nodes and constants that no output of the graph depends on.
//!
//! Other passes rely on it: they replace only the last node of a pattern, and leave the rest unused.

use super::super::{Graph, body};

pub(super) fn remove(graph: &mut Graph) {
    // Subgraphs come first, because a value that they no longer capture may become dead in this graph.
    for node in &mut graph.nodes {
        for body in node.bodies_mut() {
            remove(&mut body.graph);
        }
        body::prune(node);
    }

    // The nodes are in topological order, so one backward sweep finds all that the outputs depend on.
    let mut read = vec![false; graph.values.len()];
    for output in &graph.outputs {
        read[output.value.index()] = true;
    }
    let mut alive = vec![false; graph.nodes.len()];
    for (index, node) in graph.nodes.iter().enumerate().rev() {
        if node.outputs.iter().flatten().any(|output| read[output.index()]) {
            alive[index] = true;
            for input in node.inputs.iter().flatten() {
                read[input.index()] = true;
            }
        }
    }

    let mut alive = alive.into_iter();
    graph.nodes.retain(|_| alive.next().unwrap_or(false));

    // Values are identified by their index, so a dead one keeps its entry and only releases its tensor.
    for (value, is_read) in graph.values.iter_mut().zip(read) {
        if !is_read {
            value.constant = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{super::sample::Sample, *};
    use crate::Tensor;

    #[test]
    fn only_what_leads_to_an_output_stays() {
        let mut sample = Sample::default();
        let x = sample.input("x");
        let y = sample.node("Relu", &[x]);
        let unread = sample.node("Neg", &[y]);
        let weight = sample.constant(Tensor::f32([1], vec![2.0]));
        sample.node("Mul", &[unread, weight]);
        sample.output(y);
        remove(&mut sample.graph);
        assert_eq!(sample.operators(), ["Relu"]);
        assert_eq!(sample.graph.constant(weight), None);
    }
}
