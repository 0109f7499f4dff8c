//! Transcodes pages of `DELTA_LENGTH_BYTE_ARRAY` and `DELTA_BYTE_ARRAY` to `PLAIN`.
//!
//! The decoders of the `parquet` crate allocate by a count that they do not check, and expand shared prefixes
//! without a limit. A failed allocation would end the process. So each page is measured here first, and the
//! crate sees only the plain result.

use ::parquet::{
    basic::{Encoding, Type},
    column::page::Page,
    schema::types::ColumnDescriptor,
};
use embergrid_types::{Error, Result};

use super::{
    corrupt,
    pages::{MAX_PAGE_BYTES, too_large},
    thrift::Cursor,
};

/// The memory for the three 4-byte lengths of one value: that of its prefix, that of its suffix, and the one
/// that precedes it in the plain page.
const LENGTHS_BYTES: u64 = 12;

/// Transcodes a decompressed page, if it has one of these encodings.
pub(super) fn to_plain(page: &mut Page, column: &ColumnDescriptor) -> Result<()> {
    let has_prefixes = match page.encoding() {
        Encoding::DELTA_BYTE_ARRAY => true,
        Encoding::DELTA_LENGTH_BYTE_ARRAY => false,
        _ => return Ok(()),
    };
    let width = match column.physical_type() {
        Type::BYTE_ARRAY => None,
        Type::FIXED_LEN_BYTE_ARRAY => Some(column.type_length().unsigned_abs() as usize),
        _ => return Err(malformed()),
    };

    let count = u64::from(page.num_values());
    require_room(count * LENGTHS_BYTES)?;
    let (levels, encoded) =
        level_bytes(page, column).and_then(|at| page.buffer().split_at_checked(at)).ok_or_else(malformed)?;
    let values = Values::parse(encoded, count, has_prefixes).ok_or_else(malformed)?;

    let bytes = levels.len() as u64 + values.plain_bytes();
    require_room(bytes)?;
    let mut plain = Vec::with_capacity(bytes as usize);
    plain.extend_from_slice(levels);
    values.write_plain(&mut plain, width).ok_or_else(malformed)?;

    if let Page::DataPage { buf, encoding, .. } | Page::DataPageV2 { buf, encoding, .. } = page {
        *buf = plain.into();
        *encoding = Encoding::PLAIN;
    }
    Ok(())
}

fn malformed() -> Error {
    corrupt("a delta-encoded page is malformed")
}

/// Fails if `bytes` exceed the size limit of a page.
fn require_room(bytes: u64) -> Result<()> {
    if bytes > MAX_PAGE_BYTES { Err(too_large("a page expands to", MAX_PAGE_BYTES)) } else { Ok(()) }
}

/// The size of the levels that precede the values of a data page.
fn level_bytes(page: &Page, column: &ColumnDescriptor) -> Option<usize> {
    match page {
        Page::DataPageV2 { def_levels_byte_len, rep_levels_byte_len, .. } => {
            Some(*def_levels_byte_len as usize + *rep_levels_byte_len as usize)
        }
        Page::DataPage { buf, rep_level_encoding, def_level_encoding, .. } => {
            // In version 1, each kind of level that the column has is stored after its length in 4 bytes.
            let levels =
                [(column.max_rep_level(), rep_level_encoding), (column.max_def_level(), def_level_encoding)];
            levels.into_iter().filter(|(max, _)| *max > 0).try_fold(0_usize, |at, (_, encoding)| {
                let len = u32::from_le_bytes(*buf.get(at..)?.first_chunk()?);
                (*encoding == Encoding::RLE).then_some(at + 4 + len as usize)
            })
        }
        Page::DictionaryPage { .. } => None,
    }
}

/// Front-coded values: each is a prefix of the one before it, and a suffix of its own.
struct Values<'a> {
    prefix_lengths: Vec<u32>,
    suffix_lengths: Vec<u32>,
    suffixes: &'a [u8],
}

impl<'a> Values<'a> {
    fn parse(encoded: &'a [u8], max_count: u64, has_prefixes: bool) -> Option<Self> {
        let mut from = Cursor(encoded);
        let prefix_lengths = if has_prefixes { Some(lengths(&mut from, max_count)?) } else { None };
        let suffix_lengths = lengths(&mut from, max_count)?;
        let prefix_lengths = prefix_lengths.unwrap_or_else(|| vec![0; suffix_lengths.len()]);
        (prefix_lengths.len() == suffix_lengths.len()).then_some(Values {
            prefix_lengths,
            suffix_lengths,
            suffixes: from.0,
        })
    }

    fn plain_bytes(&self) -> u64 {
        let lengths = self.prefix_lengths.iter().zip(&self.suffix_lengths);
        lengths.map(|(prefix, suffix)| 4 + u64::from(*prefix) + u64::from(*suffix)).sum()
    }

    /// Appends the values, each after its length unless all have the same `width`.
    fn write_plain(mut self, plain: &mut Vec<u8>, width: Option<usize>) -> Option<()> {
        let mut previous = 0..0;
        for (prefix, suffix) in self.prefix_lengths.into_iter().zip(self.suffix_lengths) {
            let prefix = prefix as usize;
            let suffix = suffix as usize;
            if prefix > previous.len() || width.is_some_and(|width| width != prefix + suffix) {
                return None;
            }
            if width.is_none() {
                plain.extend_from_slice(&u32::try_from(prefix + suffix).ok()?.to_le_bytes());
            }

            let start = plain.len();
            plain.extend_from_within(previous.start..previous.start + prefix);
            plain.extend_from_slice(self.suffixes.split_off(..suffix)?);
            previous = start..plain.len();
        }
        Some(())
    }
}

/// Decodes `DELTA_BINARY_PACKED` integers of 32 bits. A page of nulls may lack even their header.
fn lengths(from: &mut Cursor<'_>, max_count: u64) -> Option<Vec<u32>> {
    if from.0.is_empty() {
        return Some(Vec::new());
    }

    let zigzag = |value: u64| ((value >> 1) ^ (value & 1).wrapping_neg()) as u32;
    let block_len = from.varint()? as usize;
    let miniblocks = from.varint()? as usize;
    let miniblock_len = block_len.checked_div(miniblocks).filter(|len| *len > 0 && len.is_multiple_of(8))?;
    let count = from.varint().filter(|count| *count <= max_count)? as usize;

    let mut last = zigzag(from.varint()?);
    let mut lengths = Vec::with_capacity(count);
    if count > 0 {
        lengths.push(last);
    }
    while lengths.len() < count {
        let min_delta = zigzag(from.varint()?);
        // The last block has a width for each unused miniblock too, but no bytes.
        let used = (count - lengths.len()).div_ceil(miniblock_len);
        for &width in from.0.split_off(..miniblocks)?.iter().take(used) {
            let width = (width <= 32).then_some(usize::from(width))?;
            let packed = from.0.split_off(..(miniblock_len / 8).checked_mul(width)?)?;
            for at in 0..miniblock_len.min(count - lengths.len()) {
                last = last.wrapping_add(min_delta).wrapping_add(bits(packed, at * width, width));
                lengths.push(last);
            }
        }
    }
    Some(lengths)
}

/// The integer of `width` bits at a bit offset, least significant bit first.
fn bits(packed: &[u8], start: usize, width: usize) -> u32 {
    let bytes = &packed[start / 8..(start + width).div_ceil(8)];
    let word = bytes.iter().rev().fold(0_u64, |word, byte| word << 8 | u64::from(*byte));
    ((word >> (start % 8)) & ((1 << width) - 1)) as u32
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use ::parquet::schema::{parser::parse_message_type, types::SchemaDescriptor};

    use super::*;

    fn transcode(num_values: u32, encoded: &[&[u8]]) -> Result<Vec<u8>> {
        let schema = Arc::new(parse_message_type("message m { required binary a; }").unwrap());
        let mut page = Page::DataPage {
            buf: encoded.concat().into(),
            num_values,
            encoding: Encoding::DELTA_BYTE_ARRAY,
            def_level_encoding: Encoding::RLE,
            rep_level_encoding: Encoding::RLE,
            statistics: None,
        };
        to_plain(&mut page, &SchemaDescriptor::new(schema).column(0)).map(|()| page.buffer().to_vec())
    }

    /// An arithmetic sequence in one miniblock of 2^28 values. `count` is a varint.
    fn sequence(count: &[u8], first: u8, step: u8) -> Vec<u8> {
        [&[0x80, 0x80, 0x80, 0x80, 1, 1], count, &[2 * first, 2 * step, 0]].concat()
    }

    #[test]
    fn a_page_is_measured_before_it_expands() {
        let growing = |values, count: &[u8], suffixes: &[u8]| {
            transcode(values, &[&sequence(count, 0, 1), &sequence(count, 1, 0), suffixes])
                .map_err(|error| error.message)
        };
        assert_eq!(growing(3, &[3], b"abc").unwrap(), b"\x01\0\0\0a\x02\0\0\0ab\x03\0\0\0abc");
        // 64 KiB of suffixes make 2 GiB of values.
        assert!(growing(1 << 16, &[0x80, 0x80, 4], &vec![b'a'; 1 << 16]).unwrap_err().contains("expands"));
        assert!(growing(1 << 28, &[0x80, 0x80, 0x80, 0x80, 1], b"").unwrap_err().contains("expands"));
        assert!(
            growing(3, &[0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 1], b"abc").unwrap_err().contains("malformed")
        );
        assert!(growing(3, &[3], b"ab").is_err());
        assert!(transcode(2, &[&sequence(&[2], 0, 2), &sequence(&[2], 1, 0), b"ab"]).is_err());
    }
}
