//! Inlined fast paths for decoding protobuf: varints of up to three bytes, and field keys of one byte. They
//! serve the hand-written decoders of frames and operations. Everything else, and every error, is left to
//! prost.

use prost::{
    DecodeError,
    encoding::{self, WireType},
};

/// The key of a field below 16, which takes one byte.
pub const fn short_key(field: u8, wire_type: WireType) -> u8 {
    field << 3 | wire_type as u8
}

/// Takes a varint off the bytes.
#[inline(always)]
pub(super) fn varint(bytes: &mut &[u8]) -> Result<u64, DecodeError> {
    let low = |byte: u8| u64::from(byte & 0x7f);
    let (number, rest) = match **bytes {
        [a @ ..0x80, ref rest @ ..] => (low(a), rest),
        [a, b @ ..0x80, ref rest @ ..] => (low(a) | low(b) << 7, rest),
        [a, b, c @ ..0x80, ref rest @ ..] => (low(a) | low(b) << 7 | low(c) << 14, rest),
        _ => {
            // Through a copy, so that the caller can keep `bytes` in registers.
            let mut rest = *bytes;
            (encoding::decode_varint(&mut rest)?, rest)
        }
    };
    *bytes = rest;
    Ok(number)
}

/// Takes the number and the type of a field off the bytes.
#[inline(always)]
pub(super) fn key(bytes: &mut &[u8]) -> Result<(u32, WireType), DecodeError> {
    // A key is `field << 3 | wire type`, so this range has the fields 1 to 15.
    let Some((&key @ 8..0x80, rest)) = bytes.split_first() else { return encoding::decode_key(bytes) };
    let wire_type = match key & 7 {
        0 => WireType::Varint,
        2 => WireType::LengthDelimited,
        _ => return encoding::decode_key(bytes),
    };
    *bytes = rest;
    Ok(((key >> 3).into(), wire_type))
}

/// Reads the fields of a message in an expected order. Their numbers are below 16.
pub(super) struct Ordered<'a>(pub(super) &'a [u8]);

impl<'a> Ordered<'a> {
    /// Takes an integer field; 0 if another field is next. `None` if it is malformed.
    #[inline(always)]
    pub(super) fn number(&mut self, field: u8) -> Option<u64> {
        let Some(rest) = self.0.strip_prefix(&[short_key(field, WireType::Varint)]) else { return Some(0) };
        self.0 = rest;
        varint(&mut self.0).ok()
    }

    /// Takes a length-delimited field. `None` if another field is next, or it is malformed.
    #[inline(always)]
    pub(super) fn bytes(&mut self, field: u8) -> Option<&'a [u8]> {
        self.0 = self.0.strip_prefix(&[short_key(field, WireType::LengthDelimited)])?;
        let len = usize::try_from(varint(&mut self.0).ok()?).ok()?;
        self.0.split_off(..len)
    }
}
