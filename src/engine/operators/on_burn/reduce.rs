//! The ONNX reductions, cumulative sums and products, and softmax, on the tensor library burn.
//!
//! Each builder reads a node's attributes at load time and returns its kernel, or `None` to leave the node to
//! the engine's native kernel.

use super::{Built, Computed, kernel, map, movement::pad_axis};
use crate::{
    budget,
    device::{AlongAxis, Binary, DeviceTensor, Fault, Unary},
    operators::{
        Spec, axis,
        pick::ints,
        reduce::{Axes, left},
        softmax::SoftmaxAxis,
    },
};

/// Reduces each axis for which `axes` is true, one after the other. The reduced axes remain, with size 1.
pub(super) fn over(x: &DeviceTensor, op: AlongAxis, axes: &[bool]) -> Computed {
    (0..axes.len()).filter(|&at| axes[at]).try_fold(x.clone(), |x, at| x.along(op, at))
}

pub(super) fn squares(x: &DeviceTensor) -> Computed {
    x.binary(Binary::Mul, x)
}

/// `ln(sum(exp(x)))`. Shifts by the maximum where that is finite, so that no exponential overflows.
fn log_sum_exp(x: &DeviceTensor, axes: &[bool]) -> Computed {
    let max = over(x, AlongAxis::Max, axes)?;
    let shift = max.chain(&[Unary::Abs, Unary::EqualTo(f64::INFINITY)])?.choose(&x.scalar(0.0)?, &max)?;
    let sum = over(&x.binary(Binary::Sub, &shift)?.unary(Unary::Exp)?, AlongAxis::Sum, axes)?;
    sum.unary(Unary::Log)?.binary(Binary::Add, &shift)
}

pub(in crate::operators) fn reduce(spec: &Spec<'_>) -> Built {
    use AlongAxis::{Max, Mean, Min, Prod, Sum};
    let reduce: fn(&DeviceTensor, &[bool]) -> Computed = match spec.op().name.as_str() {
        "ReduceSum" => |x, axes| over(x, Sum, axes),
        "ReduceMean" => |x, axes| over(x, Mean, axes),
        "ReduceProd" => |x, axes| over(x, Prod, axes),
        "ReduceMax" => |x, axes| over(x, Max, axes),
        "ReduceMin" => |x, axes| over(x, Min, axes),
        "ReduceL1" => |x, axes| over(&x.unary(Unary::Abs)?, Sum, axes),
        "ReduceL2" => |x, axes| over(&squares(x)?, Sum, axes)?.unary(Unary::Sqrt),
        "ReduceSumSquare" => |x, axes| over(&squares(x)?, Sum, axes),
        "ReduceLogSum" => |x, axes| over(x, Sum, axes)?.unary(Unary::Log),
        _ => log_sum_exp,
    };

    let axes = Axes::new(spec)?;
    kernel(move |operands| {
        let x = operands.get(0)?;
        let reduced = axes.folded(operands.on_host(1..)?, x.shape().len())?;
        reduce(&x, &reduced)?.reshape(&left(x.shape(), &reduced, axes.keep))
    })
}

/// ArgMax and ArgMin.
pub(in crate::operators) fn arg_extreme(spec: &Spec<'_>) -> Built {
    if spec.flag("select_last_index", false)? {
        return Ok(None);
    }

    let at = spec.int("axis", 0)?;
    let keep = spec.flag("keepdims", true)?;
    let op = if spec.op().name == "ArgMax" { AlongAxis::ArgMax } else { AlongAxis::ArgMin };
    map(move |x| {
        let at = axis(at, x.shape().len())?;
        let reduced: Vec<bool> = (0..x.shape().len()).map(|other| other == at).collect();
        x.along(op, at)?.reshape(&left(x.shape(), &reduced, keep))
    })
}

/// CumSum and CumProd.
pub(in crate::operators) fn cumulative(spec: &Spec<'_>) -> Built {
    let (op, identity) =
        if spec.op().name == "CumSum" { (AlongAxis::CumSum, 0.0) } else { (AlongAxis::CumProd, 1.0) };
    let exclusive = spec.flag("exclusive", false)?;
    let reverse = spec.flag("reverse", false)?;
    let limits = *spec.limits();

    kernel(move |operands| {
        let x = operands.get(0)?;
        let [at] = ints(operands.on_host(1..)?.view(1)?)?[..] else {
            return Err(Fault::Unsupported("an axis that is not one number"));
        };
        let at = axis(at, x.shape().len())?;

        let flip = |x: DeviceTensor| match reverse {
            false => Ok(x),
            true => {
                budget::ask(x.shape()[at])?;
                x.select(at, &(0..x.shape()[at]).rev().collect::<Vec<_>>())
            }
        };

        let mut x = flip(x)?;
        if exclusive {
            // An exclusive result omits the element itself, so shift the input by one and put the identity
            // first.
            x = pad_axis(&x, at, (1, -1), &x.scalar(identity)?, &limits)?;
        }
        flip(x.along(op, at)?)
    })
}

/// Softmax and LogSoftmax.
pub(in crate::operators) fn softmax(spec: &Spec<'_>) -> Built {
    let op = if spec.op().name == "Softmax" { AlongAxis::Softmax } else { AlongAxis::LogSoftmax };
    let at = SoftmaxAxis::new(spec)?;
    map(move |x| {
        let (along, after) = at.split(x.shape())?;
        let before = x.len() / along / after;
        let lines = if after == 1 { x.reshape(&[before, along]) } else { x.reshape(&[before, along, after]) };
        lines?.along(op, 1)?.reshape(x.shape())
    })
}
