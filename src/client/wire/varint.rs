//! Inlined paths for the short numbers of protobuf. Everything else, and every error, is left to the library.

use prost::{
    DecodeError,
    encoding::{self, WireType},
};

/// Takes a varint off the bytes.
#[inline(always)]
pub(super) fn varint(bytes: &mut &[u8]) -> Result<u64, DecodeError> {
    let low = |byte: u8| u64::from(byte & 0x7f);
    let (number, rest) = match **bytes {
        [a @ ..0x80, ref rest @ ..] => (low(a), rest),
        [a, b @ ..0x80, ref rest @ ..] => (low(a) | low(b) << 7, rest),
        [a, b, c @ ..0x80, ref rest @ ..] => (low(a) | low(b) << 7 | low(c) << 14, rest),
        _ => return encoding::decode_varint(bytes),
    };
    *bytes = rest;
    Ok(number)
}

/// Takes the number and the type of a field off the bytes.
#[inline(always)]
pub(super) fn key(bytes: &mut &[u8]) -> Result<(u32, WireType), DecodeError> {
    let Some((&key @ 8..0x80, rest)) = bytes.split_first() else { return encoding::decode_key(bytes) };
    let wire_type = match key & 7 {
        0 => WireType::Varint,
        2 => WireType::LengthDelimited,
        _ => return encoding::decode_key(bytes),
    };
    *bytes = rest;
    Ok(((key >> 3).into(), wire_type))
}
