//! A stored row, packed into a single allocation behind a handle of eight bytes.
//!
//! ```text
//! flags (1)         bits 0..=2: bytes of the row version, less one; then UNSCORED, EXPIRES, LINEAGE, LONG_KEY, BY_JOB
//! key length        1 byte, or 2 with LONG_KEY
//! row version       1 to 8 bytes, little-endian
//! key               packed
//! value             a packed row, or opaque bytes
//! expiry (8)        only with EXPIRES: milliseconds since the Unix epoch
//! lineage           only with LINEAGE: 8 bytes a binding (id, model version), with BY_JOB 12 (and the job, 0 for none);
//!                   then their count (1)
//! ```
//!
//! It is not a struct with fields, because maps of small rows would be mostly overhead. This format adds five
//! to seven bytes to the header of [`CountedBytes`].

use std::{
    fmt,
    hash::{Hash, Hasher},
    hint::black_box,
};

use smallvec::SmallVec;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::{
    counted::CountedBytes,
    packed::{self, Malformed},
};
use embergrid_base::types::{BindingId, JobId, RowVersion, Timestamp};

pub(super) const VERSION_BYTES: u8 = 0b0000_0111;
const UNSCORED: u8 = 0b0000_1000;
pub(super) const EXPIRES: u8 = 0b0001_0000;
pub(super) const LINEAGE: u8 = 0b0010_0000;
pub(super) const LONG_KEY: u8 = 0b0100_0000;
pub(super) const BY_JOB: u8 = 0b1000_0000;

/// Bytes of one binding's lineage.
pub(super) const PLAIN_BYTES: usize = 8;
/// The same with the id of a job, which only rows that a job has scored pay for.
const JOB_BYTES: usize = 12;

/// The most bindings whose scores one row can have.
pub const MAX_LINEAGE: usize = u8::MAX as usize;

/// The origin of a score in the row. The score was computed from the row version that the record has: a write
/// of the row voids its scores, and a score-only entry is applied only if the row version is unchanged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lineage {
    /// The binding.
    pub binding: BindingId,
    /// The version of the model, or [`Lineage::REFUSED`].
    pub model_version: u32,
    /// The job that requested the score; none if the write of the row did.
    pub job: Option<JobId>,
}

impl Lineage {
    /// In place of a model version: the model cannot take the row, which is stored without the score and not tried again
    /// (protocol rule 29).
    pub const REFUSED: u32 = 0;

    fn is_by_job(&self) -> bool {
        self.job.is_some()
    }

    fn pack(&self, with_job: bool, packed: &mut Vec<u8>) {
        packed.extend_from_slice(&self.binding.0.to_le_bytes());
        packed.extend_from_slice(&self.model_version.to_le_bytes());
        if with_job {
            packed.extend_from_slice(&self.job.unwrap_or(JobId::NONE).0.to_le_bytes());
        }
    }

    /// Reads 8 or 12 bytes.
    fn unpack(packed: &[u8]) -> Lineage {
        let number = |at: usize| {
            packed.get(at..).and_then(|rest| rest.first_chunk()).map_or(0, |bytes| u32::from_le_bytes(*bytes))
        };
        let job = Some(JobId(number(PLAIN_BYTES))).filter(|job| *job != JobId::NONE);
        Lineage { binding: BindingId(number(0)), model_version: number(4), job }
    }
}

/// The parts of a record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Parts<'a> {
    /// The packed key.
    pub key: &'a [u8],
    /// A packed row, or opaque bytes.
    pub value: &'a [u8],
    /// The seq of the entry that wrote the row.
    pub row_version: RowVersion,
    /// When the row expires, in partition time.
    pub expires_at: Option<Timestamp>,
    /// Whether a score is missing and will be computed later.
    pub unscored: bool,
    /// The origin of each score in the row; at most [`MAX_LINEAGE`].
    pub lineage: SmallVec<[Lineage; 2]>,
}

impl<'a> Parts<'a> {
    /// A key and a value, without version, expiry or scores.
    pub fn of(key: &'a [u8], value: &'a [u8]) -> Self {
        Parts {
            key,
            value,
            row_version: RowVersion(0),
            expires_at: None,
            unscored: false,
            lineage: SmallVec::new(),
        }
    }
}

/// A stored row. It is immutable, and a clone is another handle of the same memory.
#[derive(Clone)]
pub struct Record(CountedBytes);

impl Record {
    /// Packs a record. The key must come from a valid [`Key`](embergrid_base::types::Key), which has at most
    /// 1,024 bytes.
    pub fn new(parts: &Parts<'_>) -> Record {
        let kept = &parts.lineage[..parts.lineage.len().min(MAX_LINEAGE)];
        let with_job = kept.iter().any(Lineage::is_by_job);
        let mut packed = Vec::with_capacity(
            24 + parts.key.len() + parts.value.len() + lineage_bytes(with_job) * kept.len(),
        );
        let version = parts.row_version.0.to_le_bytes();
        let version_len = version.iter().rposition(|byte| *byte != 0).map_or(1, |last| last + 1);
        let mut flags = (version_len - 1) as u8;
        flags |= if parts.unscored { UNSCORED } else { 0 };
        flags |= if parts.expires_at.is_some() { EXPIRES } else { 0 };
        flags |= if kept.is_empty() { 0 } else { LINEAGE };
        flags |= if with_job { BY_JOB } else { 0 };
        match u8::try_from(parts.key.len()) {
            Ok(len) => packed.extend_from_slice(&[flags, len]),
            Err(_) => {
                packed.push(flags | LONG_KEY);
                packed.extend_from_slice(&(parts.key.len() as u16).to_le_bytes());
            }
        }
        packed.extend_from_slice(&version[..version_len]);
        packed.extend_from_slice(parts.key);
        packed.extend_from_slice(parts.value);
        if let Some(at) = parts.expires_at {
            packed.extend_from_slice(&at.0.to_le_bytes());
        }
        if !kept.is_empty() {
            kept.iter().for_each(|lineage| lineage.pack(with_job, &mut packed));
            packed.push(kept.len() as u8);
        }
        Record(CountedBytes::new(&packed))
    }

    /// Copies packed bytes from another node, if they are valid.
    pub fn from_packed(packed: &[u8]) -> Result<Record, Malformed> {
        packed::check(packed)?;
        Ok(Record(CountedBytes::new(packed)))
    }

    /// The packed key.
    pub fn key(&self) -> &[u8] {
        let layout = self.layout();
        &self.bytes()[layout.key..layout.value]
    }

    /// A packed row, or opaque bytes.
    pub fn value(&self) -> &[u8] {
        let layout = self.layout();
        &self.bytes()[layout.value..layout.end]
    }

    /// The seq of the entry that wrote the row.
    pub fn row_version(&self) -> RowVersion {
        let layout = self.layout();
        let packed = &self.bytes()[layout.version..layout.key];
        RowVersion(packed.iter().rev().fold(0, |version, byte| version << 8 | u64::from(*byte)))
    }

    /// When the row expires, in partition time.
    pub fn expires_at(&self) -> Option<Timestamp> {
        if self.flags() & EXPIRES == 0 {
            return None;
        }
        let tail = self.bytes().get(self.layout().end..)?;
        Some(Timestamp(i64::from_le_bytes(*tail.first_chunk()?)))
    }

    /// Whether a score is missing and will be computed later.
    pub fn unscored(&self) -> bool {
        self.flags() & UNSCORED != 0
    }

    /// The origin of each score in the row.
    pub fn lineage(&self) -> impl ExactSizeIterator<Item = Lineage> + '_ {
        let (bytes, flags) = (self.bytes(), self.flags());
        let count = if flags & LINEAGE == 0 { 0 } else { usize::from(bytes[bytes.len() - 1]) };
        let each = lineage_bytes(flags & BY_JOB != 0);
        let packed =
            if count == 0 { &[][..] } else { &bytes[bytes.len() - 1 - each * count..bytes.len() - 1] };
        packed.chunks_exact(each).map(Lineage::unpack)
    }

    /// Whether this job has scored this version of the row under this binding.
    pub fn is_scored_by(&self, job: JobId, binding: BindingId) -> bool {
        self.flags() & BY_JOB != 0
            && self.lineage().any(|lineage| lineage.binding == binding && lineage.job == Some(job))
    }

    /// The parts of the record, to build the next version from.
    pub fn parts(&self) -> Parts<'_> {
        Parts {
            key: self.key(),
            value: self.value(),
            row_version: self.row_version(),
            expires_at: self.expires_at(),
            unscored: self.unscored(),
            lineage: self.lineage().collect(),
        }
    }

    /// Its size in bytes, without the allocator's overhead.
    pub fn size(&self) -> usize {
        self.bytes().len()
    }

    /// A hash of all its bytes, to compare replicas.
    pub fn digest(&self, seed: u64) -> u64 {
        xxh3_64_with_seed(self.bytes(), seed)
    }

    /// Software prefetch: reads the beginnings of all records, and then their middles and ends.
    pub(crate) fn prefetch(records: &[&Record]) {
        let rest = |bytes: &[u8]| usize::from(bytes[bytes.len() / 2] ^ bytes[bytes.len() - 1]);
        black_box(records.iter().map(|record| record.size()).sum::<usize>());
        black_box(records.iter().map(|record| rest(record.bytes())).sum::<usize>());
    }

    /// Whether both are handles of the same memory.
    pub fn same(&self, other: &Record) -> bool {
        std::ptr::eq(self.bytes(), other.bytes())
    }

    /// The packed bytes.
    pub(super) fn bytes(&self) -> &[u8] {
        &self.0
    }

    fn flags(&self) -> u8 {
        self.bytes()[0]
    }

    /// Inlined, so that a look at the key does not read the end of the record.
    #[inline(always)]
    fn layout(&self) -> Layout {
        let bytes = self.bytes();
        let flags = bytes[0];
        let (key_len, version) = if flags & LONG_KEY == 0 {
            (usize::from(bytes[1]), 2)
        } else {
            (usize::from(u16::from_le_bytes([bytes[1], bytes[2]])), 3)
        };
        let key = version + usize::from(flags & VERSION_BYTES) + 1;
        let mut end = bytes.len();
        if flags & LINEAGE != 0 {
            end -= 1 + lineage_bytes(flags & BY_JOB != 0) * usize::from(bytes[end - 1]);
        }
        if flags & EXPIRES != 0 {
            end -= 8;
        }
        Layout { version, key, value: key + key_len, end }
    }
}

pub(super) fn lineage_bytes(with_job: bool) -> usize {
    if with_job { JOB_BYTES } else { PLAIN_BYTES }
}

/// The offsets of the sections; `end` is the end of the value.
struct Layout {
    version: usize,
    key: usize,
    value: usize,
    end: usize,
}

impl PartialEq for Record {
    fn eq(&self, other: &Self) -> bool {
        self.bytes() == other.bytes()
    }
}

impl Eq for Record {}

/// Hashes the key alone, by which tables find the record.
impl Hash for Record {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write(self.key());
    }
}

impl fmt::Debug for Record {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.parts().fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use smallvec::smallvec;

    use super::*;

    #[test]
    fn a_handle_is_eight_bytes() {
        assert_eq!(size_of::<Record>(), 8);
        assert_eq!(size_of::<Option<Record>>(), 8);
    }

    #[test]
    fn a_plain_record_costs_three_bytes_and_its_version() {
        let parts = Parts {
            key: b"key",
            value: b"value",
            row_version: RowVersion(0x1_0000),
            expires_at: None,
            unscored: false,
            lineage: smallvec![],
        };
        assert_eq!(Record::new(&parts).size(), 3 + 5 + 2 + 3);
    }

    #[test]
    fn only_a_row_that_a_job_scored_pays_for_its_name() {
        let scored = |jobs: &[Option<u32>]| {
            let lineage = jobs.iter().map(|job| Lineage {
                binding: BindingId(1),
                model_version: 1,
                job: job.map(JobId),
            });
            Record::new(&Parts {
                key: b"key",
                value: b"value",
                row_version: RowVersion(1),
                expires_at: Some(Timestamp(5)),
                unscored: false,
                lineage: lineage.collect(),
            })
        };
        let without = scored(&[]).size();
        assert_eq!(scored(&[None]).size(), without + 8 + 1);
        assert_eq!(scored(&[None, None]).size(), without + 16 + 1);
        assert_eq!(scored(&[Some(7)]).size(), without + 12 + 1);
        assert_eq!(scored(&[None, Some(7)]).size(), without + 24 + 1);
    }

    proptest! {
        #[test]
        fn parts_survive(
            key in prop_oneof![prop::collection::vec(any::<u8>(), 0..40), prop::collection::vec(any::<u8>(), 250..1024)],
            value in prop::collection::vec(any::<u8>(), 0..2000),
            row_version in prop_oneof![any::<u64>(), 0..70_000_u64],
            expires_at in prop::option::of(any::<i64>()),
            unscored: bool,
            lineage in prop::collection::vec((any::<u32>(), any::<u32>(), prop::option::of(1..9_u32)), 0..4),
        ) {
            let parts = Parts {
                key: &key,
                value: &value,
                row_version: RowVersion(row_version),
                expires_at: expires_at.map(Timestamp),
                unscored,
                lineage: lineage
                    .into_iter()
                    .map(|(binding, model_version, job)| Lineage {
                        binding: BindingId(binding),
                        model_version,
                        job: job.map(JobId),
                    })
                    .collect(),
            };
            let record = Record::new(&parts);
            for lineage in &parts.lineage {
                for job in (1..9).map(JobId) {
                    let named = |other: &Lineage| other.binding == lineage.binding && other.job == Some(job);
                    prop_assert_eq!(record.is_scored_by(job, lineage.binding), parts.lineage.iter().any(named));
                }
            }
            prop_assert_eq!(record.parts(), parts);
        }
    }
}
