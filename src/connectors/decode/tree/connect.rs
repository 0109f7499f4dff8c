//! Parses the JSON that Kafka Connect's `JsonConverter` writes into a tree of typed values.
//!
//! That JSON is either a bare value, or a *wrapper*: `{"schema": .., "payload": ..}`. The schema has what
//! JSON cannot express, such as that a string is base64 or that a number is a date, and it has the defaults
//! of fields. It is applied to the payload in place.
//!
//! The schema comes with each record, and so cannot be trusted. A large default in a long array would
//! multiply the record's size, so the work is limited to [`MAX_STEPS`].

use std::mem;

use base64::{Engine, engine::general_purpose::STANDARD};
use embergrid_base::row::Scalar;
use embergrid_types::{Error, Result};

use super::{Datum, Logical, Member, json};

/// The types that Connect's schemas can have.
const TYPES: [&str; 12] = [
    "struct", "string", "int64", "int32", "int16", "int8", "double", "float", "boolean", "bytes", "array",
    "map",
];
/// The most steps to apply a schema, which is visited again for each element of an array. A copied byte is a
/// step too.
const MAX_STEPS: usize = 16 << 20;

/// Parses any JSON. A wrapper yields its payload, with the types and defaults of its schema.
pub(crate) fn parse(text: &[u8]) -> Result<Datum<'_>> {
    let mut datum =
        json::parse(text).map_err(|error| Error::invalid(format!("failed to parse JSON: {error}")))?;
    take_payload(&mut datum).unwrap_or(Ok(datum))
}

/// Like [`parse`], but returns `None` unless the text is a wrapper.
pub(in crate::decode) fn parse_wrapped(text: &[u8]) -> Option<Result<Datum<'_>>> {
    // Most records are not wrappers, and their first member shows that without any parsing.
    let members = text.trim_ascii_start().strip_prefix(b"{")?.trim_ascii_start();
    let has_schema = || str::from_utf8(members).is_ok_and(|members| members.contains(r#""schema""#));
    let may_be_wrapper =
        members.starts_with(br#""schema""#) || (members.starts_with(br#""payload""#) && has_schema());
    if !may_be_wrapper {
        return None;
    }

    let mut wrapper = json::parse(text).ok()?;
    take_payload(&mut wrapper)
}

/// Takes the payload out of a wrapper, and applies the schema to it. Returns `None`, and leaves the value as
/// it is, if that is not a wrapper.
fn take_payload<'a>(wrapper: &mut Datum<'a>) -> Option<Result<Datum<'a>>> {
    let Datum::Record(members) = wrapper else { return None };
    let [(first_name, first), (second_name, second)] = &mut members[..] else { return None };
    let (schema, payload) = match (&**first_name, &**second_name) {
        ("schema", "payload") => (first, second),
        ("payload", "schema") => (second, first),
        _ => return None,
    };

    // An application's own record may have the same two members, as in `{"schema": "orders/v2", ..}`.
    let is_schema = schema.is_null() || schema.text_of("type").is_some_and(|name| TYPES.contains(&name));
    if !is_schema {
        return None;
    }

    let applied = Steps(0).apply(schema, payload);
    Some(applied.map(|()| take(payload)))
}

/// Moves a value out of a tree, and leaves null in its place.
fn take<'a>(datum: &mut Datum<'a>) -> Datum<'a> {
    mem::replace(datum, Datum::Scalar(Scalar::Null))
}

/// The number of steps that applying a schema has taken so far.
struct Steps(usize);

impl Steps {
    /// Counts more steps, and fails beyond [`MAX_STEPS`].
    fn add(&mut self, steps: usize) -> Result<()> {
        self.0 += steps;
        if self.0 > MAX_STEPS { Err(Error::invalid("the record's `schema` is too large")) } else { Ok(()) }
    }

    /// Gives a value the types of its schema. A value that does not fit its schema stays as it is.
    fn apply<'a>(&mut self, schema: &Datum<'a>, value: &mut Datum<'a>) -> Result<()> {
        // Members are found by a linear search, so each one of the schema counts as a step.
        let parameters = schema.member("parameters");
        let parameter_count = parameters.map_or(0, |parameters| parameters.members().len());
        self.add(1 + schema.members().len() + parameter_count)?;

        match (schema.text_of("type"), &mut *value) {
            (Some("struct"), Datum::Record(members)) => {
                let fields = schema.member("fields").map(Datum::items).unwrap_or_default();
                for (index, field) in fields.iter().enumerate() {
                    self.apply_field(field, index, members)?;
                }
            }
            (Some("array"), Datum::Array(items)) if let Some(item_schema) = schema.member("items") => {
                for item in items {
                    self.apply(item_schema, item)?;
                }
            }
            (Some("map"), Datum::Record(entries)) if let Some(value_schema) = schema.member("values") => {
                for (_, entry) in entries {
                    self.apply(value_schema, entry)?;
                }
            }
            (Some("string"), Datum::Untyped(text)) => *value = Datum::Str(mem::take(text)),
            (Some("bytes"), Datum::Untyped(text)) => {
                let decoded = STANDARD.decode(text.as_bytes());
                *value = match decoded {
                    Ok(bytes) => Datum::Bytes(bytes.into()),
                    Err(_) => Datum::Invalid("bytes that are not base64"),
                };
            }
            _ => {}
        }

        // The schema's `name` may give the value a logical type, such as a decimal or a date.
        let scale = parameters.and_then(decimal_scale);
        match schema.text_of("name").and_then(|name| Logical::named(name, scale.unwrap_or(0))) {
            Some(Logical::Decimal(_)) if scale.is_none() && value.bytes().is_some() => {
                *value = Datum::Invalid("a decimal whose schema has no `scale`");
            }
            Some(logical) => *value = logical.apply(take(value)),
            None => {}
        }
        Ok(())
    }

    /// Applies the schema of a struct's `field` to its member, which is usually at the index `expected`. An
    /// absent member gets the field's default.
    fn apply_field<'a>(
        &mut self,
        field: &Datum<'a>,
        expected: usize,
        members: &mut Vec<Member<'a>>,
    ) -> Result<()> {
        self.add(1 + field.members().len())?;
        let Some(Datum::Untyped(name)) = field.member("field") else { return Ok(()) };

        // A member that is out of order takes a search through all of them.
        let is_expected = members.get(expected).is_some_and(|(member, _)| member == name);
        let start = if is_expected { expected } else { 0 };
        let search_steps = if is_expected { 0 } else { members.len() };
        self.add(name.len() + search_steps)?;
        if let Some((_, value)) = members[start..].iter_mut().find(|(member, _)| member == name) {
            return self.apply(field, value);
        }

        if let Some(default) = field.member("default") {
            self.add(default.size())?;
            let mut value = default.clone();
            self.apply(field, &mut value)?;
            members.push((name.clone(), value));
        }
        Ok(())
    }
}

/// The number of decimal places in the `parameters` of a decimal's schema, as a number or as a string.
fn decimal_scale(parameters: &Datum<'_>) -> Option<i64> {
    /// The length of the longest `i32`. A longer text is not parsed, because that work is not counted in
    /// steps.
    const MAX_SCALE_BYTES: usize = 11;

    let scale = parameters.member("scale")?;
    match scale.text() {
        Some(text) if text.len() <= MAX_SCALE_BYTES => text.parse().ok(),
        _ => scale.integer(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn read(schema: Value, payload: Value) -> Option<Result<Value>> {
        let text = json!({"schema": schema, "payload": payload}).to_string();
        parse_wrapped(text.as_bytes()).map(|datum| datum?.to_json())
    }

    #[test]
    fn a_default_fills_an_absent_member_but_not_a_null() {
        let date = "org.apache.kafka.connect.data.Date";
        let day = |name| json!({"field": name, "type": "int32", "name": date, "default": 1});
        let schema = json!({"type": "struct", "fields": [day("a"), day("b")]});
        assert_eq!(
            read(schema, json!({"b": null})),
            Some(Ok(json!({"a": "1970-01-02T00:00:00Z", "b": null})))
        );
    }

    #[test]
    fn another_object_of_schema_and_payload_is_no_wrapper() {
        assert_eq!(read(json!("orders/v2"), json!({})), None);
        assert_eq!(read(json!({"type": "order"}), json!({})), None);
    }

    #[test]
    fn defaults_cannot_multiply_a_record() {
        let item = json!({"type": "struct", "fields": [{"field": "a", "default": "x".repeat(10_000)}]});
        assert!(
            read(json!({"type": "array", "items": item}), vec![json!({}); 10_000].into()).unwrap().is_err()
        );
    }
}
