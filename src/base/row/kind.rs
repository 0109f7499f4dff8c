//! The types of columns, and their names in schema files.

use std::{fmt, str::FromStr};

use embergrid_types::{Error, KeyKind, nearest};
use serde::{Deserialize, Serialize};

use super::ListKind;

/// The most elements of a vector column.
pub const MAX_VECTOR: u32 = 65_536;

/// The type of a column. Written as in schema files: `f64`, `str`, `vector<f32,30>`, `list<i64>`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub enum Kind {
    /// True or false.
    Bool,
    /// A 32-bit signed integer.
    I32,
    /// A 64-bit signed integer.
    I64,
    /// A 32-bit float.
    F32,
    /// A 64-bit float.
    F64,
    /// UTF-8 text.
    Str,
    /// Opaque bytes.
    Bytes,
    /// Milliseconds since the Unix epoch.
    Timestamp,
    /// This many `f32`.
    Vector(u32),
    /// Up to [`MAX_LIST`](super::MAX_LIST) integers or texts, none of them null.
    List(ListKind),
}

impl Kind {
    /// The type of the column that holds a map's keys. Keys of an undeclared kind are written as text, as in
    /// a CSV file.
    pub fn of_key(kind: Option<KeyKind>) -> Kind {
        match kind {
            Some(KeyKind::I64) => Kind::I64,
            Some(KeyKind::Bytes) => Kind::Bytes,
            Some(KeyKind::Str) | None => Kind::Str,
        }
    }

    /// The type for an array of `len` values that a model reads as `element`s. Only floats make a vector,
    /// which would round ids.
    pub fn of_array(element: Kind, len: u32) -> Kind {
        match element {
            Kind::I32 | Kind::I64 => Kind::List(ListKind::I64),
            Kind::Str => Kind::List(ListKind::Str),
            _ => Kind::Vector(len),
        }
    }

    /// Its width in the row's fixed section, in bytes; `None` for types that are stored in the variable
    /// section.
    pub fn fixed_bytes(self) -> Option<usize> {
        match self {
            Kind::Bool => Some(1),
            Kind::I32 | Kind::F32 => Some(4),
            Kind::I64 | Kind::F64 | Kind::Timestamp => Some(8),
            Kind::Vector(len) => Some(len as usize * 4),
            Kind::Str | Kind::Bytes | Kind::List(_) => None,
        }
    }

    /// Whether a value is a number, a bool or a timestamp.
    #[inline]
    pub fn is_primitive(self) -> bool {
        !matches!(self, Kind::Str | Kind::Bytes | Kind::Vector(_) | Kind::List(_))
    }

    /// Whether a value is a text, bytes or a list of texts, which may be personal data.
    pub fn holds_text(self) -> bool {
        matches!(self, Kind::Str | Kind::Bytes | Kind::List(ListKind::Str))
    }

    /// Whether it is a number: something a range can bound and a model can take without an expression.
    pub fn is_numeric(self) -> bool {
        matches!(self, Kind::I32 | Kind::I64 | Kind::F32 | Kind::F64)
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Kind::Bool => f.write_str("bool"),
            Kind::I32 => f.write_str("i32"),
            Kind::I64 => f.write_str("i64"),
            Kind::F32 => f.write_str("f32"),
            Kind::F64 => f.write_str("f64"),
            Kind::Str => f.write_str("str"),
            Kind::Bytes => f.write_str("bytes"),
            Kind::Timestamp => f.write_str("timestamp"),
            Kind::Vector(len) => write!(f, "vector<f32,{len}>"),
            Kind::List(kind) => write!(f, "list<{}>", kind.element()),
        }
    }
}

impl FromStr for Kind {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        Ok(match text {
            "bool" => Kind::Bool,
            "i32" => Kind::I32,
            "i64" => Kind::I64,
            "f32" => Kind::F32,
            "f64" => Kind::F64,
            "str" => Kind::Str,
            "bytes" => Kind::Bytes,
            "timestamp" => Kind::Timestamp,
            "list<i64>" => Kind::List(ListKind::I64),
            "list<str>" => Kind::List(ListKind::Str),
            _ => return vector(text),
        })
    }
}

fn vector(text: &str) -> Result<Kind, Error> {
    let Some(inside) = text.strip_prefix("vector<").and_then(|rest| rest.strip_suffix('>')) else {
        return Err(unknown(text));
    };
    let len = match inside.split_once(',') {
        Some((element, len)) if element.trim() == "f32" => len.trim().parse::<u32>().ok(),
        _ => None,
    };
    match len {
        Some(len) if (1..=MAX_VECTOR).contains(&len) => Ok(Kind::Vector(len)),
        _ => Err(Error::invalid(format!("`{text}` is not a type"))
            .hint(format!("vectors are written `vector<f32,N>` with N from 1 to {MAX_VECTOR}"))),
    }
}

/// The error for an unknown type. It suggests our name for a type such as `double`, or the nearest spelling.
fn unknown(text: &str) -> Error {
    const ALIASES: [(&str, &str); 12] = [
        ("float", "f32"),
        ("float32", "f32"),
        ("double", "f64"),
        ("float64", "f64"),
        ("int", "i32"),
        ("int32", "i32"),
        ("integer", "i64"),
        ("int64", "i64"),
        ("string", "str"),
        ("text", "str"),
        ("boolean", "bool"),
        ("datetime", "timestamp"),
    ];
    const NAMES: [&str; 8] = ["bool", "i32", "i64", "f32", "f64", "str", "bytes", "timestamp"];

    let alias = ALIASES.iter().find(|(from, _)| *from == text).map(|(_, to)| *to);
    let error = Error::invalid(format!("`{text}` is not a type"));
    match alias.or_else(|| nearest(text, NAMES)) {
        _ if text.starts_with("list") => {
            error.hint("lists are `list<i64>` and `list<str>`; floats go into a `vector<f32,N>`")
        }
        Some(near) => error.hint(format!("did you mean `{near}`?")),
        None => error.hint(format!("types are {}, vector<f32,N>, list<i64> and list<str>", NAMES.join(", "))),
    }
}

impl TryFrom<String> for Kind {
    type Error = Error;

    fn try_from(text: String) -> Result<Self, Error> {
        text.parse()
    }
}

impl From<Kind> for String {
    fn from(kind: Kind) -> Self {
        kind.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writes_and_reads_every_kind() {
        let kinds = [
            Kind::Bool,
            Kind::I32,
            Kind::I64,
            Kind::F32,
            Kind::F64,
            Kind::Str,
            Kind::Bytes,
            Kind::Timestamp,
            Kind::Vector(30),
            Kind::List(ListKind::I64),
            Kind::List(ListKind::Str),
        ];
        for kind in kinds {
            assert_eq!(kind.to_string().parse(), Ok(kind));
        }
        assert_eq!("vector<f32, 30>".parse(), Ok(Kind::Vector(30)));
    }

    #[test]
    fn rejects_what_is_not_a_kind_with_a_suggestion() {
        let hint = |text: &str| text.parse::<Kind>().unwrap_err().hint.unwrap().into_string();
        assert_eq!(hint("double"), "did you mean `f64`?");
        assert_eq!(hint("timestmp"), "did you mean `timestamp`?");
        for text in ["vector<f32,0>", "vector<f64,3>", "vector<f32,99999999>", "vector<f32>"] {
            assert_eq!(hint(text), "vectors are written `vector<f32,N>` with N from 1 to 65536");
        }
    }
}
