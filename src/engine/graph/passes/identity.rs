//! Removes no-ops: Identity, Dropout in inference mode, and casts to the same type.
//!
//! The readers of such a node's output are redirected to its input. The nodes are in topological order, so
//! one sweep also resolves chains of no-ops.

use super::super::{super::onnx, Attribute, Graph, Node, Type, ValueId};

pub(super) fn remove(graph: &mut Graph) {
    let uses = graph.uses();
    // The replacement for each value.
    let mut sources: Vec<ValueId> = (0..graph.values.len() as u32).map(ValueId).collect();

    let mut nodes = std::mem::take(&mut graph.nodes);
    nodes.retain_mut(|node| {
        for input in node.inputs.iter_mut().flatten() {
            *input = sources[input.index()];
        }
        match (node.inputs.first().copied().flatten(), node.outputs.first().copied().flatten()) {
            (Some(input), Some(output)) if is_identity(graph, node, &uses) => {
                sources[output.index()] = input;
                false
            }
            _ => true,
        }
    });
    graph.nodes = nodes;

    for output in &mut graph.outputs {
        output.value = sources[output.value.index()];
    }
}

fn is_identity(graph: &Graph, node: &Node, uses: &[usize]) -> bool {
    match node.op.parts() {
        ("ai.onnx", "Identity") => true,
        // Type inference has already rejected training mode. The node must stay if its second output, the
        // mask, is used.
        ("ai.onnx", "Dropout") => node.outputs.iter().skip(1).flatten().all(|mask| uses[mask.index()] == 0),
        ("ai.onnx", "Cast") => {
            let to = match node.attributes.get("to") {
                Some(Attribute::Int(to)) => i32::try_from(*to).ok().and_then(onnx::dtype),
                _ => None,
            };
            let from = node.inputs.first().copied().flatten().map(|input| &graph.value(input).kind);
            matches!((from, to), (Some(Type::Tensor(from)), Some(to)) if *from == to)
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::{super::sample::Sample, *};

    #[test]
    fn casts_to_another_type_stay() {
        let mut sample = Sample::default();
        let x = sample.input("x");
        let same = sample.node("Cast", &[x]);
        sample.last().attributes.insert("to".into(), Attribute::Int(1));
        let copy = sample.node("Identity", &[same]);
        let other = sample.node("Cast", &[copy]);
        sample.last().attributes.insert("to".into(), Attribute::Int(7));
        sample.output(other);
        sample.output(copy);
        remove(&mut sample.graph);
        assert_eq!(sample.operators(), ["Cast"]);
        assert_eq!(sample.graph.nodes[0].inputs, [Some(x)]);
        assert_eq!(sample.graph.outputs[1].value, x);
    }
}
