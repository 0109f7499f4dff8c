//! Removes ZipMap, and attaches class labels to the outputs that hold probabilities.
//!
//! Exported classifiers often end in a ZipMap, which turns a `[rows, classes]` matrix into one map from class
//! to probability for each row. The engine has only tensors, so the output becomes ZipMap's input matrix,
//! annotated with the class labels. For an output without a ZipMap, the labels are searched for in the nodes
//! that produce it.
//!
//! Below, the *giver* of a value is the node that produces it.

use super::super::{
    super::{Data, Dim, Error, Labels, budget},
    Attribute, Graph, Node, Output, ValueId,
};

/// The maximum number of classes that are taken from a declared shape or a constant.
const MAX_CLASSES: usize = 1 << 16;

/// Makes the outputs bypass their ZipMap nodes, which dead code elimination then removes, and attaches the
/// labels.
pub(super) fn remove(graph: &mut Graph) -> Result<(), Error> {
    let givers = graph.givers();
    for index in 0..graph.outputs.len() {
        let value = graph.outputs[index].value;
        let Some(giver) = givers[value.index()].map(|giver| &graph.nodes[giver]) else { continue };
        let (value, labels) = match giver.op.parts() {
            ("ai.onnx.ml", "ZipMap") => {
                match (giver.inputs.first().copied().flatten(), attribute_labels(giver)) {
                    (Some(input), Some(labels)) => {
                        graph.outputs[index].shape = vec![Dim::Unknown, Dim::Fixed(labels.len())];
                        (input, Some(labels))
                    }
                    _ => continue,
                }
            }
            _ => (value, score_labels(graph, &givers, &graph.outputs[index], giver)),
        };

        graph.outputs[index].value = value;
        if let Some(labels) = labels {
            let place = || format!("output `{}`", graph.outputs[index].name);
            // The labels count against the memory budget of the model that is being loaded.
            budget::hold(bytes(&labels)).map_err(|reason| Error::invalid(place(), reason))?;
            graph.outputs[index].labels = Some(labels);
        }
    }
    Ok(())
}

/// The size of the labels in bytes. Each output has its own copy.
fn bytes(labels: &Labels) -> usize {
    match labels {
        Labels::Ints(labels) => size_of_val(&labels[..]),
        Labels::Strings(labels) => size_of_val(&labels[..]) + labels.iter().map(String::len).sum::<usize>(),
    }
}

/// The classes of a ZipMap or a classifier.
fn attribute_labels(node: &Node) -> Option<Labels> {
    let names = ["classlabels_strings", "classlabels_int64s", "classlabels_ints"];
    names.into_iter().find_map(|name| match node.attributes.get(name)? {
        Attribute::Texts(labels) if !labels.is_empty() => Some(Labels::Strings(labels.clone())),
        Attribute::Ints(labels) if !labels.is_empty() => Some(Labels::Ints(labels.clone())),
        _ => None,
    })
}

/// The classes of an output without ZipMap: those of its classifier or of the predicted label, or a Softmax's
/// column indices.
fn score_labels(graph: &Graph, givers: &[Option<usize>], output: &Output, giver: &Node) -> Option<Labels> {
    if let Some(labels) = classifier_labels(graph, givers, output.value) {
        return Some(labels);
    }

    // Exporters name the two outputs of a classifier `label` and `probabilities`.
    if output.name == "probabilities" {
        for label in graph.outputs.iter().filter(|label| label.name == "label") {
            if let Some(labels) = predicted_labels(graph, givers, label.value) {
                return Some(labels);
            }
        }
    }

    match (giver.op.parts(), &output.shape[..]) {
        (("ai.onnx", "Softmax"), [_, Dim::Fixed(classes @ 2..=MAX_CLASSES)]) => {
            Some(Labels::Ints((0..*classes as i64).collect()))
        }
        _ => None,
    }
}

/// The classes of a classifier's scores, looking through Normalizer nodes.
fn classifier_labels(graph: &Graph, givers: &[Option<usize>], mut value: ValueId) -> Option<Labels> {
    let node = loop {
        let node = &graph.nodes[givers[value.index()]?];
        match node.op.parts() {
            ("ai.onnx.ml", "Normalizer") => value = (*node.inputs.first()?)?,
            ("ai.onnx.ml", "TreeEnsembleClassifier" | "LinearClassifier") => break node,
            _ => return None,
        }
    };

    // The scores are a classifier's second output. Its first is the predicted label.
    if node.outputs.get(1) != Some(&Some(value)) {
        return None;
    }
    attribute_labels(node)
}

/// The possible values of a predicted label: a classifier's classes, or the list that skl2onnx indexes with
/// the argmax.
fn predicted_labels(graph: &Graph, givers: &[Option<usize>], mut value: ValueId) -> Option<Labels> {
    loop {
        let node = &graph.nodes[givers[value.index()]?];
        value = (*node.inputs.first()?)?;
        match node.op.parts() {
            ("ai.onnx", "Cast" | "Identity" | "Reshape") => {}
            ("ai.onnx.ml", "ArrayFeatureExtractor") => break,
            _ => return attribute_labels(node),
        }
    }

    match &graph.constant(value).filter(|classes| classes.data.len() <= MAX_CLASSES)?.data {
        Data::Str(labels) => Some(Labels::Strings(labels.clone())),
        Data::I64(labels) => Some(Labels::Ints(labels.clone())),
        Data::I32(labels) => Some(Labels::Ints(labels.iter().copied().map(i64::from).collect())),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::{super::sample::Sample, *};

    #[test]
    fn the_output_is_the_matrix_with_its_labels() {
        let mut sample = Sample::default();
        let x = sample.input("x");
        let map = sample.node("ZipMap", &[x]);
        sample.last().op.domain = "ai.onnx.ml".into();
        sample.last().attributes.insert("classlabels_int64s".into(), Attribute::Ints(vec![3, 5]));
        sample.output(map);
        remove(&mut sample.graph).unwrap();
        let output = &sample.graph.outputs[0];
        assert_eq!((output.value, output.labels.clone()), (x, Some(Labels::Ints(vec![3, 5]))));
        assert_eq!(output.shape, [Dim::Unknown, Dim::Fixed(2)]);
    }
}
