//! Rewrites the squared distances of exported k-means models.
//!
//! The exporter writes the distance of a row `x` from a centre `c` as `|c|² + (|x|² - 2xc)`, which suffers
//! from cancellation near a centre. This pass replaces the outer sum by the operator CDist, which computes
//! the distances from the differences instead, as scikit-learn does.

use std::collections::BTreeMap;

use super::super::{
    super::{Data, Tensor, budget},
    Attribute, Graph, Node, OpName, ValueId,
};

pub(super) fn restore(graph: &mut Graph) {
    let givers = graph.givers();
    for index in 0..graph.nodes.len() {
        let Some((rows, centres)) = measured(graph, &givers, index) else { continue };
        let node = &mut graph.nodes[index];
        node.op = OpName { domain: "com.microsoft".to_owned(), name: "CDist".to_owned() };
        node.version = 1;
        node.inputs = vec![Some(rows), Some(centres)];
        node.attributes = BTreeMap::from([("metric".to_owned(), Attribute::Text("sqeuclidean".to_owned()))]);
    }
}

/// Matches `Add(|c|², Add(ReduceSumSquare(x), Gemm(x, c)))` at node `index`, and returns `x` and `c`.
fn measured(graph: &Graph, givers: &[Option<usize>], index: usize) -> Option<(ValueId, ValueId)> {
    let giver = |value: ValueId| givers[value.index()].map(|giver| &graph.nodes[giver]);
    // `squares` is `|c|²`, `own` is `|x|²`, and `products` is `-2xc`.
    let (squares, rest) = pair(&graph.nodes[index], "Add")?;
    let (own, products) = pair(giver(rest)?, "Add")?;
    let own = giver(own)?;
    let products = giver(products)?;
    let rows = own.inputs.first().copied()??;
    let centres = products.inputs.get(1).copied()??;

    // As the bias of the Gemm, the exporter passes the rows' squares times zero.
    let is_zero = |bias: ValueId| {
        let factors = giver(bias).and_then(|node| pair(node, "Mul"));
        let zero = factors.and_then(|(_, zero)| graph.constant(zero));
        zero.is_some_and(|zero| zero.data == Data::F32(vec![0.0]))
    };
    let is_own = own.op.parts() == ("ai.onnx", "ReduceSumSquare") && each_row(graph, own);
    let is_products = products.op.parts() == ("ai.onnx", "Gemm")
        && products.inputs[0] == Some(rows)
        && products.attributes.get("alpha") == Some(&Attribute::Float(-2.0))
        && products.attributes.get("transB") == Some(&Attribute::Int(1))
        && matches!(products.attributes.get("transA"), None | Some(Attribute::Int(0)))
        && products.inputs.get(2).copied().flatten().is_none_or(is_zero);

    // Charge the work: any number of nodes may share the same centres.
    let fits = budget::work(graph.constant(centres)?.data.len()).is_ok()
        && are_squares(graph.constant(squares)?, graph.constant(centres)?);
    (is_own && is_products && fits).then_some((rows, centres))
}

/// The two operands of `node`, if it is the standard binary operator `name`.
fn pair(node: &Node, name: &str) -> Option<(ValueId, ValueId)> {
    match node.inputs[..] {
        [Some(first), Some(second)] if node.op.parts() == ("ai.onnx", name) => Some((first, second)),
        _ => None,
    }
}

/// Whether a reduction yields a column: one value for each row of a matrix.
fn each_row(graph: &Graph, node: &Node) -> bool {
    let axes = match node.inputs.get(1).copied().flatten() {
        Some(axes) => graph.constant(axes).is_some_and(|axes| axes.data == Data::I64(vec![1])),
        None => node.attributes.get("axes") == Some(&Attribute::Ints(vec![1])),
    };
    axes && matches!(node.attributes.get("keepdims"), None | Some(Attribute::Int(1)))
}

/// Whether `squares` holds the squared norm of each centre, to `f32` precision.
fn are_squares(squares: &Tensor, centres: &Tensor) -> bool {
    let (Data::F32(squares), Data::F32(data), [count, columns]) =
        (&squares.data, &centres.data, &centres.shape[..])
    else {
        return false;
    };

    let is_square = |(square, centre): (&f32, &[f32])| {
        let exact: f64 = centre.iter().map(|value| f64::from(*value).powi(2)).sum();
        (f64::from(*square) - exact).abs() <= 1e-5 * exact
    };
    *columns > 0 && squares.len() == *count && squares.iter().zip(data.chunks(*columns)).all(is_square)
}

#[cfg(test)]
mod tests {
    use super::{
        super::{dead, sample::Sample},
        *,
    };

    /// The exported graph for the centres (1, 2) and (3, 4), with `second` as the second one's squared norm.
    fn exported(second: f32) -> Sample {
        let mut sample = Sample::default();
        let x = sample.input("x");
        let own = sample.node("ReduceSumSquare", &[x]);
        sample.last().attributes.insert("axes".into(), Attribute::Ints(vec![1]));
        let centres = sample.constant(Tensor::f32([2, 2], vec![1.0, 2.0, 3.0, 4.0]));
        let products = sample.node("Gemm", &[x, centres]);
        sample.last().attributes.insert("alpha".into(), Attribute::Float(-2.0));
        sample.last().attributes.insert("transB".into(), Attribute::Int(1));
        let rest = sample.node("Add", &[own, products]);
        let squares = sample.constant(Tensor::f32([2], vec![5.0, second]));
        let distances = sample.node("Add", &[squares, rest]);
        sample.output(distances);
        restore(&mut sample.graph);
        dead::remove(&mut sample.graph);
        sample
    }

    #[test]
    fn the_distance_to_a_centre_is_that_of_the_differences() {
        assert_eq!(exported(25.0).operators(), ["CDist"]);
        assert_eq!(exported(24.0).operators().len(), 4);
    }
}
