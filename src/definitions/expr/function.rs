//! The function table: the names, arguments and implementation of each function.

use std::borrow::Cow;

use super::{
    eval::Fault,
    scope::{Source, check_length},
    value::{Type, Value},
};

/// The implementation that a function name resolves to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Callee {
    /// The first argument that is not null.
    Coalesce,
    /// A timestamp, rounded down.
    DateTrunc,
    /// The greatest or the least argument that is not null.
    Extreme { greatest: bool },
    /// Whether the argument is missing.
    Missing,
    /// The time of the query or operation.
    Now,
    /// Null if two arguments are equal.
    NullIf,
    /// Null if an argument is.
    Strict(Function),
}

/// A row of the function table.
#[derive(Debug)]
pub(super) struct Entry {
    /// The usual name first.
    pub(super) names: &'static [&'static str],
    pub(super) callee: Callee,
    /// A call, as documentation writes it.
    pub(super) usage: &'static str,
    /// A description of the result.
    pub(super) gives: &'static str,
}

/// Every function. The reference of expressions lists it.
pub(super) const TABLE: &[Entry] = &[
    entry(&["abs"], Callee::Strict(Function::Abs), "ABS(x)", "the absolute value"),
    entry(
        &["ceil", "ceiling"],
        Callee::Strict(Function::Ceil),
        "CEIL(x)",
        "the next integer that is not less",
    ),
    entry(&["coalesce"], Callee::Coalesce, "COALESCE(x, ..)", "the first argument that is not null"),
    entry(&["cos"], Callee::Strict(Function::Cos), "COS(x)", "the cosine of an angle in radians"),
    entry(
        &["date_trunc"],
        Callee::DateTrunc,
        "DATE_TRUNC('unit', timestamp)",
        "the start of the second, minute, hour, day, week (Monday), month, quarter or year, in UTC",
    ),
    entry(&["exp"], Callee::Strict(Function::Exp), "EXP(x)", "e to the power of x"),
    entry(&["floor"], Callee::Strict(Function::Floor), "FLOOR(x)", "the next integer that is not greater"),
    entry(
        &["greatest"],
        Callee::Extreme { greatest: true },
        "GREATEST(x, ..)",
        "the greatest argument that is not null",
    ),
    entry(
        &["least"],
        Callee::Extreme { greatest: false },
        "LEAST(x, ..)",
        "the least argument that is not null",
    ),
    entry(
        &["length"],
        Callee::Strict(Function::Length),
        "LENGTH(text)",
        "the number of characters, or of bytes",
    ),
    entry(&["ln"], Callee::Strict(Function::Ln), "LN(x)", "the natural logarithm"),
    entry(&["log10"], Callee::Strict(Function::Log10), "LOG10(x)", "the logarithm to base 10"),
    entry(&["log2"], Callee::Strict(Function::Log2), "LOG2(x)", "the logarithm to base 2"),
    entry(&["lower"], Callee::Strict(Function::Lower), "LOWER(text)", "the text in lower case"),
    entry(
        &["missing"],
        Callee::Missing,
        "MISSING(x)",
        "whether x should have a value that could not be had, such as a late score; false for an ordinary null",
    ),
    entry(&["now"], Callee::Now, "NOW()", "the time at which the query, update or job began"),
    entry(&["nullif"], Callee::NullIf, "NULLIF(x, y)", "null if x equals y, otherwise x"),
    entry(&["power", "pow"], Callee::Strict(Function::Power), "POWER(x, y)", "x to the power of y"),
    entry(
        &["round"],
        Callee::Strict(Function::Round),
        "ROUND(x [, decimals])",
        "x rounded, half away from zero; negative decimals round to tens, hundreds and so on",
    ),
    entry(&["sign"], Callee::Strict(Function::Sign), "SIGN(x)", "-1, 0 or 1"),
    entry(&["sin"], Callee::Strict(Function::Sin), "SIN(x)", "the sine of an angle in radians"),
    entry(&["sqrt"], Callee::Strict(Function::Sqrt), "SQRT(x)", "the square root"),
    entry(&["tan"], Callee::Strict(Function::Tan), "TAN(x)", "the tangent of an angle in radians"),
    entry(&["upper"], Callee::Strict(Function::Upper), "UPPER(text)", "the text in upper case"),
];

const fn entry(
    names: &'static [&'static str],
    callee: Callee,
    usage: &'static str,
    gives: &'static str,
) -> Entry {
    Entry { names, callee, usage, gives }
}

/// Every name, for suggestions.
pub(super) fn names() -> impl Iterator<Item = &'static str> {
    TABLE.iter().flat_map(|entry| entry.names).copied()
}

impl Entry {
    pub(super) fn named(name: &str) -> Option<&'static Entry> {
        TABLE.iter().find(|entry| entry.names.contains(&name))
    }
}

/// A function that is null if an argument is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Function {
    Abs,
    Ceil,
    Cos,
    Exp,
    Floor,
    Length,
    Ln,
    Log10,
    Log2,
    Lower,
    Power,
    Round,
    Sign,
    Sin,
    Sqrt,
    Tan,
    Upper,
}

impl Function {
    /// The result's type for these arguments, or what the arguments should be.
    pub(super) fn check(self, arguments: &[Type]) -> Result<Type, &'static str> {
        let numeric = |at: Type| at.is_numeric() || at == Type::Null;
        match (self, arguments) {
            (Function::Length, [Type::Str | Type::Bytes | Type::Null]) => Ok(Type::Int),
            (Function::Length, _) => Err("one text or bytes"),
            (Function::Lower | Function::Upper, [Type::Str | Type::Null]) => Ok(Type::Str),
            (Function::Lower | Function::Upper, _) => Err("one text"),
            (Function::Power, [a, b]) if numeric(*a) && numeric(*b) => Ok(Type::Float),
            (Function::Power, _) => Err("two numbers"),
            (Function::Round, [of, Type::Int | Type::Null]) if numeric(*of) => Ok(Type::Float),
            (Function::Abs, [Type::Single]) => Ok(Type::Single),
            (Function::Abs | Function::Ceil | Function::Floor | Function::Round | Function::Sign, [of])
                if numeric(*of) =>
            {
                Ok(if *of == Type::Int { Type::Int } else { Type::Float })
            }
            (Function::Round, _) => Err("a number, and optionally an integer count of decimals"),
            (_, [of]) if numeric(*of) => Ok(Type::Float),
            _ => Err("one number"),
        }
    }

    pub(super) fn call<'v>(
        self,
        first: Value<'v>,
        second: Option<Value<'v>>,
        source: &Source<'_>,
    ) -> Result<Value<'v>, Fault> {
        match (self, &first, second) {
            (_, Value::Null, _) | (_, _, Some(Value::Null)) => Ok(Value::Null),
            (Function::Length, Value::Str(text), _) => {
                source.scan(text.len())?;
                Ok(Value::Int(text.chars().count() as i64))
            }
            (Function::Length, Value::Bytes(bytes), _) => Ok(Value::Int(bytes.len() as i64)),
            (Function::Lower, Value::Str(text), _) => in_case(text, str::to_lowercase, source),
            (Function::Upper, Value::Str(text), _) => in_case(text, str::to_uppercase, source),
            (_, Value::Int(number), None) if self.keeps_integers() => self.of_int(*number),
            (_, _, second) => {
                let second = second.and_then(|value| value.as_f64());
                Ok(first.as_f64().map_or(Value::Null, |number| Value::Float(self.of_float(number, second))))
            }
        }
    }

    fn keeps_integers(self) -> bool {
        matches!(self, Function::Abs | Function::Ceil | Function::Floor | Function::Round | Function::Sign)
    }

    fn of_int(self, number: i64) -> Result<Value<'static>, Fault> {
        match self {
            Function::Abs => number.checked_abs().map(Value::Int).ok_or(Fault::Overflow),
            Function::Sign => Ok(Value::Int(number.signum())),
            _ => Ok(Value::Int(number)),
        }
    }

    fn of_float(self, number: f64, second: Option<f64>) -> f64 {
        match self {
            Function::Abs => number.abs(),
            Function::Ceil => number.ceil(),
            Function::Cos => number.cos(),
            Function::Exp => number.exp(),
            Function::Floor => number.floor(),
            Function::Ln => number.ln(),
            Function::Log10 => number.log10(),
            Function::Log2 => number.log2(),
            Function::Power => number.powf(second.unwrap_or(f64::NAN)),
            Function::Round => round(number, second.unwrap_or(0.0)),
            Function::Sign if number == 0.0 || number.is_nan() => number,
            Function::Sign => number.signum(),
            Function::Sin => number.sin(),
            Function::Sqrt => number.sqrt(),
            Function::Tan => number.tan(),
            // The compiler admits numbers to none of these.
            Function::Length | Function::Lower | Function::Upper => f64::NAN,
        }
    }
}

/// The text in another case. That has at most three times as many bytes, and rarely more at all.
fn in_case(text: &str, change: fn(&str) -> String, source: &Source<'_>) -> Result<Value<'static>, Fault> {
    source.convert(text)?;
    let changed = change(text);
    check_length(changed.len())?;
    Ok(Value::Str(Cow::Owned(changed)))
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
