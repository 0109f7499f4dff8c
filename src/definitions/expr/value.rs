//! The values of expressions, and their static types.
//!
//! There are far more [`Type`]s than kinds of [`Value`]. An interval, a count and a number of days are all a
//! `Value::Int` at run time, for example, but they allow different operations. The compiler keeps track of
//! these distinctions, so that evaluation does not have to.

use std::{borrow::Cow, fmt};

use embergrid_base::row::{Kind, ListKind, ListRef, Scalar, VectorRef};
use embergrid_types::{KeyKind, KeyRef, Timestamp, to_hex};

/// The result of an expression, borrowed from the row, the key or the expression where possible.
#[derive(Clone, Debug, PartialEq)]
pub enum Value<'a> {
    /// No value.
    Null,
    /// True or false.
    Bool(bool),
    /// An integer of any width.
    Int(i64),
    /// A float of any width.
    Float(f64),
    /// Text.
    Str(Cow<'a, str>),
    /// Bytes.
    Bytes(Cow<'a, [u8]>),
    /// Milliseconds since the Unix epoch.
    Timestamp(Timestamp),
    /// A vector: the little-endian bytes of its elements.
    Vector(Cow<'a, [u8]>),
    /// A list of integers or of texts, in the packed form of [`ListRef`].
    List(Cow<'a, [u8]>),
}

impl<'a> Value<'a> {
    /// The value as a row's [`Scalar`]: integers as `I64`, floats as `F64`.
    #[inline]
    pub fn scalar(&self) -> Scalar<'_> {
        match self {
            Value::Null => Scalar::Null,
            Value::Bool(value) => Scalar::Bool(*value),
            Value::Int(value) => Scalar::I64(*value),
            Value::Float(value) => Scalar::F64(*value),
            Value::Str(text) => Scalar::Str(text),
            Value::Bytes(bytes) => Scalar::Bytes(bytes),
            Value::Timestamp(time) => Scalar::Timestamp(*time),
            Value::Vector(vector) => Scalar::Vector(VectorRef::from_le_bytes(vector)),
            Value::List(list) => Scalar::List(ListRef::trusted(list)),
        }
    }

    /// The number, or a bool as 0 or 1; `None` for anything else.
    pub fn as_f64(&self) -> Option<f64> {
        match self {
            Value::Bool(value) => Some(f64::from(u8::from(*value))),
            Value::Int(value) => Some(*value as f64),
            Value::Float(value) => Some(*value),
            _ => None,
        }
    }

    /// The bytes of a `Str` or of `Bytes`; `None` for anything else.
    pub(crate) fn as_bytes(&self) -> Option<&[u8]> {
        match self {
            Value::Str(text) => Some(text.as_bytes()),
            Value::Bytes(bytes) => Some(bytes),
            _ => None,
        }
    }

    /// The length of a text, of bytes, of a vector or of a list, in bytes. It is 0 for all other values.
    pub(super) fn heap_bytes(&self) -> usize {
        match self {
            Value::Str(text) => text.len(),
            Value::Bytes(bytes) | Value::Vector(bytes) | Value::List(bytes) => bytes.len(),
            _ => 0,
        }
    }

    /// The value of `__key`. If the map has not `declared` the type of its keys, rows may have keys of
    /// different types. An expression needs a single type, so they all read as text, with bytes in
    /// hexadecimal.
    pub(super) fn key(key: KeyRef<'a>, declared: bool) -> Self {
        match key {
            KeyRef::I64(number) if declared => Value::Int(number),
            KeyRef::I64(number) => Value::Str(number.to_string().into()),
            KeyRef::Str(text) => Value::Str(text.into()),
            KeyRef::Bytes(bytes) if declared => Value::Bytes(bytes.into()),
            KeyRef::Bytes(bytes) => Value::Str(to_hex(bytes).into()),
        }
    }

    /// Copies any borrowed data, so that the value can outlive its row.
    pub fn into_owned(self) -> Value<'static> {
        match self {
            Value::Null => Value::Null,
            Value::Bool(value) => Value::Bool(value),
            Value::Int(value) => Value::Int(value),
            Value::Float(value) => Value::Float(value),
            Value::Str(text) => Value::Str(text.into_owned().into()),
            Value::Bytes(bytes) => Value::Bytes(bytes.into_owned().into()),
            Value::Timestamp(time) => Value::Timestamp(time),
            Value::Vector(vector) => Value::Vector(vector.into_owned().into()),
            Value::List(list) => Value::List(list.into_owned().into()),
        }
    }

    /// A copy that borrows the data of this value, and so allocates nothing.
    pub(super) fn borrowed(&self) -> Value<'_> {
        match self {
            Value::Str(text) => Value::Str(Cow::Borrowed(text)),
            Value::Bytes(bytes) => Value::Bytes(Cow::Borrowed(bytes)),
            Value::Null => Value::Null,
            Value::Bool(value) => Value::Bool(*value),
            Value::Int(value) => Value::Int(*value),
            Value::Float(value) => Value::Float(*value),
            Value::Timestamp(time) => Value::Timestamp(*time),
            Value::Vector(vector) => Value::Vector(Cow::Borrowed(vector)),
            Value::List(list) => Value::List(Cow::Borrowed(list)),
        }
    }
}

impl<'a> From<Scalar<'a>> for Value<'a> {
    fn from(scalar: Scalar<'a>) -> Self {
        match scalar {
            Scalar::Null => Value::Null,
            Scalar::Bool(value) => Value::Bool(value),
            Scalar::I32(value) => Value::Int(value.into()),
            Scalar::I64(value) => Value::Int(value),
            Scalar::F32(value) => Value::Float(value.into()),
            Scalar::F64(value) => Value::Float(value),
            Scalar::Str(text) => Value::Str(text.into()),
            Scalar::Bytes(bytes) => Value::Bytes(bytes.into()),
            Scalar::Timestamp(time) => Value::Timestamp(time),
            Scalar::Vector(vector) => Value::Vector(vector.as_le_bytes().into()),
            Scalar::List(list) => Value::List(list.as_bytes().into()),
        }
    }
}

/// The static type of an expression.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Type {
    /// The type of `NULL`, which has no other value.
    Null,
    Bool,
    /// An integer of 64 bits, whose division truncates: `7 / 2` is 3.
    Int,
    /// An integer whose division keeps the fraction, such as a sum. PostgreSQL types it as `numeric`.
    Whole,
    /// An interval, as an integer of milliseconds.
    Interval,
    /// An interval as a float of milliseconds, such as an interval times 1.5.
    FloatInterval,
    /// The difference of two dates: an integer that must not be taken for milliseconds.
    Days,
    /// A [decimal](super::decimal) with this scale, the number of digits after the point. It is held as a
    /// float.
    Decimal(u8),
    /// A float of 32 bits.
    Single,
    /// A float of 64 bits.
    Float,
    Str,
    Bytes,
    /// An instant: SQL's `TIMESTAMPTZ`, and the type of timestamp columns.
    Timestamp,
    /// The reading of a local clock: SQL's `TIMESTAMP`. Where it meets an instant, it is taken as UTC.
    Local,
    /// A date, held as its midnight in UTC.
    Date,
    /// A vector of this many `f32` elements.
    Vector(u32),
    List(ListKind),
    /// A field of a connector's [record](super::record), before its context demands a type.
    Unknown,
    /// A number from such a field: an exact integer if it is whole, and otherwise a float. Its division keeps
    /// the fraction.
    Number,
}

impl Type {
    pub(super) fn of_column(kind: Kind) -> Type {
        match kind {
            Kind::Bool => Type::Bool,
            Kind::I32 | Kind::I64 => Type::Int,
            Kind::F32 => Type::Single,
            Kind::F64 => Type::Float,
            Kind::Str => Type::Str,
            Kind::Bytes => Type::Bytes,
            Kind::Timestamp => Type::Timestamp,
            Kind::Vector(len) => Type::Vector(len),
            Kind::List(kind) => Type::List(kind),
        }
    }

    /// The type of a numeric literal that is not an integer of 64 bits: a decimal, unless it has an exponent.
    pub(super) fn of_literal(digits: &str) -> Type {
        if digits.contains(['e', 'E']) {
            return Type::Float;
        }
        let scale = digits.split_once('.').map_or(0, |(_, fraction)| fraction.len());
        u8::try_from(scale).map_or(Type::Float, Type::Decimal)
    }

    /// The type of `__key`, which is text if the map declares none.
    pub(super) fn of_key(kind: Option<KeyKind>) -> Type {
        match kind {
            Some(KeyKind::I64) => Type::Int,
            Some(KeyKind::Bytes) => Type::Bytes,
            Some(KeyKind::Str) | None => Type::Str,
        }
    }

    /// The corresponding column type; `None` if it is always null.
    pub(super) fn kind(self) -> Option<Kind> {
        Some(match self {
            Type::Null | Type::Unknown => return None,
            Type::Bool => Kind::Bool,
            Type::Int | Type::Whole | Type::Interval | Type::Days => Kind::I64,
            Type::Decimal(_) | Type::Single | Type::Float | Type::FloatInterval | Type::Number => Kind::F64,
            Type::Str => Kind::Str,
            Type::Bytes => Kind::Bytes,
            Type::Timestamp | Type::Local | Type::Date => Kind::Timestamp,
            Type::Vector(len) => Kind::Vector(len),
            Type::List(kind) => Kind::List(kind),
        })
    }

    /// The type of a column that holds its values. This drops the distinctions that only the compiler makes.
    pub(super) fn base(self) -> Type {
        match self {
            Type::Whole | Type::Interval | Type::Days => Type::Int,
            Type::Decimal(_) | Type::FloatInterval | Type::Number => Type::Float,
            Type::Local | Type::Date => Type::Timestamp,
            other => other,
        }
    }

    /// Whether it may stand where this base type is expected.
    pub(super) fn fits(self, expected: Type) -> bool {
        self == Type::Null || self.base() == expected
    }

    pub(super) fn is_numeric(self) -> bool {
        matches!(self.base(), Type::Int | Type::Single | Type::Float)
    }

    pub(super) fn is_interval(self) -> bool {
        matches!(self, Type::Interval | Type::FloatInterval)
    }

    pub(super) fn is_time(self) -> bool {
        self.base() == Type::Timestamp
    }

    /// The type of a time after it is shifted or truncated. A date becomes a local time.
    pub(super) fn with_time_of_day(self) -> Type {
        if matches!(self, Type::Date | Type::Local) { Type::Local } else { Type::Timestamp }
    }

    /// The common type of two values, such as the branches of a `CASE`; `None` if there is none. It follows
    /// PostgreSQL's order of implicit casts. Null joins any type, and an interval stays an interval.
    pub(super) fn join(self, other: Type) -> Option<Type> {
        // Picks whichever of the two types comes first in a list.
        let first_of =
            |types: &[Type]| types.iter().copied().find(|listed| *listed == self || *listed == other);

        match (self, other) {
            (a, b) if a == b => Some(a),
            (Type::Null, other) | (other, Type::Null) => Some(other),
            (Type::Interval, Type::Int | Type::Whole) | (Type::Int | Type::Whole, Type::Interval) => {
                Some(Type::Interval)
            }
            (interval, other) | (other, interval) if interval.is_interval() => {
                (other.is_numeric() && other != Type::Days).then_some(Type::FloatInterval)
            }
            (Type::Number, other) | (other, Type::Number) if other.is_numeric() => {
                Some(if other.base() == Type::Int { Type::Number } else { Type::Float })
            }
            (Type::Decimal(a), Type::Decimal(b)) => Some(Type::Decimal(a.max(b))),
            (decimal @ Type::Decimal(_), other) | (other, decimal @ Type::Decimal(_))
                if other.base() == Type::Int =>
            {
                Some(decimal)
            }
            (a, b) if a.is_numeric() && b.is_numeric() => {
                first_of(&[Type::Float, Type::Single, Type::Whole, Type::Days])
            }
            (a, b) if a.is_time() && b.is_time() => first_of(&[Type::Timestamp, Type::Local]),
            _ => None,
        }
    }
}

impl fmt::Display for Type {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Type::Null => "null",
            Type::Bool => "bool",
            Type::Int | Type::Whole => "integer",
            Type::Interval | Type::FloatInterval => "interval",
            Type::Days => "a number of days",
            Type::Decimal(_) | Type::Single | Type::Float => "float",
            Type::Str => "text",
            Type::Bytes => "bytes",
            Type::Timestamp | Type::Local => "timestamp",
            Type::Date => "date",
            Type::Vector(_) => "vector",
            Type::List(ListKind::I64) => "list<i64>",
            Type::List(ListKind::Str) => "list<str>",
            Type::Unknown => "field",
            Type::Number => "number",
        })
    }
}
