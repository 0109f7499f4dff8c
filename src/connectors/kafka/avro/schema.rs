//! Parses Avro schemas from their JSON form, and keeps only what decoding needs.
//!
//! Records, enums and fixed types have names, and may refer to each other or to themselves. Their definitions
//! are therefore kept in a table, and every use of one is a [`Type::Named`] that the decoder looks up.

use std::collections::HashMap;

use embergrid_types::{Error, Result};
use serde_json::Value;

use crate::decode::tree::{Datum, Logical};

/// A writer's schema: the one with which some data was encoded.
pub(in crate::kafka) struct Schema {
    pub(super) root: Type,
    /// The records, enums and fixed types, by full name.
    pub(super) named: HashMap<String, Type>,
}

pub(super) enum Type {
    Null,
    Boolean,
    Int,
    Long,
    Float,
    Double,
    String,
    /// Bytes with a fixed size, or else with a length prefix.
    Bytes(Option<usize>),
    /// A logical type, and the type that stores it.
    Logical(Logical, Box<Type>),
    /// Bytes that hold the bytes of a decimal, and then its scale.
    BigDecimal,
    Enum(Vec<String>),
    Array(Box<Type>),
    Map(Box<Type>),
    Union(Vec<Type>),
    Record(Vec<RecordField>),
    /// A reference to an entry of [`Schema::named`].
    Named(String),
}

pub(super) struct RecordField {
    pub(super) name: String,
    pub(super) field_value: FieldValue,
    /// The field's earlier names.
    pub(super) aliases: Vec<String>,
    /// The field's value in the records of earlier schemas.
    pub(super) default: Option<Value>,
}

/// The provenance of a field's value. A field is written in the data unless a later schema has added it.
pub(super) enum FieldValue {
    Written(Type),
    Default(Datum<'static>),
    /// A copy of the record's earlier field at this index.
    Alias(usize),
}

impl Schema {
    /// The definition of a named type. The parser qualifies a bare name with the enclosing namespace, but it
    /// may also mean a type without a namespace, so that is tried second.
    pub(super) fn find(&self, name: &str) -> Option<&Type> {
        self.named.get(name).or_else(|| self.named.get(name.rsplit_once('.')?.1))
    }

    /// Parses a schema. The first of `texts` is the schema itself, and the others are those that it refers
    /// to.
    pub(in crate::kafka) fn parse(texts: &[String]) -> Result<Self> {
        let mut named = HashMap::new();
        let mut root = None;
        for text in texts {
            // serde_json bounds the nesting, and so the recursion of `parse_type`.
            let json: Value = serde_json::from_str(text).map_err(|_| not_avro())?;
            let parsed = parse_type(&json, "", &mut named).ok_or_else(not_avro)?;
            root.get_or_insert(parsed);
        }
        Ok(Schema { root: root.ok_or_else(not_avro)?, named })
    }
}

/// Maximum bytes of a full name, a field name or a symbol. Each decoded value may copy one, so they must be
/// bounded.
const MAX_NAME_BYTES: usize = 255;

fn not_avro() -> Error {
    Error::invalid(format!(
        "it is not a valid Avro schema, or has a name of more than {MAX_NAME_BYTES} bytes"
    ))
}

/// Qualifies a name with the enclosing namespace, unless it has one. Returns `None` if the result is too
/// long.
fn full_name(name: &str, namespace: &str) -> Option<String> {
    let is_full = name.contains('.') || namespace.is_empty();
    let name = if is_full { name.to_owned() } else { format!("{namespace}.{name}") };
    (name.len() <= MAX_NAME_BYTES).then_some(name)
}

/// Parses a type, and adds the named types that it defines to `named`. Returns `None` if it is not valid.
fn parse_type(json: &Value, namespace: &str, named: &mut HashMap<String, Type>) -> Option<Type> {
    if let Some(branches) = json.as_array() {
        return branches
            .iter()
            .map(|branch| parse_type(branch, namespace, named))
            .collect::<Option<_>>()
            .map(Type::Union);
    }

    // A type is a name, or an object whose `type` is a name or again a type.
    let Some(kind) = json.as_str().or(json["type"].as_str()) else {
        return parse_type(json.get("type")?, namespace, named);
    };

    let stored = match kind {
        "null" => Type::Null,
        "boolean" => Type::Boolean,
        "int" => Type::Int,
        "long" => Type::Long,
        "float" => Type::Float,
        "double" => Type::Double,
        "string" => Type::String,
        "bytes" if json["logicalType"] == "big-decimal" => Type::BigDecimal,
        "bytes" => Type::Bytes(None),
        "array" => Type::Array(Box::new(parse_type(json.get("items")?, namespace, named)?)),
        "map" => Type::Map(Box::new(parse_type(json.get("values")?, namespace, named)?)),
        "record" | "error" | "enum" | "fixed" => return define(kind, json, namespace, named),
        name => Type::Named(full_name(name, namespace)?),
    };
    Some(with_logical_type(json, stored))
}

/// Adds the logical type that Avro or Kafka Connect declares, if any.
fn with_logical_type(json: &Value, stored: Type) -> Type {
    let scale = json["scale"].as_i64().or_else(|| json["connect.parameters"]["scale"].as_str()?.parse().ok());
    let declared = |key: &str| Logical::named(json[key].as_str()?, scale.unwrap_or(0));
    match declared("logicalType").or_else(|| declared("connect.name")) {
        Some(logical) => Type::Logical(logical, Box::new(stored)),
        None => stored,
    }
}

/// Adds the definition of a record, an enum or a fixed type to `named`, and returns a reference to it.
fn define(kind: &str, json: &Value, namespace: &str, named: &mut HashMap<String, Type>) -> Option<Type> {
    let name = full_name(json["name"].as_str()?, json["namespace"].as_str().unwrap_or(namespace))?;
    let namespace = name.rsplit_once('.').map_or("", |(namespace, _)| namespace);
    let text = |json: &Value| json.as_str().filter(|text| text.len() <= MAX_NAME_BYTES).map(str::to_owned);

    let defined = match kind {
        "enum" => Type::Enum(json["symbols"].as_array()?.iter().map(text).collect::<Option<_>>()?),
        "fixed" => Type::Bytes(Some(json["size"].as_u64()?.try_into().ok()?)),
        _ => {
            let field = |field: &Value| {
                Some(RecordField {
                    name: text(&field["name"])?,
                    field_value: FieldValue::Written(parse_type(field.get("type")?, namespace, named)?),
                    aliases: field["aliases"].as_array().into_iter().flatten().filter_map(text).collect(),
                    default: field.get("default").cloned(),
                })
            };
            Type::Record(json["fields"].as_array()?.iter().map(field).collect::<Option<_>>()?)
        }
    };

    named.insert(name.clone(), with_logical_type(json, defined));
    Some(Type::Named(name))
}
