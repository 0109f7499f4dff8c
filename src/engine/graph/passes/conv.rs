//! Fuses a Conv with constant filters and the operators after it: BatchNormalization with constant
//! parameters, Relu, and a MaxPool whose strides equal its kernel shape.
//!
//! Each of those would otherwise make another pass over the whole tensor. The Conv becomes the engine's
//! internal operator [`CONV`], whose attributes tell its kernel what else to do. A node is absorbed only if
//! it is the sole reader of the convolution's result. The convolution takes over its outputs, and nodes
//! without outputs are removed at the end.

use super::{
    super::{
        super::{
            Data, Tensor, budget,
            operators::{CONV, packs, takes_blocks, tiles},
        },
        Attribute, Graph, Node, OpName, ValueId,
    },
    dense::Readers,
};

/// The internal attributes, which only this pass sets. `relu` and `pool` record the fused operators, and
/// `tiled` selects the kernel. The last two say that the input or the output has the blocked layout; see
/// [`connect`].
const MADE: [&str; 5] = ["relu", "pool", "tiled", "takes_blocks", "gives_blocks"];

pub(super) fn fuse(graph: &mut Graph) {
    for index in 0..graph.nodes.len() {
        if is_packed(graph, &graph.nodes[index]) {
            let node = &mut graph.nodes[index];
            node.op = OpName { domain: CONV.0.to_owned(), name: CONV.1.to_owned() };
            // A model file must not be able to set the internal attributes.
            node.attributes.retain(|name, _| !MADE.contains(&name.as_str()));
        }
    }

    let mut readers = Readers::new(graph);
    for index in 0..graph.nodes.len() {
        if graph.nodes[index].op.parts() == CONV {
            normalize(graph, index, &mut readers);
            // Relu and MaxPool commute, so accept them in either order.
            rectify(graph, index, &readers);
            pool(graph, index, &readers);
            rectify(graph, index, &readers);
            if is_tiled(graph, &graph.nodes[index]) {
                mark(graph, index, "tiled");
            }
        }
    }

    // The layout between two convolutions can be chosen only once both have their kernels.
    for index in 0..graph.nodes.len() {
        connect(graph, index, &readers);
    }

    graph.nodes.retain(|node| !node.outputs.is_empty());
}

/// Whether the node is a Conv with constant filters that can be packed, and no bias or a constant one per
/// filter.
fn is_packed(graph: &Graph, node: &Node) -> bool {
    if node.op.parts() != ("ai.onnx", "Conv") {
        return false;
    }

    let constant = |input: usize| graph.constant(node.inputs.get(input).copied().flatten()?);
    let Some(filters) = constant(1) else { return false };
    let groups = match node.attributes.get("group") {
        Some(Attribute::Int(groups)) => usize::try_from(*groups).unwrap_or(0),
        _ => 1,
    };
    if !packs(filters, groups) {
        return false;
    }

    match node.inputs.get(2) {
        None | Some(None) => true,
        Some(_) => constant(2).is_some_and(|bias| bias.shape == filters.shape[..1]),
    }
}

/// Folds a following BatchNormalization into each filter's weights and bias.
fn normalize(graph: &mut Graph, index: usize, readers: &mut Readers) {
    let Some(reader) = readers.of(&graph.nodes[index]) else { return };
    let node = &graph.nodes[index];
    let next = &graph.nodes[reader];
    let trains = matches!(next.attributes.get("training_mode"), Some(Attribute::Int(mode)) if *mode != 0);
    if next.op.parts() != ("ai.onnx", "BatchNormalization") || next.inputs[0] != node.outputs[0] || trains {
        return;
    }

    let epsilon = match next.attributes.get("epsilon") {
        Some(Attribute::Float(epsilon)) => f64::from(*epsilon),
        _ => 1e-5,
    };
    let floats = |input: Option<ValueId>| match &graph.constant(input?)?.data {
        Data::F32(data) => Some(data),
        _ => None,
    };
    let Some(filters) = node.inputs[1].and_then(|filters| graph.constant(filters)) else { return };
    let Data::F32(weights) = &filters.data else { return };
    let count = filters.shape[0];
    let statistics: Option<Vec<_>> = next.inputs[1..].iter().map(|input| floats(*input)).collect();
    let Some([scale, shift, mean, variance]) = statistics.as_deref() else { return };
    if [scale, shift, mean, variance].iter().any(|values| values.len() != count) {
        return;
    }
    let bias = node.inputs.get(2).and_then(|bias| floats(*bias));

    // The normalisation computes `(y - mean) * s + shift`, with `s = scale / sqrt(variance + epsilon)`. So
    // the weights are multiplied by `s`, and the bias becomes `(bias - mean) * s + shift`.
    let scale = |filter: usize| f64::from(scale[filter]) / (f64::from(variance[filter]) + epsilon).sqrt();
    if budget::hold(size_of_val(&weights[..])).is_err() {
        return;
    }
    let size = weights.len() / count;
    let weights =
        weights.iter().enumerate().map(|(at, weight)| (f64::from(*weight) * scale(at / size)) as f32);
    let weights: Vec<f32> = weights.collect();
    let bias = (0..count).map(|filter| {
        let from = bias.map_or(0.0, |bias| f64::from(bias[filter])) - f64::from(mean[filter]);
        (from * scale(filter) + f64::from(shift[filter])) as f32
    });
    let bias: Vec<f32> = bias.collect();

    // After an overflow the fused result would differ from that of the two operators.
    if weights.iter().chain(&bias).any(|value| !value.is_finite()) {
        return;
    }

    let input = node.inputs[0];
    let name = node.name.clone();
    let weights = Tensor::f32(filters.shape.clone(), weights);
    let constants = [("weights", weights), ("bias", Tensor::f32([count], bias))];
    let constants =
        constants.map(|(what, tensor)| Some(graph.add_constant(format!("{name}/{what}"), tensor)));
    // `readers` is indexed by value, so it needs entries for the two new constants.
    readers.0.extend([None; 2]);
    graph.nodes[index].inputs = [vec![input], constants.to_vec()].concat();
    join(graph, index, reader);
}

/// Whether the convolution can use the tiled kernel, which computes 2x2 output positions at a time.
fn is_tiled(graph: &Graph, node: &Node) -> bool {
    let is_one = |name: &str| all(node, name, 1);
    let is_single = matches!(node.attributes.get("group"), None | Some(Attribute::Int(1)));
    let pool = node.attributes.get("pool");
    node.inputs[1].and_then(|filters| graph.constant(filters)).is_some_and(|filters| tiles(filters))
        && is_single
        && is_one("strides")
        && is_one("dilations")
        && pool.is_none_or(|shape| *shape == Attribute::Ints(vec![2, 2]))
}

/// Lets two consecutive tiled convolutions pass their tensor in the blocked layout, in which the channels of
/// one position lie side by side.
fn connect(graph: &mut Graph, index: usize, readers: &Readers) {
    let is_tiled = |node: &Node| node.attributes.contains_key("tiled");
    let Some(reader) = readers.of(&graph.nodes[index]) else { return };
    if !is_tiled(&graph.nodes[index]) {
        return;
    }

    let next = &graph.nodes[reader];
    let filters = next.inputs.get(1).and_then(|filters| graph.constant((*filters)?));
    if is_tiled(next) && filters.is_some_and(|filters| takes_blocks(filters)) {
        mark(graph, index, "gives_blocks");
        mark(graph, reader, "takes_blocks");
    }
}

/// Sets the internal boolean attribute `what` on node `index`.
fn mark(graph: &mut Graph, index: usize, what: &str) {
    graph.nodes[index].attributes.insert(what.to_owned(), Attribute::Int(1));
}

/// Whether an attribute is absent, or all its elements equal `value`.
fn all(node: &Node, name: &str, value: i64) -> bool {
    match node.attributes.get(name) {
        Some(Attribute::Ints(values)) => values.iter().all(|&each| each == value),
        _ => true,
    }
}

/// Moves the outputs of `reader`, the only consumer of node `index`, to that node.
fn join(graph: &mut Graph, index: usize, reader: usize) {
    graph.nodes[index].outputs = std::mem::take(&mut graph.nodes[reader].outputs);
}

/// Fuses a following Relu.
fn rectify(graph: &mut Graph, index: usize, readers: &Readers) {
    if let Some(reader) = readers.of(&graph.nodes[index])
        && graph.nodes[reader].op.parts() == ("ai.onnx", "Relu")
    {
        mark(graph, index, "relu");
        join(graph, index, reader);
    }
}

/// Fuses a following MaxPool.
fn pool(graph: &mut Graph, index: usize, readers: &Readers) {
    let rank = graph.nodes[index].inputs[1]
        .and_then(|filters| graph.constant(filters))
        .map(|filters| filters.shape.len());
    if let Some(reader) = readers.of(&graph.nodes[index])
// The pool must cover all spatial dimensions. The filters have two more, for output and input channels.
        && let Some(shape) = side_by_side(&graph.nodes[reader]).filter(|shape| Some(shape.len() + 2) == rank)
    {
        graph.nodes[index].attributes.insert("pool".to_owned(), Attribute::Ints(shape));
        join(graph, index, reader);
    }
}

/// The kernel shape of a MaxPool whose windows tile the input and that has no `Indices` output.
fn side_by_side(node: &Node) -> Option<Vec<i64>> {
    let ints = |name: &str| match node.attributes.get(name) {
        Some(Attribute::Ints(values)) => Some(values),
        _ => None,
    };
    let is_zero = |name: &str| matches!(node.attributes.get(name), None | Some(Attribute::Int(0)));
    let shape = ints("kernel_shape").filter(|shape| ints("strides") == Some(*shape))?;

    let is_padded = match node.attributes.get("auto_pad") {
        Some(Attribute::Text(how)) => !["", "NOTSET", "VALID"].contains(&how.as_str()),
        _ => false,
    };
    let is_plain = !is_padded && is_zero("ceil_mode") && shape.iter().all(|&size| size > 0);
    let gives_places = node.outputs.get(1).is_some_and(Option::is_some);
    let fits = node.op.parts() == ("ai.onnx", "MaxPool") && is_plain && !gives_places;
    (fits && all(node, "pads", 0) && all(node, "dilations", 1)).then(|| shape.clone())
}

#[cfg(test)]
mod tests {
    use super::{super::sample::Sample, *};

    /// A convolution by four filters of one weight each.
    fn convolution(sample: &mut Sample) -> ValueId {
        let x = sample.input("x");
        let weights = sample.constant(Tensor::f32([4, 1, 1, 1], vec![1.0, 2.0, 3.0, 4.0]));
        sample.node("Conv", &[x, weights])
    }

    fn pool(sample: &mut Sample, input: ValueId, strides: Vec<i64>) -> ValueId {
        let pooled = sample.node("MaxPool", &[input]);
        sample.last().attributes.insert("kernel_shape".into(), Attribute::Ints(vec![2, 2]));
        sample.last().attributes.insert("strides".into(), Attribute::Ints(strides));
        pooled
    }

    #[test]
    fn what_follows_a_convolution_becomes_a_part_of_it() {
        let mut sample = Sample::default();
        let sums = convolution(&mut sample);
        let of_filters = |value| Tensor::f32([4], vec![value; 4]);
        let [scale, shift, mean, variance] =
            [3.0, 1.0, 2.0, 2.25].map(|value| sample.constant(of_filters(value)));
        let normal = sample.node("BatchNormalization", &[sums, scale, shift, mean, variance]);
        sample.last().attributes.insert("epsilon".into(), Attribute::Float(0.0));
        let pooled = pool(&mut sample, normal, vec![2, 2]);
        let y = sample.node("Relu", &[pooled]);
        sample.output(y);
        fuse(&mut sample.graph);
        assert_eq!(sample.operators(), ["Conv"]);
        let node = &sample.graph.nodes[0];
        assert_eq!((node.op.parts(), &node.outputs[..]), (CONV, &[Some(y)][..]));
        assert_eq!(node.attributes["relu"], Attribute::Int(1));
        assert_eq!(node.attributes["pool"], Attribute::Ints(vec![2, 2]));
        let constant = |input: usize| (**sample.graph.constant(node.inputs[input].unwrap()).unwrap()).clone();
        assert_eq!(constant(1), Tensor::f32([4, 1, 1, 1], vec![2.0, 4.0, 6.0, 8.0]));
        assert_eq!(constant(2), of_filters(-3.0));
    }

    #[test]
    fn channels_lie_side_by_side_between_filters_that_are_slid_in_tiles() {
        let mut sample = Sample::default();
        let x = sample.input("x");
        let [first, second, wide] = [[4, 1, 3, 3], [5, 4, 3, 3], [4, 5, 5, 5]]
            .map(|shape: [usize; 4]| sample.constant(Tensor::f32(shape, vec![0.5; shape.iter().product()])));
        let once = sample.node("Conv", &[x, first]);
        let sums = pool(&mut sample, once, vec![2, 2]);
        let twice = sample.node("Conv", &[sums, second]);
        let y = sample.node("Conv", &[twice, wide]);
        sample.output(y);
        fuse(&mut sample.graph);
        let flags = |node: &Node| MADE.map(|name| node.attributes.contains_key(name));
        let flags: Vec<_> = sample.graph.nodes.iter().map(flags).collect();
        let [is_first, is_second] = [[false, true, true, false, true], [false, false, true, true, false]];
        assert_eq!(flags, [is_first, is_second, [false; 5]]);
    }

    #[test]
    fn a_pool_of_windows_that_overlap_and_a_result_that_others_read_stay() {
        let mut sample = Sample::default();
        let sums = convolution(&mut sample);
        let y = pool(&mut sample, sums, vec![1, 1]);
        sample.output(y);
        let sums = convolution(&mut sample);
        let y = sample.node("Relu", &[sums]);
        sample.output(y);
        sample.output(sums);
        fuse(&mut sample.graph);
        assert_eq!(sample.operators(), ["Conv", "MaxPool", "Conv", "Relu"]);
    }

    #[test]
    fn filters_without_a_shape_stay_what_they_are() {
        let mut sample = Sample::default();
        let x = sample.input("x");
        let one = sample.constant(Tensor::f32([], vec![1.0]));
        let y = sample.node("Conv", &[x, one, one]);
        sample.output(y);
        fuse(&mut sample.graph);
        assert_eq!(sample.graph.nodes[0].op.parts(), ("ai.onnx", "Conv"));
    }
}
