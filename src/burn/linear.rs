//! Makes the recording of a linear layer independent of the number of rows.
//!
//! For an input of three or more dimensions, burn's `linear` records one of two forms. It either broadcasts
//! the weight, or folds the input into a matrix and unfolds the product. `MatmulTransformPolicy` chooses by
//! the sizes, the number of rows among them, so two recordings of one layer may differ. This module replaces
//! each folded form with the operation `Linear`, which is lowered to the same nodes as the broadcast form.

use std::collections::HashMap;

use burn_capture::TensorId;
use burn_ir::{
    BaseOperationIr, FloatOperationIr, LinearOpIr, ModuleOperationIr, NumericOperationIr, OperationIr,
    TensorIr,
};

/// The operation that computes each tensor.
type Producers<'a> = HashMap<TensorId, &'a OperationIr>;

/// Replaces the last operation of each folded linear layer. The others stay, because a function that folds
/// its input by hand may read their results too; if nothing does, they are not lowered.
pub(crate) fn unfold_linear_layers(operations: &[OperationIr]) -> Vec<OperationIr> {
    let mut producers = Producers::new();
    for operation in operations {
        producers.extend(operation.outputs().map(|tensor| (tensor.id, operation)));
    }

    let unfold = |operation: &OperationIr| match folded_layer(operation, &producers) {
        Some(layer) => OperationIr::Module(ModuleOperationIr::Linear(layer)),
        None => operation.clone(),
    };
    operations.iter().map(unfold).collect()
}

/// Matches `reshape(matmul(reshape(x), weight) + reshape(bias))`, with or without the bias.
fn folded_layer(last: &OperationIr, producers: &Producers<'_>) -> Option<LinearOpIr> {
    let OperationIr::BaseFloat(BaseOperationIr::Reshape(unfolding)) = last else { return None };

    let mut product = &unfolding.input;
    let mut bias = None;
    if let OperationIr::NumericFloat(_, NumericOperationIr::Add(sum)) = producers.get(&product.id)? {
        product = &sum.lhs;
        bias = Some(before_reshape(&sum.rhs, producers)?);
        if sum.rhs.shape[0] != 1 {
            return None;
        }
    }

    let OperationIr::Float(_, FloatOperationIr::Matmul(matmul)) = producers.get(&product.id)? else {
        return None;
    };
    let x = before_reshape(&matmul.lhs, producers)?;
    let weight = &matmul.rhs;
    let out = &unfolding.out;

    // The same operations with other shapes are not a linear layer.
    let [input_width, output_width] = weight.shape[..] else { return None };
    let leading = x.shape.strip_suffix(&[input_width])?;
    let is_layer = leading.len() >= 2
        && out.shape.strip_suffix(&[output_width]) == Some(leading)
        && bias.is_none_or(|bias| bias.shape[..] == [output_width]);

    is_layer.then(|| LinearOpIr {
        x: x.clone(),
        weight: weight.clone(),
        bias: bias.cloned(),
        out: out.clone(),
    })
}

/// The input of the `Reshape` that computes a tensor.
fn before_reshape<'a>(tensor: &TensorIr, producers: &Producers<'a>) -> Option<&'a TensorIr> {
    match producers.get(&tensor.id)? {
        OperationIr::BaseFloat(BaseOperationIr::Reshape(reshape)) => Some(&reshape.input),
        _ => None,
    }
}
