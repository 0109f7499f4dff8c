//! The operators of `ai.onnx.ml`: what converters make of scikit-learn, XGBoost and LightGBM.

mod arrays;
mod classes;
pub(super) mod columns;
mod coupling;
mod ensemble;
pub(super) mod lookup;
pub(super) mod machines;
pub(super) mod maps;
pub(super) mod one_hot;
mod post;
pub(super) mod regression;
pub(super) mod scale;
mod similarity;
pub(super) mod trees;

use super::{
    super::DType, Refusal, Spec, axis, cast, elementary::probabilities, pick::pick, softmax::softmax_f32,
};

pub(crate) use lookup::float_key;

/// Rows and columns of a matrix; a vector is one row.
fn matrix(shape: &[usize]) -> Result<(usize, usize), super::super::plan::Reason> {
    match *shape {
        [columns] => Ok((1, columns)),
        [rows, columns] => Ok((rows, columns)),
        _ => Err(format!("a tensor of shape {shape:?} is no matrix")),
    }
}

/// Refuses what is not computed with.
fn numbers(spec: &Spec<'_>) -> Result<(), Refusal> {
    match spec.dtype(0)? {
        dtype @ (DType::F16 | DType::Bool | DType::Str) => {
            Err(Refusal::invalid(format!("it does not compute with {dtype}")))
        }
        _ => Ok(()),
    }
}

/// Floats of the file, to be computed with in 64 bits.
fn wide(values: &[f32]) -> Vec<f64> {
    values.iter().map(|&value| value.into()).collect()
}
