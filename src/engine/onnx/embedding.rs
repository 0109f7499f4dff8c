//! Finds the embedding lookups in a file that PyTorch has exported.
//!
//! PyTorch refuses a negative index into an embedding. It exports the lookup as a Gather, which counts such
//! an index from the end, so an id of -1 for "unknown" would silently get the vector of the last id. This
//! module gives those nodes the attribute [`IS_EMBEDDING`], with which their kernels refuse it too. Other
//! Gather nodes, such as that of `x[:, -1]`, keep the meaning that ONNX gives them.

use super::{
    edit::int,
    proto::{ModelProto, NodeProto},
};

/// The attribute of a Gather that looks up an embedding.
pub(crate) const IS_EMBEDDING: &str = "embergrid.is_embedding";

/// Marks the embedding lookups in all graphs and functions of the model.
pub(super) fn mark_lookups(model: &mut ModelProto) {
    if model.producer_name != b"pytorch" {
        return;
    }

    let mut pending: Vec<&mut NodeProto> = model.graph.iter_mut().flat_map(|graph| &mut graph.node).collect();
    pending.extend(model.functions.iter_mut().flat_map(|function| &mut function.node));
    while let Some(node) = pending.pop() {
        if is_lookup(node) {
            node.attribute.push(int(IS_EMBEDDING, 1));
        }

        let bodies = node.attribute.iter_mut().filter_map(|attribute| attribute.g.as_deref_mut());
        pending.extend(bodies.flat_map(|body| &mut body.node));
    }
}

/// Only names tell a lookup from other indexing. Both of PyTorch's exporters name a table after its
/// parameter, which is `weight` in `Embedding` and `EmbeddingBag`. The newer one also names a node after its
/// operator, which reveals `functional.embedding` with any table.
fn is_lookup(node: &NodeProto) -> bool {
    // Gather's only attribute is `axis`, and only axis 0 selects rows of a table.
    if node.op_type != "Gather" || node.attribute.iter().any(|axis| axis.i != 0) {
        return false;
    }

    let reads_weight = node.input.first().is_some_and(|table| table.rsplit('.').next() == Some("weight"));
    reads_weight || node.name.starts_with("node_embedding")
}

#[cfg(test)]
mod tests {
    use prost::Message;

    use super::*;
    use crate::{
        Backend, Format, Model, Options, Tensor,
        onnx::{
            proto::{GraphProto, OperatorSetIdProto, TensorProto, element},
            sample::{graph, node, port},
        },
    };

    /// The result on each backend of one Gather from a table with the rows 10, 20 and 30.
    fn look_up(producer: &str, table: &str, node_name: &str, index: i64) -> Vec<Result<Vec<Tensor>, String>> {
        let weights = TensorProto {
            name: table.to_owned(),
            dims: vec![3, 1],
            data_type: element::FLOAT,
            float_data: vec![10.0, 20.0, 30.0],
            ..TensorProto::default()
        };
        let gather = NodeProto { name: node_name.to_owned(), ..node("Gather", &[table, "x"], "y") };
        let input = vec![port("x", element::INT64)];
        let file = ModelProto {
            ir_version: 8,
            producer_name: producer.into(),
            opset_import: vec![OperatorSetIdProto { domain: String::new(), version: 20 }],
            graph: Some(GraphProto { input, initializer: vec![weights], ..graph(vec![gather]) }),
            functions: Vec::new(),
        };

        let run = |backend: &Backend| {
            let options = Options { backend: Some(*backend), ..Options::default() };
            let model = Model::load(&file.encode_to_vec(), Format::Onnx, &options).expect("it loads");
            model.run(&[Tensor::i64([1], vec![index]).view()]).map_err(|error| error.to_string())
        };
        Backend::ALL.iter().map(run).collect()
    }

    #[test]
    fn only_an_embedding_of_pytorch_refuses_a_negative_index() {
        let last = Ok(vec![Tensor::f32([1, 1], vec![30.0])]);
        for (table, name) in
            [("users.weight", "/users/Gather"), ("weight", ""), ("table", "node_embedding_1")]
        {
            for result in look_up("pytorch", table, name, -1) {
                let error = result.unwrap_err();
                assert!(error.contains("the embedding index -1 is negative"), "{error}");
            }
            assert!(look_up("pytorch", table, name, 2).iter().all(|result| *result == last));
            assert!(look_up("tf2onnx", table, name, -1).iter().all(|result| *result == last));
        }
        assert!(look_up("pytorch", "offsets", "/Gather", -1).iter().all(|result| *result == last));
    }
}
