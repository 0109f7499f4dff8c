//! Functions of numbers.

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
    /// The result's type for these arguments, or what the arguments should be.
    pub(super) fn check(self, arguments: &[Type]) -> Result<Type, &'static str> {
        let numeric = |at: Type| at.is_numeric() || at == Type::Null;
        let rounded = |of: Type, keeps_scale: bool| match of {
            Type::Decimal(scale) => Type::Decimal(if keeps_scale { scale } else { 0 }),
            Type::Number => Type::Number,
            _ if of.base() == Type::Int && !matches!(self, Math::Ceil | Math::Floor) => Type::Whole,
            _ => Type::Float,
        };
        match (self, arguments) {
            (Math::Power | Math::Atan2, &[a, b]) if numeric(a) && numeric(b) => Ok(Type::Float),
            (Math::Power | Math::Atan2, _) => Err("two numbers"),
            (Math::Round, &[of, decimals]) if numeric(of) && decimals.fits(Type::Int) => {
                Ok(rounded(of, true))
            }
            (Math::Abs, &[of]) if of.is_numeric() => Ok(of),
            (Math::Ceil | Math::Floor | Math::Round | Math::Sign | Math::Trunc, &[of]) if numeric(of) => {
                Ok(rounded(of, false))
            }
            (Math::Round, _) => Err("a number, and optionally an integer count of decimals"),
            (_, &[of]) if numeric(of) => Ok(Type::Float),
            _ => Err("one number"),
        }
    }

    /// Its value; null if an argument is. `first` is the type of the first argument.
    pub(super) fn call(self, first: Type, arguments: &[Value<'_>]) -> Result<Value<'static>, Fault> {
        use Value::{Float, Int};
        let float = |x: Option<f64>, y| x.zip(y).map_or(Value::Null, |(x, y)| Float(self.of_floats(x, y)));
        Ok(match (self, arguments) {
            (Math::Abs, &[Int(number)]) => Int(number.checked_abs().ok_or(Fault::Overflow)?),
            (Math::Sign, &[Int(number)]) => Int(number.signum()),
            (Math::Round | Math::Trunc, &[Int(number)]) => Int(number),
            (Math::Round, &[Int(number), Int(decimals)]) => {
                Int(decimal::round_integer(number, decimals).ok_or(Fault::Overflow)?)
            }
            (Math::Round, &[Float(number), Int(decimals)])
                if let Type::Decimal(scale) = first
                    && let Some(rounded) = decimal::round(number, scale, decimals) =>
            {
                Float(rounded)
            }
            (_, [x]) => float(x.as_f64(), Some(0.0)),
            (_, [x, y]) => float(x.as_f64(), y.as_f64()),
            _ => Value::Null,
        })
    }

    /// The function's value for floats. A function of one number takes 0 for `y`.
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
            // IEEE 754 gives 1 for `pow(NaN, 0)` and `pow(1, NaN)`.
            Math::Power if x.is_nan() || y.is_nan() => f64::NAN,
            // The square of a float of 32 bits is exact, so `powf` would give the same.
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

/// Half away from zero, to this many decimals; a negative number of them rounds to tens, hundreds and so on.
fn round(number: f64, decimals: f64) -> f64 {
    // Bounded so that the scale stays finite.
    let scale = 10f64.powi(decimals.abs().min(300.0) as i32);
    let rounded = match decimals {
        0.0 => number.round(),
        _ if decimals > 0.0 => (number * scale).round() / scale,
        _ => (number / scale).round() * scale,
    };
    if rounded.is_finite() { rounded } else { number }
}
