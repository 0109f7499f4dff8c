//! An ordered tree of a JSON text, for printing it as TOML.
//!
//! Printing and diffing of specs use it in place of `serde_json::Value`, because it keeps the members of an
//! object in the order of the text. Scalars and keys are converted to TOML as they are read.

use std::fmt;

use embergrid_types::toml_string;
use serde::de::{Deserialize, Deserializer, MapAccess, SeqAccess, Visitor};

/// A value that displays as inline TOML. Nulls are left out.
#[derive(Debug, PartialEq)]
pub(super) enum Tree {
    /// A TOML literal.
    Scalar(String),
    Array(Vec<Tree>),
    /// The keys are TOML too: quoted where necessary.
    Table(Vec<(String, Tree)>),
}

impl Tree {
    /// The members of a table; none for other values.
    pub(super) fn members(&self) -> &[(String, Tree)] {
        match self {
            Tree::Table(members) => members,
            _ => &[],
        }
    }
}

impl fmt::Display for Tree {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Tree::Scalar(literal) => f.write_str(literal),
            Tree::Array(elements) => {
                let elements: Vec<String> = elements.iter().map(Tree::to_string).collect();
                write!(f, "[{}]", elements.join(", "))
            }
            Tree::Table(members) if members.is_empty() => f.write_str("{}"),
            Tree::Table(members) => {
                let members: Vec<String> =
                    members.iter().map(|(key, value)| format!("{key} = {value}")).collect();
                write!(f, "{{ {} }}", members.join(", "))
            }
        }
    }
}

/// A key as TOML.
pub(super) fn toml_key(key: &str) -> String {
    let is_bare = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'_' || byte == b'-';
    if !key.is_empty() && key.bytes().all(is_bare) { key.to_owned() } else { toml_string(key) }
}

impl<'de> Deserialize<'de> for Tree {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(TreeVisitor)
    }
}

struct TreeVisitor;

impl<'de> Visitor<'de> for TreeVisitor {
    type Value = Tree;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("any valid TOML value")
    }

    fn visit_bool<E>(self, value: bool) -> Result<Tree, E> {
        Ok(Tree::Scalar(value.to_string()))
    }

    fn visit_i64<E>(self, value: i64) -> Result<Tree, E> {
        Ok(Tree::Scalar(value.to_string()))
    }

    fn visit_u64<E>(self, value: u64) -> Result<Tree, E> {
        Ok(Tree::Scalar(value.to_string()))
    }

    fn visit_f64<E>(self, value: f64) -> Result<Tree, E> {
        // Unlike `Display`, `Debug` always writes a fraction or an exponent.
        Ok(Tree::Scalar(format!("{value:?}")))
    }

    fn visit_str<E>(self, value: &str) -> Result<Tree, E> {
        Ok(Tree::Scalar(toml_string(value)))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut array: A) -> Result<Tree, A::Error> {
        let mut elements = Vec::new();
        while let Some(element) = array.next_element::<Option<Tree>>()? {
            // TOML has no null.
            if let Some(element) = element {
                elements.push(element);
            }
        }
        Ok(Tree::Array(elements))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut object: A) -> Result<Tree, A::Error> {
        let mut members = Vec::new();
        while let Some((key, value)) = object.next_entry::<String, Option<Tree>>()? {
            if let Some(value) = value {
                members.push((toml_key(&key), value));
            }
        }
        Ok(Tree::Table(members))
    }
}
