//! A serde deserializer that reads a packed row into the caller's struct or map. [`Columns`] presents the row
//! as a map from names to values, and [`Cell`] presents one value.

use std::fmt;

use embergrid_types::Error;
use serde::{
    de::{
        self, DeserializeOwned, DeserializeSeed, Deserializer, IntoDeserializer, MapAccess, Visitor,
        value::{SeqDeserializer, StrDeserializer},
    },
    forward_to_deserialize_any,
};

use super::{RowRef, Scalar};

/// Reads a row into a struct or a map: fields by name, null as `None`, timestamps as
/// [`Timestamp`](embergrid_types::Timestamp) or, for text, RFC 3339. Columns without a field are passed over.
pub fn from_row<T: DeserializeOwned>(row: RowRef<'_>) -> Result<T, Error> {
    from_values(row.schema().columns().iter().map(|column| column.name.as_str()).zip(row.values()))
}

/// Like [`from_row`], for values with the names of their columns.
pub fn from_values<'a, T: DeserializeOwned>(
    values: impl Iterator<Item = (&'a str, Scalar<'a>)>,
) -> Result<T, Error> {
    T::deserialize(Columns { rest: values, current: ("", Scalar::Null) }).map_err(|rejection| rejection.0)
}

/// Wraps [`Error`] to implement serde's error trait.
#[derive(Debug)]
struct Rejection(Error);

impl fmt::Display for Rejection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl std::error::Error for Rejection {}

impl de::Error for Rejection {
    fn custom<T: fmt::Display>(message: T) -> Self {
        Rejection(Error::invalid(message.to_string()))
    }

    fn invalid_type(found: de::Unexpected<'_>, expected: &dyn de::Expected) -> Self {
        let found = if found == de::Unexpected::Unit { de::Unexpected::Other("null") } else { found };
        Self::custom(format_args!("invalid type: {found}, expected {expected}"))
    }
}

/// The row as a map from name to value.
struct Columns<'a, I> {
    rest: I,
    /// The column whose name was read last.
    current: (&'a str, Scalar<'a>),
}

impl<'de, I: Iterator<Item = (&'de str, Scalar<'de>)>> Deserializer<'de> for Columns<'de, I> {
    type Error = Rejection;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Rejection> {
        visitor.visit_map(self)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Rejection> {
        visitor.visit_some(self)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, Rejection> {
        visitor.visit_newtype_struct(self)
    }

    forward_to_deserialize_any! {
        bool i8 i16 i32 i64 u8 u16 u32 u64 f32 f64 char str string bytes byte_buf unit unit_struct
        seq tuple tuple_struct map struct enum identifier ignored_any
    }
}

impl<'de, I: Iterator<Item = (&'de str, Scalar<'de>)>> MapAccess<'de> for Columns<'de, I> {
    type Error = Rejection;

    fn next_key_seed<K: DeserializeSeed<'de>>(&mut self, seed: K) -> Result<Option<K::Value>, Rejection> {
        let Some(next) = self.rest.next() else { return Ok(None) };
        self.current = next;
        seed.deserialize(StrDeserializer::new(next.0)).map(Some)
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, Rejection> {
        let (name, value) = self.current;
        seed.deserialize(Cell(value))
            .map_err(|Rejection(error)| Rejection(error.within(format_args!("the column `{name}`"))))
    }
}

/// One value.
struct Cell<'a>(Scalar<'a>);

impl Cell<'_> {
    /// Rejects an integer that its `round_trip` through a float changes.
    fn check_exact(&self, round_trip: fn(i64) -> i128) -> Result<(), Rejection> {
        let integer = match self.0 {
            Scalar::I32(integer) => integer.into(),
            Scalar::I64(integer) => integer,
            Scalar::Timestamp(at) => at.0,
            _ => return Ok(()),
        };

        if round_trip(integer) == i128::from(integer) {
            return Ok(());
        }
        Err(Rejection(
            Error::invalid(format!("{integer} would be rounded as a float")).hint("read it as an `i64`"),
        ))
    }
}

/// Lets a cell be an element of a list.
impl<'de> IntoDeserializer<'de, Rejection> for Cell<'de> {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

impl<'de> Deserializer<'de> for Cell<'de> {
    type Error = Rejection;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Rejection> {
        match self.0 {
            Scalar::Null => visitor.visit_unit(),
            Scalar::Bool(value) => visitor.visit_bool(value),
            Scalar::I32(value) => visitor.visit_i32(value),
            Scalar::I64(value) => visitor.visit_i64(value),
            Scalar::F32(value) => visitor.visit_f32(value),
            Scalar::F64(value) => visitor.visit_f64(value),
            Scalar::Str(text) => visitor.visit_borrowed_str(text),
            Scalar::Bytes(bytes) => visitor.visit_borrowed_bytes(bytes),
            Scalar::Timestamp(at) => visitor.visit_i64(at.0),
            Scalar::Vector(vector) => visitor.visit_seq(SeqDeserializer::new(vector.iter())),
            Scalar::List(list) => SeqDeserializer::new(list.iter().map(Cell)).deserialize_any(visitor),
        }
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Rejection> {
        if self.0.is_null() { visitor.visit_none() } else { visitor.visit_some(self) }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, Rejection> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_f32<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Rejection> {
        self.check_exact(|integer| integer as f32 as i128)?;
        self.deserialize_any(visitor)
    }

    fn deserialize_f64<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Rejection> {
        self.check_exact(|integer| integer as f64 as i128)?;
        self.deserialize_any(visitor)
    }

    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Rejection> {
        match self.0 {
            Scalar::Timestamp(at) => visitor.visit_string(at.to_string()),
            _ => self.deserialize_any(visitor),
        }
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Rejection> {
        self.deserialize_str(visitor)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Rejection> {
        match self.0 {
            Scalar::Bytes(bytes) => visitor.visit_seq(SeqDeserializer::new(bytes.iter().copied())),
            _ => self.deserialize_any(visitor),
        }
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, _: usize, visitor: V) -> Result<V::Value, Rejection> {
        self.deserialize_seq(visitor)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        name: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Rejection> {
        match self.0 {
            Scalar::Str(text) => StrDeserializer::new(text).deserialize_enum(name, variants, visitor),
            _ => self.deserialize_any(visitor),
        }
    }

    forward_to_deserialize_any! {
        bool i8 i16 i32 i64 u8 u16 u32 u64 char bytes byte_buf unit unit_struct
        tuple_struct map struct identifier ignored_any
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use embergrid_types::Timestamp;
    use serde::{Deserialize, Serialize};

    use super::*;
    use crate::row::{Scalar, samples, to_row, with_scores};

    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    #[serde(rename_all = "lowercase")]
    enum Name {
        Ann,
        Bob,
    }

    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    struct Sample {
        flag: bool,
        small: i16,
        big: Option<u32>,
        single: Option<f32>,
        double: f64,
        name: Name,
        blob: Option<Vec<u8>>,
        note: Option<String>,
        at: Timestamp,
        embedding: [f32; 3],
    }

    fn sample() -> Sample {
        Sample {
            flag: true,
            small: -7,
            big: Some(u32::MAX),
            single: Some(0.1),
            double: 2.5,
            name: Name::Bob,
            blob: Some(vec![0, 255]),
            note: None,
            at: Timestamp(1_700_000_000_123),
            embedding: [1.0, -0.0, f32::INFINITY],
        }
    }

    #[test]
    fn structs_come_back() {
        let schema = samples::schema();
        // A `Timestamp` has its unit, so it need not be plausible.
        for sample in [sample(), Sample { at: Timestamp(5), ..sample() }] {
            let bytes = to_row(&schema, &sample).unwrap();
            assert_eq!(from_row::<Sample>(RowRef::new(&schema, &bytes).unwrap()).unwrap(), sample);
        }
    }

    #[test]
    fn a_timestamp_beyond_the_calendar_is_rejected() {
        let sample = Sample { at: Timestamp(1_700_000_000_123_000), ..sample() };
        let rejection = to_row(&samples::schema(), &sample).unwrap_err();
        assert!(rejection.message.contains("looks like microseconds"), "{rejection}");
    }

    #[test]
    fn scores_are_read_beside_the_columns() {
        #[derive(Debug, PartialEq, Deserialize)]
        struct Scored {
            #[serde(flatten)]
            sample: Sample,
            score: Option<f32>,
        }
        let schema = samples::schema();
        // Serde's `flatten` buffers values; what was bytes must be read as bytes then, not as a sequence.
        let sample = || Sample { blob: None, ..sample() };
        let bytes = to_row(&schema, &sample()).unwrap();
        let read = |bytes: &[u8]| from_row::<Scored>(RowRef::new(&schema, bytes).unwrap()).unwrap();
        assert_eq!(read(&bytes), Scored { sample: sample(), score: None });
        let scored = with_scores(&schema, &bytes, &[(10, Scalar::F32(0.75))]).unwrap();
        assert_eq!(read(&scored), Scored { sample: sample(), score: Some(0.75) });
    }

    #[test]
    fn maps_and_text_timestamps() {
        let schema = samples::schema();
        let row = BTreeMap::from([("name", "x"), ("at", "2024-02-29T12:00:00Z")]);
        let error = to_row(&schema, &row).unwrap_err();
        assert_eq!(error.message, "the column `flag` is missing");
        let bytes = samples::row(&schema);
        #[derive(Deserialize)]
        struct At {
            at: String,
        }
        let read: At = from_row(RowRef::new(&schema, &bytes).unwrap()).unwrap();
        assert_eq!(read.at, "2023-11-14T22:13:20.123Z");
    }

    #[test]
    fn an_integer_is_read_as_a_float_only_if_that_is_exact() {
        fn fits<T: DeserializeOwned>(value: Scalar<'_>) -> bool {
            from_values::<BTreeMap<String, Option<T>>>([("n", value)].into_iter()).is_ok()
        }
        for (value, expected) in [
            (Scalar::I32(1 << 24), [true, true]),
            (Scalar::I32((1 << 24) + 1), [false, true]),
            (Scalar::I64((1 << 53) + 1), [false, false]),
            (Scalar::I64(i64::MAX), [false, false]),
            (Scalar::I64(i64::MIN), [true, true]),
            (Scalar::Timestamp(Timestamp(1_700_000_000_123)), [false, true]),
            (Scalar::F64(0.1), [true, true]),
        ] {
            assert_eq!([fits::<f32>(value), fits::<f64>(value)], expected, "{value:?}");
        }
    }

    #[test]
    fn null_is_called_null() {
        let error = from_values::<BTreeMap<String, f64>>([("total", Scalar::Null)].into_iter()).unwrap_err();
        assert_eq!(error.message, "the column `total`: invalid type: null, expected f64");
    }

    #[test]
    fn rejections_name_the_column() {
        let schema = samples::schema();
        let rejection = |value: serde_json::Value| to_row(&schema, &value).unwrap_err().to_string();
        assert_eq!(
            rejection(serde_json::json!({"nmae": "x"})),
            "there is no column `nmae` (did you mean `name`?)"
        );
        assert_eq!(
            rejection(serde_json::json!({"name": {"first": "x"}})),
            "the column `name` is str, not a nested value"
        );
        assert_eq!(
            rejection(serde_json::json!({"big": u64::MAX})),
            "the column `big` is i64: 18446744073709551615 does not fit"
        );
        assert!(
            rejection(serde_json::json!({"embedding": [1, 9_007_199_254_740_993_i64, 2]}))
                .contains("would be rounded")
        );
        assert!(rejection(serde_json::json!({"at": 1_700_000_000})).contains("looks like seconds"));
        assert_eq!(
            rejection(serde_json::json!({"embedding": [0.5, 1e300, 0.5]})),
            "the column `embedding[1]` does not fit a 32-bit float: 1e300"
        );
        assert_eq!(
            rejection(serde_json::json!([1])),
            "a row is a struct or a map with a field for each column"
        );
        assert_eq!(
            rejection(serde_json::json!({"score": 0.5})),
            "the column `score` is a score, which clients cannot write (leave it out; the binding fills it)"
        );
        let bytes = samples::row(&schema);
        let error = from_row::<Sample>(RowRef::new(&schema, &bytes).unwrap()).unwrap_err();
        assert_eq!(
            error.message,
            "the column `embedding`: invalid type: null, expected an array of length 3"
        );
    }
}
