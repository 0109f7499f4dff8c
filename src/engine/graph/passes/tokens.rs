//! Dictionary encoding of tokens: a Tokenizer that only feeds a TfIdfVectorizer outputs token IDs instead of
//! strings.
//!
//! This avoids allocating a string for each token. The vectorizer, called the *counter* below, lists the
//! tokens that it counts in its *pool*. The pass moves that pool to the tokenizer as its dictionary, and
//! gives the counter a pool of the corresponding IDs.

use super::{
    super::{Attribute, Graph, OpName, Type},
    dense::Readers,
};
use crate::{DType, dictionary::Dictionary, operators::TOKEN_NUMBERS};

pub(super) fn encode(graph: &mut Graph) {
    let readers = Readers::new(graph);
    for index in 0..graph.nodes.len() {
        if graph.nodes[index].op.parts() == ("com.microsoft", "Tokenizer")
            && let Some((path, counter)) = path_to_counter(graph, &readers, index)
        {
            rewrite(graph, &path, counter);
        }
    }
}

/// The nodes that the tokens pass through, starting at the tokenizer, and the TfIdfVectorizer. `None` if any
/// other node reads them.
fn path_to_counter(graph: &Graph, readers: &Readers, tokenizer: usize) -> Option<(Vec<usize>, usize)> {
    let mut path = vec![tokenizer];
    loop {
        let last = &graph.nodes[*path.last()?];
        let next =
            readers.of(last).filter(|&next| graph.nodes[next].inputs.first() == last.outputs.first())?;
        match graph.nodes[next].op.parts() {
            ("ai.onnx", "Flatten" | "Reshape" | "Squeeze") => path.push(next),
            ("ai.onnx", "TfIdfVectorizer") => return Some((path, next)),
            _ => return None,
        }
    }
}

/// Switches the tokenizer at the start of `path`, the values along it, and the counter from strings to IDs.
fn rewrite(graph: &mut Graph, path: &[usize], counter: usize) {
    let attributes = &mut graph.nodes[counter].attributes;
    let Some(Attribute::Texts(pool)) = attributes.get("pool_strings") else { return };
    let dictionary = Dictionary::new(pool);
    let numbers = pool.iter().filter_map(|token| dictionary.get(token)).map(i64::from).collect();
    attributes.insert("pool_int64s".to_owned(), Attribute::Ints(numbers));
    let pool = attributes.remove_entry("pool_strings");

    let tokenizer = &mut graph.nodes[path[0]];
    tokenizer.op = OpName { domain: TOKEN_NUMBERS.0.to_owned(), name: TOKEN_NUMBERS.1.to_owned() };
    if let Some((name, pool)) = pool {
        tokenizer.attributes.insert(name, pool);
    }

    for value in path.iter().filter_map(|&node| graph.nodes[node].outputs[0]) {
        graph.values[value.index()].kind = Type::Tensor(DType::I64);
    }
}
