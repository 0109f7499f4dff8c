//! Optimisation passes over the graph. Each preserves the outputs, bit for bit where possible.
//!
//! [`run`] is called when a model is loaded, between decoding its file and compiling the graph to an
//! execution plan. Each pass is described in its own module; this file fixes their order.

mod align;
mod composite;
mod conv;
mod dead;
mod dense;
mod distance;
mod fold;
mod halves;
mod identity;
#[cfg(test)]
mod sample;
mod tokens;
mod zipmap;

use super::{
    super::{Error, Options},
    Graph, Node, body, infer,
};

/// Prepares a decoded graph for planning. Fails on unsupported operators.
pub(crate) fn run(graph: &mut Graph, options: &Options) -> Result<(), Error> {
    // These passes precede type inference, so that it does not reject a ZipMap or an operator that is unused.
    zipmap::remove(graph)?;
    dead::remove(graph);
    align::align(graph);

    infer(graph, options)?;
    simplify(graph, options)
}

/// Runs the simplifying passes on a graph and its subgraphs.
fn simplify(graph: &mut Graph, options: &Options) -> Result<(), Error> {
    identity::remove(graph);
    halves::keep_wide(graph, options);
    fold::fold(graph, options)?;
    distance::restore(graph);
    tokens::encode(graph);

    // Only native kernels implement the fused layers.
    if options.is_native() {
        composite::restore(graph);
        dense::fuse(graph);
        conv::fuse(graph);
    }
    dense::transpose_weights(graph);

    dead::remove(graph);
    Ok(())
}

/// Simplifies a node's subgraphs. The values that they capture must be final.
fn simplify_bodies(graph: &Graph, node: &mut Node, options: &Options) -> Result<(), Error> {
    body::bind_constants(graph, node);
    for body in node.bodies_mut() {
        simplify(&mut body.graph, options)?;
    }
    body::prune(node);
    Ok(())
}
