//! The JSON of Kafka Connect's `JsonConverter`: a value, or an object of its `schema` and its `payload`.

use std::mem;

use base64::{Engine, engine::general_purpose::STANDARD};
use embergrid_base::row::Scalar;
use embergrid_types::{Error, Result};

use super::{Datum, Logical, Member, json};

const TYPES: [&str; 12] = [
    "struct", "string", "int64", "int32", "int16", "int8", "double", "float", "boolean", "bytes", "array",
    "map",
];
/// The most steps to apply a schema, which is visited again for each element of an array. A copied byte is a
/// step too.
const MAX_STEPS: usize = 16 << 20;

/// Parses JSON. Connect's wrapper gives its payload, with the types and defaults of its schema.
pub(crate) fn parse(text: &[u8]) -> Result<Datum<'_>> {
    let mut datum =
        json::parse(text).map_err(|error| Error::invalid(format!("failed to parse JSON: {error}")))?;
    take_payload(&mut datum).unwrap_or(Ok(datum))
}

/// Like [`parse`], but none unless the text is Connect's wrapper. Most other records are told by their first
/// bytes.
pub(in crate::decode) fn parse_wrapped(text: &[u8]) -> Option<Result<Datum<'_>>> {
    let members = text.trim_ascii_start().strip_prefix(b"{")?.trim_ascii_start();
    let has_schema = || str::from_utf8(members).is_ok_and(|members| members.contains(r#""schema""#));
    if members.starts_with(br#""schema""#) || (members.starts_with(br#""payload""#) && has_schema()) {
        take_payload(&mut json::parse(text).ok()?)
    } else {
        None
    }
}

fn take_payload<'a>(wrapper: &mut Datum<'a>) -> Option<Result<Datum<'a>>> {
    let Datum::Record(members) = wrapper else { return None };
    let [(first_name, first), (second_name, second)] = &mut members[..] else { return None };
    let (schema, payload) = match (&**first_name, &**second_name) {
        ("schema", "payload") => (first, second),
        ("payload", "schema") => (second, first),
        _ => return None,
    };
    let is_schema = schema.is_null() || schema.text_of("type").is_some_and(|name| TYPES.contains(&name));
    is_schema.then(|| Steps(0).apply(schema, payload).map(|()| take(payload)))
}

fn take<'a>(datum: &mut Datum<'a>) -> Datum<'a> {
    mem::replace(datum, Datum::Scalar(Scalar::Null))
}

/// The work so far.
struct Steps(usize);

impl Steps {
    fn add(&mut self, steps: usize) -> Result<()> {
        self.0 += steps;
        if self.0 > MAX_STEPS { Err(Error::invalid("the record's `schema` is too large")) } else { Ok(()) }
    }

    /// Gives a value the types of its schema.
    fn apply<'a>(&mut self, schema: &Datum<'a>, value: &mut Datum<'a>) -> Result<()> {
        let parameters = schema.member("parameters");
        self.add(1 + schema.members().len() + parameters.map_or(0, |all| all.members().len()))?;
        match (schema.text_of("type"), &mut *value) {
            (Some("struct"), Datum::Record(members)) => {
                for (at, field) in schema.member("fields").into_iter().flat_map(Datum::items).enumerate() {
                    self.apply_field(field, at, members)?;
                }
            }
            (Some("array"), Datum::Array(items)) if let Some(of) = schema.member("items") => {
                items.iter_mut().try_for_each(|item| self.apply(of, item))?;
            }
            (Some("map"), Datum::Record(entries)) if let Some(of) = schema.member("values") => {
                entries.iter_mut().try_for_each(|(_, entry)| self.apply(of, entry))?;
            }
            (Some("string"), Datum::Untyped(text)) => *value = Datum::Str(mem::take(text)),
            (Some("bytes"), Datum::Untyped(text)) => {
                let bytes = STANDARD.decode(text.as_bytes());
                *value = bytes
                    .map_or(Datum::Invalid("bytes that are not base64"), |bytes| Datum::Bytes(bytes.into()));
            }
            _ => {}
        }
        let scale = parameters.and_then(|all| all.member("scale")).and_then(|scale| {
            scale.integer().or_else(|| scale.text().filter(|text| text.len() <= 11)?.parse().ok())
        });
        match schema.text_of("name").and_then(|name| Logical::named(name, scale.unwrap_or(0))) {
            Some(Logical::Decimal(_)) if scale.is_none() && value.bytes().is_some() => {
                *value = Datum::Invalid("a decimal whose schema has no `scale`");
            }
            Some(logical) => *value = logical.apply(take(value)),
            None => {}
        }
        Ok(())
    }

    /// Applies the schema of a struct's field, which is usually the member at `expected`. An absent member
    /// gets its default.
    fn apply_field<'a>(
        &mut self,
        field: &Datum<'a>,
        expected: usize,
        members: &mut Vec<Member<'a>>,
    ) -> Result<()> {
        self.add(1 + field.members().len())?;
        let Some(Datum::Untyped(name)) = field.member("field") else { return Ok(()) };
        let is_expected = members.get(expected).is_some_and(|(member, _)| member == name);
        let start = if is_expected { expected } else { 0 };
        self.add(name.len() + if is_expected { 0 } else { members.len() })?;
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
        let day = |name| json!({"field": name, "type": "int32", "name": "org.apache.kafka.connect.data.Date", "default": 1});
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
