//! Avro schemas, reduced to what reading needs.

use std::collections::HashMap;

use serde_json::Value;

use embergrid_base::types::{Error, Result};

/// A writer's schema.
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
    Decimal {
        size: Option<usize>,
        scale: usize,
    },
    Uuid,
    Date,
    /// A timestamp with so many ticks in a millisecond.
    Timestamp(i64),
    Enum(Vec<String>),
    Array(Box<Type>),
    Map(Box<Type>),
    Union(Vec<Type>),
    Record(Vec<(String, Type)>),
    Named(String),
}

impl Schema {
    /// Parses a schema, followed by those that it refers to.
    pub(in crate::kafka) fn parse(texts: &[String]) -> Result<Self> {
        let (mut named, mut root) = (HashMap::new(), None);
        for text in texts {
            // serde_json bounds the nesting, and so the recursion of `parse_type`.
            let parsed = serde_json::from_str(text).ok().and_then(|json| parse_type(&json, "", &mut named));
            root.get_or_insert(parsed.ok_or_else(not_avro)?);
        }
        Ok(Schema { root: root.ok_or_else(not_avro)?, named })
    }
}

/// The longest full name, field name and symbol. Each value of a record may copy one.
const MAX_NAME_BYTES: usize = 255;

fn not_avro() -> Error {
    Error::invalid(format!(
        "it is not a valid Avro schema, or has a name of more than {MAX_NAME_BYTES} bytes"
    ))
}

fn full_name(name: &str, namespace: &str) -> Option<String> {
    let is_full = name.contains('.') || namespace.is_empty();
    let name = if is_full { name.to_owned() } else { format!("{namespace}.{name}") };
    (name.len() <= MAX_NAME_BYTES).then_some(name)
}

fn parse_type(json: &Value, namespace: &str, named: &mut HashMap<String, Type>) -> Option<Type> {
    if let Some(branches) = json.as_array() {
        return branches
            .iter()
            .map(|branch| parse_type(branch, namespace, named))
            .collect::<Option<_>>()
            .map(Type::Union);
    }
    let Some(kind) = json.as_str().or(json["type"].as_str()) else {
        return parse_type(json.get("type")?, namespace, named);
    };
    Some(match (kind, json["logicalType"].as_str().unwrap_or_default()) {
        ("null", _) => Type::Null,
        ("boolean", _) => Type::Boolean,
        ("int", "date") => Type::Date,
        ("int", _) => Type::Int,
        ("long", "timestamp-millis" | "local-timestamp-millis") => Type::Timestamp(1),
        ("long", "timestamp-micros" | "local-timestamp-micros") => Type::Timestamp(1_000),
        ("long", "timestamp-nanos" | "local-timestamp-nanos") => Type::Timestamp(1_000_000),
        ("long", _) => Type::Long,
        ("float", _) => Type::Float,
        ("double", _) => Type::Double,
        ("string", _) => Type::String,
        ("bytes", _) => parse_bytes(json, None)?,
        ("array", _) => Type::Array(Box::new(parse_type(json.get("items")?, namespace, named)?)),
        ("map", _) => Type::Map(Box::new(parse_type(json.get("values")?, namespace, named)?)),
        ("record" | "error" | "enum" | "fixed", _) => define(kind, json, namespace, named)?,
        (name, _) => Type::Named(full_name(name, namespace)?),
    })
}

fn parse_bytes(json: &Value, size: Option<usize>) -> Option<Type> {
    Some(match json["logicalType"].as_str() {
        Some("decimal") => {
            Type::Decimal { size, scale: u8::try_from(json["scale"].as_u64().unwrap_or(0)).ok()?.into() }
        }
        Some("uuid") if size == Some(16) => Type::Uuid,
        _ => Type::Bytes(size),
    })
}

/// Adds a named type, and returns a reference to it.
fn define(kind: &str, json: &Value, namespace: &str, named: &mut HashMap<String, Type>) -> Option<Type> {
    let name = full_name(json["name"].as_str()?, json["namespace"].as_str().unwrap_or(namespace))?;
    let namespace = name.rsplit_once('.').map_or("", |(namespace, _)| namespace);
    let text = |json: &Value| json.as_str().filter(|text| text.len() <= MAX_NAME_BYTES).map(str::to_owned);
    let defined = match kind {
        "enum" => Type::Enum(json["symbols"].as_array()?.iter().map(text).collect::<Option<_>>()?),
        "fixed" => parse_bytes(json, Some(json["size"].as_u64()?.try_into().ok()?))?,
        _ => {
            let field = |field: &Value| {
                Some((text(&field["name"])?, parse_type(field.get("type")?, namespace, named)?))
            };
            Type::Record(json["fields"].as_array()?.iter().map(field).collect::<Option<_>>()?)
        }
    };
    named.insert(name.clone(), defined);
    Some(Type::Named(name))
}
