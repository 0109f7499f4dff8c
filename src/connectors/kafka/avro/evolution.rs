//! Schema evolution: an old record gains the fields that later schemas have added or renamed.

use std::collections::HashMap;

use serde_json::Value;

use super::schema::{Origin, RecordField, Schema, Type};
use crate::decode::tree::Datum;
use embergrid_base::row::Scalar;

impl Schema {
    /// Adds to each record the fields that it has in `later`, by an alias or else by a default.
    ///
    /// A field is added once. So if versions are passed oldest first, no new version changes the value of an old record's field.
    pub(in crate::kafka) fn add_fields_of(&mut self, later: &Schema) {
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
                        None => Origin::Default(later.value(field.written_type()?, field.default.as_ref()?)),
                    };
                    Some(RecordField { name: field.name.clone(), origin, aliases: Vec::new(), default: None })
                },
            ));
        }
    }

    /// The value of a default.
    fn value(&self, of: &Type, json: &Value) -> Datum<'static> {
        self.try_value(of, json).unwrap_or(Datum::Invalid("a default that does not fit its type"))
    }

    /// None if the outermost value has another type. Nested values do not count, so that unions need no backtracking.
    fn try_value(&self, of: &Type, json: &Value) -> Option<Datum<'static>> {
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
                Datum::Array(json.as_array()?.iter().map(|json| self.value(item, json)).collect())
            }
            Type::Map(value) => {
                let entries = json.as_object()?.iter();
                Datum::Record(
                    entries.map(|(name, json)| (name.clone().into(), self.value(value, json))).collect(),
                )
            }
            Type::Record(fields) => {
                let members = json.as_object()?.iter().filter_map(|(name, json)| {
                    let of = fields.iter().find(|field| field.name == *name)?.written_type()?;
                    Some((name.clone().into(), self.value(of, json)))
                });
                Datum::Record(members.collect())
            }
            Type::Union(branches) => branches.iter().find_map(|branch| self.try_value(branch, json))?,
            Type::Named(name) => self.try_value(self.find(name)?, json)?,
        })
    }
}

impl RecordField {
    fn written_type(&self) -> Option<&Type> {
        if let Origin::Written(of) = &self.origin { Some(of) } else { None }
    }
}
