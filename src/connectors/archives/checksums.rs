//! Checksums that detect a damaged file of an archive, also when only a part of it is read.
//!
//! The Parquet library writes no checksums, and a flipped bit in a page may well decode, to another amount.
//! So the metadata of a file has a CRC-32 for each block of the bytes before it, and the manifest has one for
//! that metadata.

use std::{ops::Range, sync::Arc};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use bytes::Bytes;
use embergrid_core::archive::StoredFile;
use embergrid_row_files::parquet::{Footer, RandomAccess, Writer};
use embergrid_types::{Error, Result};

/// The key of the checksums in a file's metadata. Its value is base64, with four little-endian bytes for each
/// block.
const PROPERTY: &str = "embergrid.crc32";

const BLOCK_BYTES: u64 = 64 << 10;

/// Ends a file, and returns all its bytes. `bytes` are those that have been taken from the writer.
pub(super) fn finish(mut writer: Writer, mut bytes: Vec<u8>) -> Result<(Vec<u8>, StoredFile)> {
    bytes.extend(writer.take_all_rows()?);
    let blocks = bytes.chunks(BLOCK_BYTES as usize);
    let checksums: Vec<u8> = blocks.flat_map(|block| crc32fast::hash(block).to_le_bytes()).collect();

    let metadata = writer.finish(&[(PROPERTY, &STANDARD.encode(checksums))])?;
    bytes.extend_from_slice(&metadata);
    let stored = StoredFile {
        bytes: bytes.len() as u64,
        metadata_bytes: metadata.len() as u64,
        checksum: crc32fast::hash(&metadata),
    };
    Ok((bytes, stored))
}

/// Reads the metadata of a file. All reads through the result fail with `invalid` if they meet damage.
pub(super) fn open(file: Arc<dyn RandomAccess>, stored: StoredFile) -> Result<Footer> {
    if file.size() != stored.bytes {
        return Err(Error::invalid(format!("it has {} bytes, and not {}", file.size(), stored.bytes)));
    }

    let rows_end = stored.bytes.saturating_sub(stored.metadata_bytes);
    let metadata = file.read(rows_end..stored.bytes)?;
    if crc32fast::hash(&metadata) != stored.checksum {
        return Err(Error::invalid("its metadata does not match its checksum"));
    }

    // The metadata is parsed once without the checksums of the blocks, to find those.
    let mut checked = CheckedFile { file, rows_end, metadata, checksums: Vec::new() };
    let footer = Footer::read(Arc::new(checked.clone()))?;
    let checksums = footer.property(PROPERTY).and_then(|text| STANDARD.decode(text).ok());
    checked.checksums = checksums.ok_or_else(|| Error::invalid("it has no checksums"))?;
    Footer::read(Arc::new(checked))
}

/// A file whose reads are checked.
#[derive(Clone)]
struct CheckedFile {
    file: Arc<dyn RandomAccess>,
    /// The offset of the metadata.
    rows_end: u64,
    metadata: Bytes,
    checksums: Vec<u8>,
}

impl RandomAccess for CheckedFile {
    fn size(&self) -> u64 {
        self.file.size()
    }

    fn read(&self, Range { start, end }: Range<u64>) -> Result<Bytes> {
        if start >= self.rows_end && end <= self.size() {
            return Ok(self.metadata.slice((start - self.rows_end) as usize..(end - self.rows_end) as usize));
        }
        if end > self.rows_end {
            return Err(Error::invalid("a column reaches into its metadata"));
        }

        let first_block = start / BLOCK_BYTES;
        let from = first_block * BLOCK_BYTES;
        let bytes = self.file.read(from..end.next_multiple_of(BLOCK_BYTES).min(self.rows_end))?;

        let (checksums, _) = self.checksums.as_chunks();
        for (index, block) in (first_block..).zip(bytes.chunks(BLOCK_BYTES as usize)) {
            if checksums.get(index as usize) != Some(&crc32fast::hash(block).to_le_bytes()) {
                let offset = index * BLOCK_BYTES;
                return Err(Error::invalid(format!(
                    "the block at byte {offset} does not match its checksum"
                )));
            }
        }
        Ok(bytes.slice((start - from) as usize..(end - from) as usize))
    }
}
