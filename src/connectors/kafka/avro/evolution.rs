//! Schema evolution: an old record gains the fields that later schemas have added or renamed.

use std::collections::HashMap;

use embergrid_base::row::Scalar;
use serde_json::{Map, Value};

use super::{
    datum::MAX_DEPTH,
    schema::{Origin, RecordField, Schema, Type},
};
use crate::decode::tree::{Datum, MAX_VALUES, Member};

impl Schema {
    /// Adds to each record the fields that it has in `later`, by an alias or else by a default.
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
            fields.extend(added.iter().filter(|field| !known.contains_key(&field.name)).filter_map(
                |field| {
                    let origin = match field.aliases.iter().find_map(|alias| known.get(alias)) {
                        Some(at) => Origin::Alias(*at),
                        None => {
                            Origin::Default(defaults.value(field.written_type()?, field.default.as_ref()?))
                        }
                    };
                    Some(RecordField { name: field.name.clone(), origin, aliases: Vec::new(), default: None })
                },
            ));
        }
    }
}

/// Converts the defaults of one schema. A record's default takes in those of its fields, so it may be cyclic
/// or grow exponentially.
struct Defaults<'a> {
    schema: &'a Schema,
    depth: usize,
    /// The types and fields visited so far, and the copied text in units of [`STEP_BYTES`].
    steps: usize,
}

const STEP_BYTES: usize = 64;

impl Defaults<'_> {
    fn value(&mut self, of: &Type, json: &Value) -> Datum<'static> {
        self.try_value(of, json).unwrap_or(Datum::Invalid("a default that does not fit its type"))
    }

    /// None if the outermost value has another type. Nested values do not count, so that unions need no
    /// backtracking.
    fn try_value(&mut self, of: &Type, json: &Value) -> Option<Datum<'static>> {
        self.steps += 1 + json.as_str().map_or(0, str::len) / STEP_BYTES;
        if self.depth > MAX_DEPTH || self.steps > MAX_VALUES {
            return Some(Datum::Invalid("a default that is too large or nested too deeply"));
        }
        self.depth += 1;
        let value = self.convert(of, json);
        self.depth -= 1;
        value
    }

    /// The members of a record. A field that the default omits has its own default, if any.
    fn members(&mut self, fields: &[RecordField], given: &Map<String, Value>) -> Vec<Member<'static>> {
        self.steps += fields.len();
        let members = fields.iter().filter_map(|field| {
            let json = given.get(&field.name).or(field.default.as_ref())?;
            Some((field.name.clone().into(), self.value(field.written_type()?, json)))
        });
        members.collect()
    }

    fn convert(&mut self, of: &Type, json: &Value) -> Option<Datum<'static>> {
        Some(match of {
            Type::Null => json.as_null().map(|()| Datum::Scalar(Scalar::Null))?,
            Type::Boolean => Datum::Scalar(Scalar::Bool(json.as_bool()?)),
            Type::Int | Type::Long => Datum::Scalar(Scalar::I64(json.as_i64()?)),
            Type::Float => Datum::Scalar(Scalar::F32(json.as_f64()? as f32)),
            Type::Double => Datum::Scalar(Scalar::F64(json.as_f64()?)),
            Type::String | Type::Enum(_) => Datum::Str(json.as_str()?.to_owned().into()),
            Type::Bytes(_) => {
                let bytes = json.as_str()?.chars().map(|code| u8::try_from(code).ok());
                Datum::Bytes(bytes.collect::<Option<Vec<u8>>>()?.into())
            }
            Type::Logical(logical, stored) => logical.apply(self.try_value(stored, json)?),
            Type::BigDecimal => json.as_str().map(|_| Datum::Invalid("the default of a `big-decimal`"))?,
            Type::Array(item) => {
                self.steps += json.as_array()?.len();
                Datum::Array(json.as_array()?.iter().map(|json| self.value(item, json)).collect())
            }
            Type::Map(value) => {
                self.steps += json.as_object()?.keys().map(|name| 1 + name.len() / STEP_BYTES).sum::<usize>();
                let entries = json.as_object()?.iter();
                Datum::Record(
                    entries.map(|(name, json)| (name.clone().into(), self.value(value, json))).collect(),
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
        if let Origin::Written(of) = &self.origin { Some(of) } else { None }
    }
}
