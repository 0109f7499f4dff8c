//! Decompresses Parquet pages without exceeding the size that their headers declare, so that a small file
//! cannot exhaust memory. The `parquet` crate has such a limit only for Snappy and Zstandard, so the other
//! codecs are handled here.

use std::io::Read;

use ::parquet::{basic::Compression, column::page::Page};
use brotli_decompressor::Decompressor;
use embergrid_types::{Error, Result};
use flate2::bufread::MultiGzDecoder;

use super::corrupt;

/// The first byte of Brotli's large-window extension, whose decoder allocates up to 1 GiB. RFC 7932 forbids
/// it.
const LARGE_WINDOW: u8 = 0x11;

/// A codec that is decompressed here, and not by the `parquet` crate.
#[derive(Clone, Copy)]
pub(super) enum Codec {
    Gzip,
    Brotli,
    Lz4Raw,
    /// The deprecated `LZ4`: blocks in Hadoop's framing or, from some writers, one bare block.
    Lz4,
}

impl Codec {
    /// The codec of a compression; none if the `parquet` crate handles it.
    pub(super) fn of(compression: Compression) -> Result<Option<Self>> {
        Ok(Some(match compression {
            Compression::UNCOMPRESSED | Compression::SNAPPY | Compression::ZSTD(_) => return Ok(None),
            Compression::GZIP(_) => Codec::Gzip,
            Compression::BROTLI(_) => Codec::Brotli,
            Compression::LZ4_RAW => Codec::Lz4Raw,
            Compression::LZ4 => Codec::Lz4,
            Compression::LZO => {
                return Err(Error::invalid("the compression LZO is not supported")
                    .hint("write the file with snappy, zstd, gzip, lz4 or brotli"));
            }
        }))
    }

    /// Decompresses a page in place. Fails as soon as it exceeds `limit` bytes.
    pub(super) fn inflate(self, page: &mut Page, limit: usize) -> Result<()> {
        let (stored, level_bytes) = match page {
            Page::DataPageV2 { is_compressed: false, .. } => return Ok(()),
            // In version 2, the levels are not compressed.
            Page::DataPageV2 { buf, def_levels_byte_len, rep_levels_byte_len, .. } => {
                (buf, *def_levels_byte_len as usize + *rep_levels_byte_len as usize)
            }
            Page::DataPage { buf, .. } | Page::DictionaryPage { buf, .. } => (buf, 0),
        };
        let (levels, values) = stored
            .split_at_checked(level_bytes)
            .ok_or_else(|| corrupt("a page is shorter than its levels"))?;

        let inflated = match (self, values) {
            (_, []) => return Ok(()),
            (Codec::Gzip, _) => read_stream(levels.chain(MultiGzDecoder::new(values)), limit),
            (Codec::Brotli, [LARGE_WINDOW, ..]) => Err(corrupt("a Brotli page has a window above 16 MiB")),
            (Codec::Brotli, _) => read_stream(levels.chain(Decompressor::new(values, 32 << 10)), limit),
            (Codec::Lz4Raw | Codec::Lz4, _) => self.read_lz4(levels, values, limit).ok_or_else(|| {
                corrupt("an LZ4 page is malformed, or inflates beyond the size in its header")
            }),
        };
        *stored = inflated?.into();
        Ok(())
    }

    fn read_lz4(self, levels: &[u8], values: &[u8], limit: usize) -> Option<Vec<u8>> {
        let mut page = vec![0; limit];
        let (head, into) = page.split_at_mut_checked(levels.len())?;
        head.copy_from_slice(levels);

        let framed = if matches!(self, Codec::Lz4) { read_hadoop_frames(values, into) } else { None };
        let len = framed.or_else(|| lz4_flex::block::decompress_into(values, into).ok())?;
        page.truncate(levels.len() + len);
        Some(page)
    }
}

fn read_stream(stream: impl Read, limit: usize) -> Result<Vec<u8>> {
    // One byte more than the limit is read, to tell a page that is too long from one that fits exactly.
    let mut page = Vec::with_capacity(limit + 1);
    stream.take(limit as u64 + 1).read_to_end(&mut page).map_err(corrupt)?;
    if page.len() > limit {
        return Err(corrupt("a page inflates beyond the size in its header"));
    }
    Ok(page)
}

/// Decompresses LZ4 in Hadoop's framing, and returns the number of bytes written. A frame has its
/// decompressed size, and then blocks that each begin with their stored size.
fn read_hadoop_frames(mut frames: &[u8], into: &mut [u8]) -> Option<usize> {
    let size = |from: &mut &[u8]| Some(u32::from_be_bytes(from.split_off(..4)?.try_into().ok()?) as usize);
    let mut len = 0;
    while !frames.is_empty() {
        let end = len + size(&mut frames)?;
        loop {
            let stored = size(&mut frames)?;
            len += lz4_flex::block::decompress_into(frames.split_off(..stored)?, into.get_mut(len..end)?)
                .ok()?;
            if len == end {
                break;
            }
        }
    }
    Some(len)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lz4_is_read_with_and_without_frames_up_to_the_limit() {
        let framed = b"\0\0\0\x03\0\0\0\x03\x20ab\0\0\0\x02\x10c\0\0\0\x01\0\0\0\x02\x10d";
        for stored in [&framed[..], b"\x40abcd"] {
            assert_eq!(Codec::Lz4.read_lz4(b"L", stored, 9).unwrap(), b"Labcd");
            assert_eq!(Codec::Lz4.read_lz4(b"L", stored, 4), None);
        }
    }
}
