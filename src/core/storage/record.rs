//! The framing of all files of the storage: records with checksums. The sizes are in bytes, and the numbers
//! of the header are little-endian.
//!
//! ```text
//! header checksum (4)   XXH3 of the next three fields
//! length (4)            of the body
//! partition (2)
//! previous (8)          the address of the record before it in its chain
//! body                  bincode
//! body checksum (4)     XXH3
//! ```
//!
//! A *chain* is the list of one partition's records in the log, which all partitions of a node share.
//!
//! Both checksums are seeded with the record's own address, so a record is valid only at that address. The
//! header has a checksum of its own, so that recovery knows the partition of a damaged body, and the other
//! partitions are not affected.

use std::io;

use bincode::config::standard;
use embergrid_types::{NodeId, PartitionId};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::{Disk, File};

pub(super) const HEADER_BYTES: usize = 18;
const SUM_BYTES: usize = 4;

/// A log sequence number, which is the address of a record in the log: the segment in the upper 32 bits, the
/// byte offset in the lower ones. Segments count from 1.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Lsn(pub(super) u64);

impl Lsn {
    /// The greatest offset in a segment.
    pub(super) const MAX_OFFSET: u64 = u32::MAX as u64;

    pub(super) fn new(segment: u32, offset: u64) -> Self {
        Lsn(u64::from(segment) << 32 | offset)
    }

    pub(super) fn segment(self) -> u32 {
        (self.0 >> 32) as u32
    }

    pub(super) fn offset(self) -> u64 {
        self.0 & Lsn::MAX_OFFSET
    }
}

/// The partition of a record, and its predecessor in the chain.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ChainLink {
    pub(super) partition: PartitionId,
    pub(super) previous: Lsn,
}

impl ChainLink {
    /// The link for the first record of a file, which names the node instead of a predecessor.
    pub(super) fn owner(node: NodeId) -> Self {
        ChainLink { previous: Lsn(node.0), ..ChainLink::default() }
    }

    pub(super) fn is_owned_by(self, node: NodeId) -> bool {
        self.previous.0 == node.0
    }
}

/// A valid header.
#[derive(Clone, Copy, Debug)]
pub(super) struct Header {
    pub(super) link: ChainLink,
    /// The length of the whole record in bytes, with its header and checksums.
    pub(super) length: usize,
    address: u64,
}

/// Appends a record to `out`. It is valid only if it is then written at `address`.
pub(super) fn encode(
    address: u64,
    link: ChainLink,
    body: &impl Serialize,
    out: &mut Vec<u8>,
) -> io::Result<()> {
    // The header needs the length of the body, so it is filled in afterwards.
    let start = out.len();
    out.extend_from_slice(&[0; HEADER_BYTES]);
    let length = bincode::serde::encode_into_std_write(body, out, standard()).map_err(io::Error::other)?;
    let length = u32::try_from(length).map_err(io::Error::other)?;

    let (header, body) = out[start..].split_at_mut(HEADER_BYTES);
    header[4..8].copy_from_slice(&length.to_le_bytes());
    header[8..10].copy_from_slice(&link.partition.0.to_le_bytes());
    header[10..].copy_from_slice(&link.previous.0.to_le_bytes());

    let header_sum = checksum(&header[SUM_BYTES..], address);
    let body_sum = checksum(body, address);
    header[..SUM_BYTES].copy_from_slice(&header_sum);
    out.extend_from_slice(&body_sum);
    Ok(())
}

impl Header {
    /// Parses the header at the start of `bytes`, which were read from `address`. Returns `None` if it is
    /// incomplete or its checksum is wrong.
    pub(super) fn parse(address: u64, bytes: &[u8]) -> Option<Header> {
        let (sum, fields) = bytes.get(..HEADER_BYTES)?.split_first_chunk()?;
        let (body_length, rest) = fields.split_first_chunk()?;
        let (partition, rest) = rest.split_first_chunk()?;
        let previous = Lsn(u64::from_le_bytes(*rest.first_chunk()?));

        let link = ChainLink { partition: PartitionId(u16::from_le_bytes(*partition)), previous };
        let length = HEADER_BYTES + u32::from_le_bytes(*body_length) as usize + SUM_BYTES;
        (*sum == checksum(fields, address)).then_some(Header { link, length, address })
    }

    /// The body of the record that the bytes begin with, if it is whole and valid.
    pub(super) fn body<'a>(&self, bytes: &'a [u8]) -> Option<&'a [u8]> {
        let (body, sum) = bytes.get(HEADER_BYTES..self.length)?.split_last_chunk()?;
        (*sum == checksum(body, self.address)).then_some(body)
    }

    /// Like [`Header::body`], but decodes the body.
    pub(super) fn decode<T: DeserializeOwned>(&self, bytes: &[u8]) -> Option<T> {
        let (value, _) = bincode::serde::borrow_decode_from_slice(self.body(bytes)?, standard()).ok()?;
        Some(value)
    }
}

/// The address of a record in a file: its [`Lsn`] in a segment, and its offset in any other file.
pub(super) fn address(file: File, offset: u64) -> u64 {
    match file {
        File::Segment(number) => Lsn::new(number, offset).0,
        _ => offset,
    }
}

/// Reads one record. Returns `None` if it is missing or damaged.
pub(super) fn read<T: DeserializeOwned>(
    disk: &dyn Disk,
    file: File,
    offset: u64,
) -> io::Result<Option<(Header, T)>> {
    let header_bytes = read_or_empty(disk, file, offset, HEADER_BYTES)?;
    let Some(header) = Header::parse(address(file, offset), &header_bytes) else { return Ok(None) };

    let record_bytes = read_or_empty(disk, file, offset, header.length)?;
    Ok(header.decode(&record_bytes).map(|value| (header, value)))
}

/// Reads `length` bytes, or none at all if the file is missing or too short. That is damage, not a failure of
/// the disk.
fn read_or_empty(disk: &dyn Disk, file: File, offset: u64, length: usize) -> io::Result<Vec<u8>> {
    match disk.read(file, offset, length) {
        Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::UnexpectedEof) => {
            Ok(Vec::new())
        }
        result => result,
    }
}

fn checksum(bytes: &[u8], address: u64) -> [u8; SUM_BYTES] {
    (xxh3_64_with_seed(bytes, address) as u32).to_le_bytes()
}
