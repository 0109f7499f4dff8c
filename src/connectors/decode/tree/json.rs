//! Parses JSON into a [`Datum`], the tree in which Kafka Connect's and Debezium's records are read.
//!
//! A tree can take many times the memory of its text, so the parser stops at [`MAX_VALUES`] values. Strings
//! are borrowed from the text where possible, and stay untyped until a schema says what they stand for.

use std::fmt;

use embergrid_base::row::Scalar;
use embergrid_core::mapping::Name;
use serde::de::{DeserializeSeed, Deserializer, Error, MapAccess, SeqAccess, Visitor};

use super::{Datum, EXACT_BELOW, MAX_VALUES};

pub(super) fn parse(text: &[u8]) -> serde_json::Result<Datum<'_>> {
    let text = str::from_utf8(text).map_err(Error::custom)?;
    let mut json = serde_json::Deserializer::from_str(text);
    let datum = Counter(0).deserialize(&mut json)?;
    json.end()?;
    Ok(datum)
}

/// The visitor that builds the tree. It holds the number of values so far.
struct Counter(usize);

impl<'de> DeserializeSeed<'de> for &mut Counter {
    type Value = Datum<'de>;

    fn deserialize<D: Deserializer<'de>>(self, json: D) -> Result<Datum<'de>, D::Error> {
        self.0 += 1;
        if self.0 > MAX_VALUES {
            return Err(Error::custom("it has more than 100,000 values"));
        }
        json.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for &mut Counter {
    type Value = Datum<'de>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON value")
    }

    fn visit_unit<E>(self) -> Result<Datum<'de>, E> {
        Ok(Datum::Scalar(Scalar::Null))
    }

    fn visit_bool<E>(self, value: bool) -> Result<Datum<'de>, E> {
        Ok(Datum::Scalar(Scalar::Bool(value)))
    }

    fn visit_i64<E>(self, value: i64) -> Result<Datum<'de>, E> {
        Ok(Datum::Scalar(Scalar::I64(value)))
    }

    fn visit_u64<E>(self, value: u64) -> Result<Datum<'de>, E> {
        Ok(match i64::try_from(value) {
            Ok(value) => Datum::Scalar(Scalar::I64(value)),
            Err(_) => Datum::Decimal(value.to_string()),
        })
    }

    fn visit_f64<E>(self, value: f64) -> Result<Datum<'de>, E> {
        // A large number may have lost digits in parsing, which matters if a `str` column reads it.
        Ok(if value.abs() < EXACT_BELOW { Datum::Scalar(Scalar::F64(value)) } else { Datum::Rounded(value) })
    }

    fn visit_borrowed_str<E>(self, text: &'de str) -> Result<Datum<'de>, E> {
        Ok(Datum::Untyped(text.into()))
    }

    fn visit_str<E>(self, text: &str) -> Result<Datum<'de>, E> {
        Ok(Datum::Untyped(text.to_owned().into()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut array: A) -> Result<Datum<'de>, A::Error> {
        let mut items = Vec::new();
        while let Some(item) = array.next_element_seed(&mut *self)? {
            items.push(item);
        }
        Ok(Datum::Array(items))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut object: A) -> Result<Datum<'de>, A::Error> {
        let mut members = Vec::new();
        while let Some(Name(name)) = object.next_key()? {
            members.push((name, object.next_value_seed(&mut *self)?));
        }
        Ok(Datum::Record(members))
    }
}
