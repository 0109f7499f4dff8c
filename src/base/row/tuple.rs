//! Tuples: self-describing values one after another, the form of the rows of a query's result.
//!
//! ```text
//! tag (1)     0 null, 1 bool, 2 i32, 3 i64, 4 f32, 5 f64, 6 str, 7 bytes, 8 timestamp, 9 vector,
//!             10 list<i64>, 11 list<str>
//! length (4)  only for str, bytes, vector and list: the number of bytes that follow
//! value       little-endian, as is the length; a timestamp is an i64 of milliseconds;
//!             a list is packed as in a row
//! ```

use embergrid_types::{Error, Result, Timestamp};

use super::{ListRef, Scalar, VectorRef};

/// The bytes before the contents of a text, of bytes, of a vector or of a list.
pub const VARIABLE_HEAD_BYTES: usize = 5;

/// Appends a value, which must be shorter than 4 GiB.
#[inline]
pub fn push(out: &mut Vec<u8>, value: Scalar<'_>) {
    match value {
        Scalar::Null => out.push(0),
        Scalar::Bool(flag) => push_fixed(out, 1, [flag.into()]),
        Scalar::I32(number) => push_fixed(out, 2, number.to_le_bytes()),
        Scalar::I64(number) => push_fixed(out, 3, number.to_le_bytes()),
        Scalar::F32(number) => push_fixed(out, 4, number.to_le_bytes()),
        Scalar::F64(number) => push_fixed(out, 5, number.to_le_bytes()),
        Scalar::Str(text) => push_variable(out, 6, text.as_bytes()),
        Scalar::Bytes(bytes) => push_variable(out, 7, bytes),
        Scalar::Timestamp(at) => push_fixed(out, 8, at.0.to_le_bytes()),
        Scalar::Vector(vector) => push_variable(out, 9, vector.as_le_bytes()),
        Scalar::List(list) => push_variable(out, 10 + list.kind() as u8, list.as_bytes()),
    }
}

fn push_fixed<const N: usize>(out: &mut Vec<u8>, tag: u8, bytes: [u8; N]) {
    out.push(tag);
    out.extend_from_slice(&bytes);
}

fn push_variable(out: &mut Vec<u8>, tag: u8, bytes: &[u8]) {
    push_fixed(out, tag, (bytes.len() as u32).to_le_bytes());
    out.extend_from_slice(bytes);
}

/// Reads the first value, and advances `rest` past it.
///
/// # Errors
/// `internal` if `rest` does not begin with a value.
#[inline]
pub fn take<'a>(rest: &mut &'a [u8]) -> Result<Scalar<'a>> {
    try_take(rest).ok_or_else(|| Error::internal("a row of the result is malformed"))
}

/// Reads all values.
///
/// # Errors
/// Those of [`take`].
pub fn values(mut bytes: &[u8]) -> Result<Vec<Scalar<'_>>> {
    let mut values = Vec::new();
    while !bytes.is_empty() {
        values.push(take(&mut bytes)?);
    }
    Ok(values)
}

fn try_take<'a>(rest: &mut &'a [u8]) -> Option<Scalar<'a>> {
    Some(match rest.split_off_first()? {
        0 => Scalar::Null,
        1 => Scalar::Bool(take_fixed(rest)? != [0]),
        2 => Scalar::I32(i32::from_le_bytes(take_fixed(rest)?)),
        3 => Scalar::I64(i64::from_le_bytes(take_fixed(rest)?)),
        4 => Scalar::F32(f32::from_le_bytes(take_fixed(rest)?)),
        5 => Scalar::F64(f64::from_le_bytes(take_fixed(rest)?)),
        6 => Scalar::Str(str::from_utf8(take_variable(rest)?).ok()?),
        7 => Scalar::Bytes(take_variable(rest)?),
        8 => Scalar::Timestamp(Timestamp(i64::from_le_bytes(take_fixed(rest)?))),
        9 => Scalar::Vector(VectorRef::from_le_bytes(take_variable(rest)?)),
        10 | 11 => Scalar::List(ListRef::new(take_variable(rest)?)?),
        _ => return None,
    })
}

fn take_fixed<const N: usize>(rest: &mut &[u8]) -> Option<[u8; N]> {
    let (bytes, after) = rest.split_first_chunk()?;
    *rest = after;
    Some(*bytes)
}

fn take_variable<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = u32::from_le_bytes(take_fixed(rest)?);
    rest.split_off(..length as usize)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_type_is_read_back_and_no_prefix_is() {
        for value in [
            Scalar::Null,
            Scalar::Bool(true),
            Scalar::I32(-2),
            Scalar::I64(i64::MIN),
            Scalar::F32(0.1),
            Scalar::F64(-0.1),
            Scalar::Str("né"),
            Scalar::Bytes(&[0, 255]),
            Scalar::Timestamp(Timestamp(-1)),
            Scalar::Vector(VectorRef::from_le_bytes(&[0, 0, 128, 63])),
        ] {
            let mut bytes = Vec::new();
            push(&mut bytes, value);
            assert_eq!(values(&bytes.repeat(2)).unwrap(), [value, value]);
            assert!((0..bytes.len()).all(|length| take(&mut &bytes[..length]).is_err()));
        }
    }
}
