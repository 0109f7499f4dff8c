//! SQL's functions of numbers, such as `ABS`, `ROUND` and `SIN`: their types and their values.
//!
//! Most of them compute on `f64`. `ABS`, `SIGN`, `ROUND` and `TRUNC` keep an integer exact, and `ROUND` also
//! a decimal.

use super::{
    decimal,
    eval::Fault,
    value::{Type, Value},
};

/// A function of one or two numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Math {
    Abs,
    Acos,
    Acosh,
    Asin,
    Asinh,
    Atan,
    Atan2,
    Atanh,
    Ceil,
    Cos,
    Cosh,
    Cot,
    Degrees,
    Exp,
    Floor,
    Ln,
    Log10,
    Log2,
    Power,
    Radians,
    Round,
    Sign,
    Sin,
    Sinh,
    Sqrt,
    Tan,
    Tanh,
    Trunc,
}

impl Math {
    /// Type-checks a call. Returns the type of the result, or else a description of the expected arguments.
    pub(super) fn check(self, arguments: &[Type]) -> Result<Type, &'static str> {
        let numeric = |argument: Type| argument.is_numeric() || argument == Type::Null;
        match (self, arguments) {
            (Math::Power | Math::Atan2, &[x, y]) if numeric(x) && numeric(y) => Ok(Type::Float),
            (Math::Power | Math::Atan2, _) => Err("two numbers"),
            (Math::Round, &[x, decimals]) if numeric(x) && decimals.fits(Type::Int) => match x {
                // The number of decimals may differ from row to row, so a decimal keeps its scale.
                Type::Decimal(_) => Ok(x),
                _ => Ok(self.rounded_type(x)),
            },
            (Math::Abs, &[x]) if x.is_numeric() => Ok(x),
            (Math::Ceil | Math::Floor | Math::Round | Math::Sign | Math::Trunc, &[x]) if numeric(x) => {
                Ok(self.rounded_type(x))
            }
            (Math::Round, _) => Err("a number, and optionally an integer count of decimals"),
            (_, &[x]) if numeric(x) => Ok(Type::Float),
            _ => Err("one number"),
        }
    }

    /// The result type of a rounding function or of `SIGN`. It is never [`Type::Int`], whose division
    /// truncates: `ROUND(7) / 2` is 3.5.
    fn rounded_type(self, argument: Type) -> Type {
        match argument {
            Type::Decimal(_) => Type::Decimal(0),
            Type::Number => Type::Number,
            _ if argument.base() == Type::Int && !matches!(self, Math::Ceil | Math::Floor) => Type::Whole,
            _ => Type::Float,
        }
    }

    /// Computes the function, which is null if an argument is. `first_type` is the static type of the first
    /// argument, which tells a decimal from a float.
    pub(super) fn call(self, first_type: Type, arguments: &[Value<'_>]) -> Result<Value<'static>, Fault> {
        use Value::{Float, Int, Null};

        Ok(match (self, arguments) {
            (Math::Abs, &[Int(number)]) => Int(number.checked_abs().ok_or(Fault::Overflow)?),
            (Math::Sign, &[Int(number)]) => Int(number.signum()),
            (Math::Round | Math::Trunc, &[Int(number)]) => Int(number),
            (Math::Round, &[Int(number), Int(decimals)]) => {
                Int(decimal::round_integer(number, decimals).ok_or(Fault::Overflow)?)
            }
            // A decimal that cannot be rounded exactly falls through, and is rounded as a float.
            (Math::Round, &[Float(number), Int(decimals)])
                if let Type::Decimal(scale) = first_type
                    && let Some(rounded) = decimal::round(number, scale, decimals) =>
            {
                Float(rounded)
            }
            (_, [x]) => x.as_f64().map_or(Null, |x| Float(self.of_floats(x, 0.0))),
            (_, [x, y]) => match (x.as_f64(), y.as_f64()) {
                (Some(x), Some(y)) => Float(self.of_floats(x, y)),
                _ => Null,
            },
            _ => Null,
        })
    }

    /// The function's value for floats. A call with one argument passes 0 for `y`.
    pub(super) fn of_floats(self, x: f64, y: f64) -> f64 {
        match self {
            Math::Abs => x.abs(),
            Math::Acos => x.acos(),
            Math::Acosh => x.acosh(),
            Math::Asin => x.asin(),
            Math::Asinh => x.asinh(),
            Math::Atan => x.atan(),
            Math::Atan2 => x.atan2(y),
            Math::Atanh => x.atanh(),
            Math::Ceil => x.ceil(),
            Math::Cos => x.cos(),
            Math::Cosh => x.cosh(),
            Math::Cot => x.tan().recip(),
            Math::Degrees => x.to_degrees(),
            Math::Exp => x.exp(),
            Math::Floor => x.floor(),
            Math::Ln => x.ln(),
            Math::Log10 => x.log10(),
            Math::Log2 => x.log2(),
            // NaN stands for null, so it must propagate. But IEEE 754 gives 1 for `pow(NaN, 0)` and
            // `pow(1, NaN)`.
            Math::Power if x.is_nan() || y.is_nan() => f64::NAN,
            // A shortcut for squares. The square of an `f32` is exact in `f64`, so `powf` would give the
            // same.
            Math::Power if y == 2.0 && x == f64::from(x as f32) => x * x,
            Math::Power => x.powf(y),
            Math::Radians => x.to_radians(),
            Math::Round => round(x, y),
            Math::Sign if x == 0.0 => 0.0,
            Math::Sign => x.signum(),
            Math::Sin => x.sin(),
            Math::Sinh => x.sinh(),
            Math::Sqrt => x.sqrt(),
            Math::Tan => x.tan(),
            Math::Tanh => x.tanh(),
            Math::Trunc => x.trunc(),
        }
    }
}

/// Rounds half away from zero, to this many decimals. A negative number of them rounds to tens, hundreds and
/// so on.
fn round(number: f64, decimals: f64) -> f64 {
    // The exponent is bounded so that the scale stays finite.
    let scale = 10f64.powi(decimals.abs().min(300.0) as i32);
    let rounded = if decimals == 0.0 {
        number.round()
    } else if decimals > 0.0 {
        (number * scale).round() / scale
    } else {
        (number / scale).round() * scale
    };

    // Scaling may overflow, as in `ROUND(1e300, 20)`. The number is then left as it is.
    if rounded.is_finite() { rounded } else { number }
}
