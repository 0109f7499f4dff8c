//! Schema evolution: an old Avro record gains the fields that later schemas have added or renamed.
//!
//! A source's columns may read a field that the older records of its topic lack. To decode those too, their
//! writer's schema is extended by fields that consume no bytes: a renamed field copies the value of its old
//! name, and an added one takes its default. Defaults are given in JSON, and are converted here once.

use std::collections::HashMap;

use embergrid_base::row::Scalar;
use serde_json::{Map, Value};

use super::{
    datum::MAX_DEPTH,
    schema::{FieldValue, RecordField, Schema, Type},
};
use crate::decode::tree::{Datum, MAX_VALUES, Member};

impl Schema {
    /// Adds to each record type the fields that only its version in `later` has. Such a field takes its value
    /// from the field that one of its aliases names, or else from its default. It is skipped if it has
    /// neither.
    ///
    /// A field is added once. So if versions are passed oldest first, no new version changes the value of an
    /// old record's field.
    pub(in crate::kafka) fn add_fields_of(&mut self, later: &Schema) {
        let mut defaults = Defaults { schema: later, depth: 0, steps: 0 };
        for (name, defined) in &mut self.named {
            let (Type::Record(fields), Some(Type::Record(added))) = (defined, later.named.get(name)) else {
                continue;
            };
            let known: HashMap<String, usize> =
                fields.iter().map(|field| field.name.clone()).zip(0..).collect();

            for field in added {
                if known.contains_key(&field.name) {
                    continue;
                }
                let field_value = if let Some(index) = field.aliases.iter().find_map(|alias| known.get(alias))
                {
                    FieldValue::Alias(*index)
                } else if let (Some(ty), Some(default)) = (field.written_type(), &field.default) {
                    FieldValue::Default(defaults.value(ty, default))
                } else {
                    continue;
                };
                fields.push(RecordField {
                    name: field.name.clone(),
                    field_value,
                    aliases: Vec::new(),
                    default: None,
                });
            }
        }
    }
}

/// Converts the defaults of one schema from JSON. The default of a record includes those of its fields, so it
/// may be cyclic or grow exponentially. `depth` and `steps` bound the work.
struct Defaults<'a> {
    schema: &'a Schema,
    depth: usize,
    /// The types and fields visited so far, and the copied text in units of [`STEP_BYTES`].
    steps: usize,
}

/// The bytes of copied text that count as one step.
const STEP_BYTES: usize = 64;

impl Defaults<'_> {
    /// Converts a default. One that does not fit its type becomes [`Datum::Invalid`].
    fn value(&mut self, ty: &Type, json: &Value) -> Datum<'static> {
        self.try_value(ty, json).unwrap_or(Datum::Invalid("a default that does not fit its type"))
    }

    /// Converts a default, or returns `None` if its outermost value does not have the type `ty`. A mismatch
    /// in a nested value does not count, so that choosing the branch of a union needs no backtracking.
    fn try_value(&mut self, ty: &Type, json: &Value) -> Option<Datum<'static>> {
        self.steps += 1 + json.as_str().map_or(0, str::len) / STEP_BYTES;
        if self.depth > MAX_DEPTH || self.steps > MAX_VALUES {
            return Some(Datum::Invalid("a default that is too large or nested too deeply"));
        }

        self.depth += 1;
        let value = self.convert(ty, json);
        self.depth -= 1;
        value
    }

    /// Converts the members of a record's default. A field that `given` omits takes its own default, if it
    /// has one.
    fn members(&mut self, fields: &[RecordField], given: &Map<String, Value>) -> Vec<Member<'static>> {
        self.steps += fields.len();
        let members = fields.iter().filter_map(|field| {
            let json = given.get(&field.name).or(field.default.as_ref())?;
            Some((field.name.clone().into(), self.value(field.written_type()?, json)))
        });
        members.collect()
    }

    fn convert(&mut self, ty: &Type, json: &Value) -> Option<Datum<'static>> {
        Some(match ty {
            Type::Null => json.as_null().map(|()| Datum::Scalar(Scalar::Null))?,
            Type::Boolean => Datum::Scalar(Scalar::Bool(json.as_bool()?)),
            Type::Int | Type::Long => Datum::Scalar(Scalar::I64(json.as_i64()?)),
            Type::Float => Datum::Scalar(Scalar::F32(json.as_f64()? as f32)),
            Type::Double => Datum::Scalar(Scalar::F64(json.as_f64()?)),
            Type::String | Type::Enum(_) => Datum::Str(json.as_str()?.to_owned().into()),
            Type::Bytes(_) => {
                // Avro writes bytes in JSON as a string with one code point for each byte.
                let bytes = json.as_str()?.chars().map(|code| u8::try_from(code).ok());
                Datum::Bytes(bytes.collect::<Option<Vec<u8>>>()?.into())
            }
            Type::Logical(logical, stored) => logical.apply(self.try_value(stored, json)?),
            Type::BigDecimal => json.as_str().map(|_| Datum::Invalid("the default of a `big-decimal`"))?,
            Type::Array(item) => {
                let items = json.as_array()?;
                self.steps += items.len();
                Datum::Array(items.iter().map(|json| self.value(item, json)).collect())
            }
            Type::Map(value) => {
                let entries = json.as_object()?;
                self.steps += entries.keys().map(|name| 1 + name.len() / STEP_BYTES).sum::<usize>();
                Datum::Record(
                    entries
                        .iter()
                        .map(|(name, json)| (name.clone().into(), self.value(value, json)))
                        .collect(),
                )
            }
            Type::Record(fields) => Datum::Record(self.members(fields, json.as_object()?)),
            Type::Union(branches) => branches.iter().find_map(|branch| self.try_value(branch, json))?,
            Type::Named(name) => self.try_value(self.schema.find(name)?, json)?,
        })
    }
}

impl RecordField {
    fn written_type(&self) -> Option<&Type> {
        if let FieldValue::Written(ty) = &self.field_value { Some(ty) } else { None }
    }
}
