//! Maps the engine's element-wise primitives and reductions to the functions of a burn backend.
//!
//! burn has separate functions for float, integer and boolean tensors. `None` means that it has none for this
//! operation on this kind of tensor. `bools` is the device's representation of boolean results.

use burn_backend::{Backend, BoolDType, DType, IntDType, TensorMetadata, tensor::FloatTensor};

use super::Primitive::{self, Bool, Float, Int};
use crate::device::{AlongAxis, Binary, Unary};

pub(super) fn unary<B: Backend>(op: Unary, x: Primitive<B>, bools: BoolDType) -> Option<Primitive<B>> {
    Some(match (op, x) {
        (Unary::IsNan, Float(x)) => Bool(B::float_is_nan(x, bools)),
        (Unary::EqualTo(value), Float(x)) => Bool(B::float_equal_elem(x, value.into(), bools)),
        (Unary::LessThan(value), Float(x)) => Bool(B::float_lower_elem(x, value.into(), bools)),
        (Unary::GreaterThan(value), Float(x)) => Bool(B::float_greater_elem(x, value.into(), bools)),
        (op, Float(x)) => Float(function::<B>(op, x)?),
        (Unary::Abs, Int(x)) => Int(B::int_abs(x)),
        (Unary::Neg, Int(x)) => Int(B::int_neg(x)),
        (Unary::Sign, Int(x)) => Int(B::int_sign(x)),
        (Unary::Relu, Int(x)) => Int(B::int_clamp_min(x, 0.into())),
        (Unary::Not, Int(x)) => Int(B::bitwise_not(x)),
        (Unary::Not, Bool(x)) => Bool(B::bool_not(x)),
        _ => return None,
    })
}

/// The functions from floats to floats.
fn function<B: Backend>(op: Unary, x: FloatTensor<B>) -> Option<FloatTensor<B>> {
    Some(match op {
        Unary::Abs => B::float_abs(x),
        Unary::Neg => B::float_neg(x),
        Unary::Sign => B::float_sign(x),
        Unary::Relu => B::relu(x),
        Unary::Exp => B::float_exp(x),
        Unary::Log => B::float_log(x),
        Unary::Log1p => B::float_log1p(x),
        Unary::Sqrt => B::float_sqrt(x),
        Unary::Recip => B::float_recip(x),
        Unary::Floor => B::float_floor(x),
        Unary::Ceil => B::float_ceil(x),
        Unary::Round => B::float_round(x),
        Unary::Sin => B::float_sin(x),
        Unary::Cos => B::float_cos(x),
        Unary::Tan => B::float_tan(x),
        Unary::Asin => B::float_asin(x),
        Unary::Acos => B::float_acos(x),
        Unary::Atan => B::float_atan(x),
        Unary::Sinh => B::float_sinh(x),
        Unary::Cosh => B::float_cosh(x),
        Unary::Tanh => B::float_tanh(x),
        Unary::Asinh => B::float_asinh(x),
        Unary::Acosh => B::float_acosh(x),
        Unary::Atanh => B::float_atanh(x),
        Unary::Erf => B::float_erf(x),
        // burn's sigmoid rounds its argument to 32 bits.
        Unary::Sigmoid if x.dtype() == DType::F64 => {
            B::float_recip(B::float_add_scalar(B::float_exp(B::float_neg(x)), 1.0.into()))
        }
        Unary::Sigmoid => B::sigmoid(x),
        Unary::Gelu => B::gelu(x),
        Unary::LeakyRelu(slope) => B::leaky_relu(x, slope.into()),
        Unary::AddScalar(value) => B::float_add_scalar(x, value.into()),
        Unary::MulScalar(value) => B::float_mul_scalar(x, value.into()),
        Unary::DivScalar(value) => B::float_div_scalar(x, value.into()),
        Unary::ClampMin(value) => B::float_clamp_min(x, value.into()),
        Unary::ClampMax(value) => B::float_clamp_max(x, value.into()),
        Unary::Not | Unary::IsNan | Unary::EqualTo(_) | Unary::LessThan(_) | Unary::GreaterThan(_) => {
            return None;
        }
    })
}

pub(super) fn binary<B: Backend>(
    op: Binary,
    left: Primitive<B>,
    right: Primitive<B>,
    bools: BoolDType,
) -> Option<Primitive<B>> {
    Some(match (left, right) {
        (Float(a), Float(b)) => match op {
            Binary::Add => Float(B::float_add(a, b)),
            Binary::Sub => Float(B::float_sub(a, b)),
            Binary::Mul => Float(B::float_mul(a, b)),
            Binary::Div => Float(B::float_div(a, b)),
            Binary::Rem => Float(B::float_remainder(a, b)),
            Binary::Pow => Float(B::float_powf(a, b)),
            Binary::Equal => Bool(B::float_equal(a, b, bools)),
            Binary::Less => Bool(B::float_lower(a, b, bools)),
            Binary::LessOrEqual => Bool(B::float_lower_equal(a, b, bools)),
            Binary::And | Binary::Or | Binary::Xor => return None,
        },
        (Int(a), Int(b)) => match op {
            Binary::Add => Int(B::int_add(a, b)),
            Binary::Sub => Int(B::int_sub(a, b)),
            Binary::Mul => Int(B::int_mul(a, b)),
            Binary::Div => Int(B::int_div(a, b)),
            Binary::Rem => Int(B::int_remainder(a, b)),
            Binary::And => Int(B::bitwise_and(a, b)),
            Binary::Or => Int(B::bitwise_or(a, b)),
            Binary::Xor => Int(B::bitwise_xor(a, b)),
            Binary::Equal => Bool(B::int_equal(a, b, bools)),
            Binary::Less => Bool(B::int_lower(a, b, bools)),
            Binary::LessOrEqual => Bool(B::int_lower_equal(a, b, bools)),
            Binary::Pow => return None,
        },
        (Bool(a), Bool(b)) => Bool(match op {
            Binary::And => B::bool_and(a, b),
            Binary::Or => B::bool_or(a, b),
            Binary::Xor => B::bool_xor(a, b),
            Binary::Equal => B::bool_equal(a, b),
            _ => return None,
        }),
        _ => return None,
    })
}

pub(super) fn along<B: Backend>(op: AlongAxis, x: Primitive<B>, axis: usize) -> Option<Primitive<B>> {
    Some(match x {
        Float(x) => match op {
            AlongAxis::Sum => Float(B::float_sum_dim(x, axis)),
            AlongAxis::Mean => Float(B::float_mean_dim(x, axis)),
            AlongAxis::Prod => Float(B::float_prod_dim(x, axis)),
            AlongAxis::Max => Float(B::float_max_dim(x, axis)),
            AlongAxis::Min => Float(B::float_min_dim(x, axis)),
            AlongAxis::ArgMax => Int(B::float_argmax(x, axis, IntDType::I64)),
            AlongAxis::ArgMin => Int(B::float_argmin(x, axis, IntDType::I64)),
            AlongAxis::CumSum => Float(B::float_cumsum(x, axis)),
            AlongAxis::CumProd => Float(B::float_cumprod(x, axis)),
            AlongAxis::Softmax => Float(B::softmax(x, axis)),
            AlongAxis::LogSoftmax => Float(B::log_softmax(x, axis)),
        },
        Int(x) => Int(match op {
            AlongAxis::Sum => B::int_sum_dim(x, axis),
            AlongAxis::Prod => B::int_prod_dim(x, axis),
            AlongAxis::Max => B::int_max_dim(x, axis),
            AlongAxis::Min => B::int_min_dim(x, axis),
            AlongAxis::ArgMax => B::int_cast(B::int_argmax(x, axis), IntDType::I64),
            AlongAxis::ArgMin => B::int_cast(B::int_argmin(x, axis), IntDType::I64),
            AlongAxis::CumSum => B::int_cumsum(x, axis),
            AlongAxis::CumProd => B::int_cumprod(x, axis),
            AlongAxis::Mean | AlongAxis::Softmax | AlongAxis::LogSoftmax => return None,
        }),
        Bool(_) => return None,
    })
}
