//! The serde serializer for one field of a struct that is packed as a row. It sets the field's column from a
//! scalar, or from a sequence if the column holds a vector, a list or bytes. Other nested values are
//! rejected.

use embergrid_types::{Error, Timestamp};
use serde::ser::{self, Impossible, Serialize, SerializeSeq, SerializeTuple, SerializeTupleStruct};

use super::{Done, Rejection, leaf::Leaf};
use crate::row::{
    Builder, Column, Kind, ListBuf, Scalar, VectorRef, check_rounding, convert, convert::narrow,
};

/// Sets one column.
pub(super) struct Cell<'b, 's> {
    pub(super) builder: &'b mut Builder<'s>,
    pub(super) column: usize,
}

impl<'s> Cell<'_, 's> {
    fn set(self, value: Scalar<'_>) -> Done {
        self.builder.set(self.column, value).map_err(Rejection)
    }

    fn column(&self) -> Option<&'s Column> {
        self.builder.schema().columns().get(self.column)
    }
}

/// The error for a value whose shape the column cannot hold, such as a struct.
fn no_scalar(cell: &Cell<'_, '_>) -> Rejection {
    Rejection(Error::invalid(match cell.column() {
        Some(column) => format!("the column `{}` is {}, not a nested value", column.name, column.kind),
        None => "the value belongs to no column".to_owned(),
    }))
}

impl<'b, 's> ser::Serializer for Cell<'b, 's> {
    type Ok = ();
    type Error = Rejection;
    type SerializeSeq = Elements<'b, 's>;
    type SerializeTuple = Elements<'b, 's>;
    type SerializeTupleStruct = Elements<'b, 's>;
    type SerializeTupleVariant = Impossible<(), Rejection>;
    type SerializeMap = Impossible<(), Rejection>;
    type SerializeStruct = Impossible<(), Rejection>;
    type SerializeStructVariant = Impossible<(), Rejection>;

    fn serialize_bool(self, value: bool) -> Done {
        self.set(Scalar::Bool(value))
    }

    fn serialize_i8(self, value: i8) -> Done {
        self.set(Scalar::I32(value.into()))
    }

    fn serialize_i16(self, value: i16) -> Done {
        self.set(Scalar::I32(value.into()))
    }

    fn serialize_i32(self, value: i32) -> Done {
        self.set(Scalar::I32(value))
    }

    fn serialize_i64(self, value: i64) -> Done {
        self.set(Scalar::I64(value))
    }

    fn serialize_u8(self, value: u8) -> Done {
        self.set(Scalar::I32(value.into()))
    }

    fn serialize_u16(self, value: u16) -> Done {
        self.set(Scalar::I32(value.into()))
    }

    fn serialize_u32(self, value: u32) -> Done {
        self.set(Scalar::I64(value.into()))
    }

    fn serialize_u64(self, value: u64) -> Done {
        match (i64::try_from(value), self.column()) {
            (Ok(value), _) => self.set(Scalar::I64(value)),
            (Err(_), Some(column)) => self.set(convert::unsigned(column, value).map_err(Rejection)?),
            (Err(_), None) => Err(no_scalar(&self)),
        }
    }

    fn serialize_f32(self, value: f32) -> Done {
        self.set(Scalar::F32(value))
    }

    fn serialize_f64(self, value: f64) -> Done {
        self.set(Scalar::F64(value))
    }

    fn serialize_char(self, value: char) -> Done {
        self.set(Scalar::Str(value.encode_utf8(&mut [0; 4])))
    }

    fn serialize_str(self, value: &str) -> Done {
        self.set(Scalar::Str(value))
    }

    fn serialize_bytes(self, value: &[u8]) -> Done {
        self.set(Scalar::Bytes(value))
    }

    fn serialize_none(self) -> Done {
        self.set(Scalar::Null)
    }

    fn serialize_unit(self) -> Done {
        self.set(Scalar::Null)
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Done {
        value.serialize(self)
    }

    fn serialize_unit_variant(self, _: &'static str, _: u32, name: &'static str) -> Done {
        self.set(Scalar::Str(name))
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, name: &'static str, value: &T) -> Done {
        // A `Timestamp` is known to be in milliseconds, so it skips the guess at the unit that a bare number
        // gets.
        let is_time = name == "embergrid::Timestamp"
            && self.column().is_some_and(|column| column.kind == Kind::Timestamp);
        match is_time.then(|| Leaf::of(value)).transpose()? {
            Some(Leaf::Integer(millis)) if Timestamp(millis as i64).is_in_range() => {
                self.set(Scalar::Timestamp(Timestamp(millis as i64)))
            }
            // A time out of range goes on as a bare number, which is rejected with its likely unit.
            _ => value.serialize(self),
        }
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: &'static str,
        _: u32,
        _: &'static str,
        _: &T,
    ) -> Done {
        Err(no_scalar(&self))
    }

    fn serialize_seq(self, _: Option<usize>) -> Done<Elements<'b, 's>> {
        let list = match self.column().map(|column| column.kind) {
            Some(Kind::List(kind)) => Some(ListBuf::new(kind)),
            _ => None,
        };
        Ok(Elements { cell: self, bytes: Vec::new(), list })
    }

    fn serialize_tuple(self, len: usize) -> Done<Elements<'b, 's>> {
        self.serialize_seq(Some(len))
    }

    fn serialize_tuple_struct(self, _: &'static str, len: usize) -> Done<Elements<'b, 's>> {
        self.serialize_seq(Some(len))
    }

    reject! { no_scalar;
        serialize_unit_struct(&'static str) -> ();
        serialize_tuple_variant(&'static str, u32, &'static str, usize) -> Self::SerializeTupleVariant;
        serialize_map(Option<usize>) -> Self::SerializeMap;
        serialize_struct(&'static str, usize) -> Self::SerializeStruct;
        serialize_struct_variant(&'static str, u32, &'static str, usize) -> Self::SerializeStructVariant;
    }
}

/// A sequence: the elements of a vector or a list, or bytes.
pub(super) struct Elements<'b, 's> {
    cell: Cell<'b, 's>,
    bytes: Vec<u8>,
    /// Takes the place of `bytes` if the column is a list.
    list: Option<ListBuf>,
}

impl Elements<'_, '_> {
    fn push<T: Serialize + ?Sized>(&mut self, value: &T) -> Done {
        let Some(column) = self.cell.column() else { return Err(no_scalar(&self.cell)) };
        if let Some(list) = &mut self.list {
            return push_to_list(list, column, value).map_err(Rejection);
        }

        // The index of this element in a vector of `f32`, for errors.
        let at = self.bytes.len() / 4;

        let element = match (column.kind, Leaf::of(value)?) {
            (Kind::Bytes, Leaf::Integer(byte @ 0..=255)) => {
                self.bytes.push(byte as u8);
                return Ok(());
            }
            (Kind::Vector(_), Leaf::Integer(integer)) => {
                let name = format_args!("{}[{at}]", column.name);
                check_rounding(name, column.kind, integer, integer as f64).map(|()| integer as f32)
            }
            (Kind::Vector(_), Leaf::Bool(flag)) => Ok(f32::from(flag)),
            (Kind::Vector(_), Leaf::Float(number)) => narrow(number).ok_or_else(|| {
                Error::invalid(format!(
                    "the column `{}[{at}]` does not fit a 32-bit float: {number:e}",
                    column.name
                ))
            }),
            _ => return Err(no_scalar(&self.cell)),
        };

        self.bytes.extend_from_slice(&element.map_err(Rejection)?.to_le_bytes());
        Ok(())
    }

    fn finish(self) -> Done {
        if let Some(list) = &self.list {
            return self.cell.set(list.scalar());
        }
        match self.cell.column().map(|column| column.kind) {
            Some(Kind::Bytes) => self.cell.set(Scalar::Bytes(&self.bytes)),
            _ => self.cell.set(Scalar::Vector(VectorRef::from_le_bytes(&self.bytes))),
        }
    }
}

/// Appends `value` to the list of `column`.
fn push_to_list<T: Serialize + ?Sized>(list: &mut ListBuf, column: &Column, value: &T) -> Result<(), Error> {
    let in_column = |error: Error| error.within(format_args!("the column `{}`", column.name));
    let leaf = Leaf::of(value).map_err(|_| in_column(list.rejection("it is null or a nested value")))?;

    let element = match &leaf {
        Leaf::Text(text) => Scalar::Str(text),
        Leaf::Integer(integer) => match i64::try_from(*integer) {
            Ok(integer) => Scalar::I64(integer),
            Err(_) => return Err(in_column(list.rejection(format_args!("{integer} does not fit")))),
        },
        Leaf::Float(number) => Scalar::F64(*number),
        Leaf::Bool(flag) => Scalar::Bool(*flag),
    };
    list.push(element).map_err(in_column)
}

impl SerializeSeq for Elements<'_, '_> {
    type Ok = ();
    type Error = Rejection;

    fn serialize_element<T: Serialize + ?Sized>(&mut self, value: &T) -> Done {
        self.push(value)
    }

    fn end(self) -> Done {
        self.finish()
    }
}

impl SerializeTuple for Elements<'_, '_> {
    type Ok = ();
    type Error = Rejection;

    fn serialize_element<T: Serialize + ?Sized>(&mut self, value: &T) -> Done {
        self.push(value)
    }

    fn end(self) -> Done {
        self.finish()
    }
}

impl SerializeTupleStruct for Elements<'_, '_> {
    type Ok = ();
    type Error = Rejection;

    fn serialize_field<T: Serialize + ?Sized>(&mut self, value: &T) -> Done {
        self.push(value)
    }

    fn end(self) -> Done {
        self.finish()
    }
}
