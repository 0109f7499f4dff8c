//! A serde serializer that captures one text or number. Packing a row uses it for the values that are not
//! columns themselves, such as the keys of a map and the elements of a vector or a list.

use embergrid_types::Error;
use serde::ser::{self, Impossible, Serialize};

use super::{Done, Rejection};

/// A value without nested values.
pub(super) enum Leaf {
    Text(String),
    /// Of up to 64 bits, signed or not.
    Integer(i128),
    Float(f64),
    Bool(bool),
}

impl Leaf {
    /// Captures `value`; fails unless it is a text, a number or a bool.
    pub(super) fn of<T: Serialize + ?Sized>(value: &T) -> Done<Leaf> {
        value.serialize(Plain)
    }
}

/// The serializer behind [`Leaf::of`].
struct Plain;

fn no_leaf(_: &Plain) -> Rejection {
    Rejection(Error::invalid("expected text or a number, not a nested value"))
}

impl ser::Serializer for Plain {
    type Ok = Leaf;
    type Error = Rejection;
    type SerializeSeq = Impossible<Leaf, Rejection>;
    type SerializeTuple = Impossible<Leaf, Rejection>;
    type SerializeTupleStruct = Impossible<Leaf, Rejection>;
    type SerializeTupleVariant = Impossible<Leaf, Rejection>;
    type SerializeMap = Impossible<Leaf, Rejection>;
    type SerializeStruct = Impossible<Leaf, Rejection>;
    type SerializeStructVariant = Impossible<Leaf, Rejection>;

    fn serialize_bool(self, value: bool) -> Done<Leaf> {
        Ok(Leaf::Bool(value))
    }

    fn serialize_i8(self, value: i8) -> Done<Leaf> {
        Ok(Leaf::Integer(value.into()))
    }

    fn serialize_i16(self, value: i16) -> Done<Leaf> {
        Ok(Leaf::Integer(value.into()))
    }

    fn serialize_i32(self, value: i32) -> Done<Leaf> {
        Ok(Leaf::Integer(value.into()))
    }

    fn serialize_i64(self, value: i64) -> Done<Leaf> {
        Ok(Leaf::Integer(value.into()))
    }

    fn serialize_u8(self, value: u8) -> Done<Leaf> {
        Ok(Leaf::Integer(value.into()))
    }

    fn serialize_u16(self, value: u16) -> Done<Leaf> {
        Ok(Leaf::Integer(value.into()))
    }

    fn serialize_u32(self, value: u32) -> Done<Leaf> {
        Ok(Leaf::Integer(value.into()))
    }

    fn serialize_u64(self, value: u64) -> Done<Leaf> {
        Ok(Leaf::Integer(value.into()))
    }

    fn serialize_f32(self, value: f32) -> Done<Leaf> {
        Ok(Leaf::Float(value.into()))
    }

    fn serialize_f64(self, value: f64) -> Done<Leaf> {
        Ok(Leaf::Float(value))
    }

    fn serialize_char(self, value: char) -> Done<Leaf> {
        Ok(Leaf::Text(value.to_string()))
    }

    fn serialize_str(self, value: &str) -> Done<Leaf> {
        Ok(Leaf::Text(value.to_owned()))
    }

    fn serialize_unit_variant(self, _: &'static str, _: u32, name: &'static str) -> Done<Leaf> {
        self.serialize_str(name)
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Done<Leaf> {
        value.serialize(self)
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, _: &'static str, value: &T) -> Done<Leaf> {
        value.serialize(self)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: &'static str,
        _: u32,
        _: &'static str,
        _: &T,
    ) -> Done<Leaf> {
        Err(no_leaf(&self))
    }

    reject! { no_leaf;
        serialize_bytes(&[u8]) -> Leaf;
        serialize_none() -> Leaf;
        serialize_unit() -> Leaf;
        serialize_unit_struct(&'static str) -> Leaf;
        serialize_seq(Option<usize>) -> Self::SerializeSeq;
        serialize_tuple(usize) -> Self::SerializeTuple;
        serialize_tuple_struct(&'static str, usize) -> Self::SerializeTupleStruct;
        serialize_tuple_variant(&'static str, u32, &'static str, usize) -> Self::SerializeTupleVariant;
        serialize_map(Option<usize>) -> Self::SerializeMap;
        serialize_struct(&'static str, usize) -> Self::SerializeStruct;
        serialize_struct_variant(&'static str, u32, &'static str, usize) -> Self::SerializeStructVariant;
    }
}
