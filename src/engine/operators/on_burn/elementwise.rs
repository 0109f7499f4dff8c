//! Element-wise ONNX operators with broadcasting, and casts, on the tensor library burn.
//!
//! Each public function builds the kernel of a node at load time. It leaves a case to the engine's native
//! kernel by returning `None`, or by failing with [`Fault::Unsupported`] if the case shows only at run time.

use super::{Built, Computed, kernel, map};
use crate::{
    DType, budget,
    device::{Binary, DeviceTensor, Fault, Unary},
    operators::{
        Spec,
        broadcast::{Dims, broadcast, limited},
        cast, to_f64,
    },
    plan::{Operands, Reason},
};

/// Checks that the arguments broadcast to a shape within the limit.
fn check_broadcast(operands: &Operands<'_, '_, '_>, limit: usize) -> Result<(), Reason> {
    let args = &operands.args;
    let shape =
        (0..args.len()).try_fold(Dims::new(), |shape, index| broadcast(&shape, &args.shape(index)?))?;
    limited(&shape, limit).map(|_| ())
}

/// Combines all arguments from left to right.
fn fold(
    operands: &mut Operands<'_, '_, '_>,
    limit: usize,
    combine: &dyn Fn(&DeviceTensor, &DeviceTensor) -> Computed,
) -> Computed {
    check_broadcast(operands, limit)?;

    let mut result = operands.get(0)?;
    let alive = budget::alive();
    for index in 1..operands.args.len() {
        result = combine(&result, &operands.get(index)?)?;
        // Only the newest intermediate result is still alive, so the budget stops counting the earlier ones.
        budget::settle(alive.saturating_add(result.bytes()));
    }
    Ok(result)
}

/// Builds the kernel of an operator that is a single primitive. Greater and GreaterOrEqual swap the operands
/// of Less and LessOrEqual.
pub(in crate::operators) fn binary(spec: &Spec<'_>) -> Built {
    let (op, is_swapped) = match spec.op().name.as_str() {
        "Add" | "Sum" => (Binary::Add, false),
        "Sub" => (Binary::Sub, false),
        "Mul" => (Binary::Mul, false),
        "And" | "BitwiseAnd" => (Binary::And, false),
        "Or" | "BitwiseOr" => (Binary::Or, false),
        "Xor" | "BitwiseXor" => (Binary::Xor, false),
        "Equal" => (Binary::Equal, false),
        "Less" => (Binary::Less, false),
        "LessOrEqual" => (Binary::LessOrEqual, false),
        "Greater" => (Binary::Less, true),
        "GreaterOrEqual" => (Binary::LessOrEqual, true),
        _ => return Ok(None),
    };

    // The native kernel reports a missing operand.
    if spec.inputs() != 2 && spec.op().name != "Sum" {
        return Ok(None);
    }

    let limit = spec.limits().elements;
    kernel(move |operands| {
        fold(operands, limit, &|a, b| if is_swapped { b.binary(op, a) } else { a.binary(op, b) })
    })
}

/// Div and Mod.
pub(in crate::operators) fn divide(spec: &Spec<'_>) -> Built {
    let op = if spec.op().name == "Div" { Binary::Div } else { Binary::Rem };
    if spec.inputs() != 2 || (op == Binary::Rem && spec.flag("fmod", false)?) {
        return Ok(None);
    }

    let is_integer = spec.dtype(0)?.is_integer();
    let limit = spec.limits().elements;
    kernel(move |operands| {
        // burn panics on division by zero, and on the overflow of `MIN / -1`.
        if is_integer && to_f64(operands.on_host(1..)?.view(1)?)?.iter().any(|&by| by == 0.0 || by == -1.0) {
            return Err(Fault::Unsupported("an integer divisor of 0 or -1"));
        }
        fold(operands, limit, &|a, b| a.binary(op, b))
    })
}

pub(in crate::operators) fn mean(spec: &Spec<'_>) -> Built {
    let count = spec.inputs() as f64;
    let limit = spec.limits().elements;
    kernel(move |operands| {
        fold(operands, limit, &|a, b| a.binary(Binary::Add, b))?.unary(Unary::DivScalar(count))
    })
}

/// Max and Min, which propagate NaN.
pub(in crate::operators) fn extreme(spec: &Spec<'_>) -> Built {
    let is_max = spec.op().name == "Max";
    let limit = spec.limits().elements;
    let combine = move |a: &DeviceTensor, b: &DeviceTensor| {
        let (low, high) = if is_max { (b, a) } else { (a, b) };
        let mut keeps_a = low.binary(Binary::LessOrEqual, high)?;
        if a.dtype().is_float() {
            keeps_a = keeps_a.binary(Binary::Or, &a.unary(Unary::IsNan)?)?;
        }
        keeps_a.choose(a, b)
    };
    kernel(move |operands| fold(operands, limit, &combine))
}

pub(in crate::operators) fn pow(spec: &Spec<'_>) -> Built {
    let limit = spec.limits().elements;
    kernel(move |operands| {
        check_broadcast(operands, limit)?;
        let base = operands.get(0)?;
        base.binary(Binary::Pow, &operands.get(1)?.cast(base.dtype())?)
    })
}

/// The operator Where: takes argument 1 where argument 0 is true, and argument 2 elsewhere.
pub(in crate::operators) fn choose(spec: &Spec<'_>) -> Built {
    let limit = spec.limits().elements;
    kernel(move |operands| {
        check_broadcast(operands, limit)?;
        operands.get(0)?.choose(&operands.get(1)?, &operands.get(2)?)
    })
}

pub(in crate::operators) fn clip(spec: &Spec<'_>) -> Built {
    // Before version 11 the bounds are attributes.
    let fixed = (spec.version() < 11).then_some([spec.float("min", f32::MIN)?, spec.float("max", f32::MAX)?]);
    if fixed.is_some() && !spec.dtype(0)?.is_float() {
        return Ok(None);
    }

    kernel(move |operands| {
        let mut x = operands.get(0)?;
        if let Some([low, high]) = fixed {
            return x.chain(&[Unary::ClampMin(low.into()), Unary::ClampMax(high.into())]);
        }

        if let Some(low) = operands.optional(1)? {
            let low = low.reshape(&[])?;
            x = x.binary(Binary::Less, &low)?.choose(&low, &x)?;
        }
        if let Some(high) = operands.optional(2)? {
            let high = high.reshape(&[])?;
            x = high.binary(Binary::Less, &x)?.choose(&high, &x)?;
        }
        Ok(x)
    })
}

/// Cast and CastLike.
pub(in crate::operators) fn convert(spec: &Spec<'_>) -> Built {
    let from = spec.dtype(0)?;
    let to = if spec.op().name == "Cast" { cast::target(spec)? } else { spec.dtype(1)? };

    // burn panics on a value that the target integer type cannot hold, so it gets only the casts that are
    // defined for every value.
    let is_signed = |dtype| matches!(dtype, DType::I64 | DType::I32 | DType::I16 | DType::I8);
    let widens = from.is_integer() && to.size() > from.size() && (is_signed(to) || !is_signed(from));
    let is_total = from == to || from == DType::Bool || !to.is_integer() || widens;
    if !is_total || matches!(to, DType::F16 | DType::Str) {
        return Ok(None);
    }

    map(move |x| x.cast(to))
}
