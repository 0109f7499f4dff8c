//! A stored row, packed into a single allocation behind a handle of eight bytes.
//!
//! A [`Record`] holds a row's key and value with its version, its expiry time and the *lineage* of its
//! scores: for each binding (a model that scores the map), the version that computed them. The store keeps
//! these bytes, and replicas send them to each other as they are. [`Parts`] is the unpacked form, from which
//! a record is built. Sizes are in bytes, and numbers are little-endian:
//!
//! ```text
//! flags (1)         bits 0..=2: the size of the row version, less one
//!                   bits 3..=7: UNSCORED, EXPIRES, LINEAGE, LONG_HEAD, BY_JOB
//! key length        1 byte, or 2 with LONG_HEAD, whose highest bit is MARKED
//! source tag (8)    only with MARKED: see `SourceTag`
//! row version       1 to 8 bytes
//! key               packed
//! value             a packed row, or opaque bytes
//! expiry (8)        only with EXPIRES: milliseconds since the Unix epoch
//! lineage           only with LINEAGE, and with BY_JOB if it names a job: see `Lineage`
//! ```
//!
//! The value has no stored length: the sections before it are found from the front, and those after it from
//! the back.
//!
//! A record is not a struct with fields, because maps of small rows would then be mostly overhead. This
//! format adds five to seven bytes to the header of [`CountedBytes`].

use std::{
    fmt,
    hash::{Hash, Hasher},
    hint::black_box,
};

use embergrid_base::row::{RowRef, Schema};
use embergrid_types::{BindingId, Error, JobId, KeyRef, RowVersion, Timestamp};
use smallvec::SmallVec;

use super::{
    RecordRef, SourceTag,
    counted::CountedBytes,
    lineage::{self, Lineage, MAX_LINEAGE, PackedLineage},
    packed::Malformed,
};

/// The bits of the flags that hold the size of the row version, less one.
pub(super) const VERSION_BYTES: u8 = 0b0000_0111;
/// A score is missing and will be computed later.
const UNSCORED: u8 = 0b0000_1000;
/// The record has an expiry time.
pub(super) const EXPIRES: u8 = 0b0001_0000;
/// The record ends with a lineage.
pub(super) const LINEAGE: u8 = 0b0010_0000;
/// The key length takes two bytes, because the key has more than 255 or a source tag follows.
const LONG_HEAD: u8 = 0b0100_0000;
/// The entries of the lineage have a field for the id of a job.
pub(super) const BY_JOB: u8 = 0b1000_0000;
/// A source tag follows. This flag is in the second byte of the key length, so that rows without a tag pay
/// nothing for it.
const MARKED: u8 = 0b1000_0000;
/// The offset of the source tag, which is the size of a long head.
pub(super) const TAG_AT: usize = 3;

/// Returns the length of the key and the offset of the row version, from the first three bytes of a record.
#[inline(always)]
pub(super) fn read_head([flags, low, high]: [u8; 3]) -> (usize, usize) {
    if flags & LONG_HEAD == 0 {
        return (low.into(), 2);
    }

    let tag_bytes = if high & MARKED == 0 { 0 } else { SourceTag::BYTES };
    let key_len = u16::from_le_bytes([low, high & !MARKED]);
    (key_len.into(), TAG_AT + tag_bytes)
}

/// The content of a record in unpacked form. To change a row, take its [parts](Record::parts), edit them, and
/// [pack](Record::new) them again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Parts<'a> {
    /// The packed key.
    pub key: &'a [u8],
    /// A packed row, or opaque bytes.
    pub value: &'a [u8],
    /// The sequence number of the log entry that wrote the row.
    pub row_version: RowVersion,
    /// When the row expires, in partition time.
    pub expires_at: Option<Timestamp>,
    /// Whether a score is missing and will be computed later.
    pub unscored: bool,
    /// The tag of the source connector that has written the row, if it leaves one.
    pub source_tag: Option<SourceTag>,
    /// The provenance of each binding's score in the row. A record keeps at most [`MAX_LINEAGE`].
    pub lineage: SmallVec<Lineage<'a>, 2>,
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
            source_tag: None,
            lineage: SmallVec::new(),
        }
    }
}

/// A stored row. A clone is another handle of the same memory, which does not change while there are several.
#[derive(Clone)]
pub struct Record(CountedBytes);

impl Record {
    /// Packs a record. The key must come from a valid [`Key`](embergrid_types::Key), which has at most
    /// 1,024 bytes.
    pub fn new(parts: &Parts<'_>) -> Record {
        Record::pack(parts)
    }

    /// Packs a key and a value alone, such as an event.
    pub fn of(key: &[u8], value: &[u8]) -> Record {
        Record::with_version(key, value, RowVersion(0))
    }

    /// Packs a key, a value and a version alone, without expiry or scores.
    #[inline]
    pub(crate) fn with_version(key: &[u8], value: &[u8], row_version: RowVersion) -> Record {
        Record::pack(&Parts { row_version, ..Parts::of(key, value) })
    }

    #[inline(always)]
    fn pack(parts: &Parts<'_>) -> Record {
        let scores = &parts.lineage[..parts.lineage.len().min(MAX_LINEAGE)];
        let with_job = lineage::is_by_job(scores);

        // The version is stored without its leading zero bytes. Version 0 takes one byte too.
        let version = parts.row_version.0.to_le_bytes();
        let version_len = (parts.row_version.0 | 1).ilog2() as usize / 8 + 1;

        let mut flags = (version_len - 1) as u8;
        flags |= if parts.unscored { UNSCORED } else { 0 };
        flags |= if parts.expires_at.is_some() { EXPIRES } else { 0 };
        flags |= if scores.is_empty() { 0 } else { LINEAGE };
        flags |= if with_job { BY_JOB } else { 0 };

        // The second byte of the key length is stored only if it is not 0.
        let [low, high] = (parts.key.len() as u16).to_le_bytes();
        let high = if parts.source_tag.is_some() { high | MARKED } else { high };
        let mut version_offset = 2;
        if high != 0 {
            flags |= LONG_HEAD;
            version_offset = TAG_AT;
        }

        // Assemble all that precedes the key. Each field is copied at its full size: the version overwrites
        // an unused `high`, and its own leading zeros are cut off at the end.
        let mut head = [0; TAG_AT + SourceTag::BYTES + 8];
        head[..TAG_AT].copy_from_slice(&[flags, low, high]);
        if let Some(source_tag) = parts.source_tag {
            version_offset = TAG_AT + SourceTag::BYTES;
            head[TAG_AT..version_offset].copy_from_slice(&source_tag.pack());
        }
        head[version_offset..][..8].copy_from_slice(&version);
        let head = &head[..version_offset + version_len];

        // The expiry section has eight bytes, or none.
        let expiry = parts.expires_at.map(|time| time.0.to_le_bytes());
        let expiry = expiry.as_slice().as_flattened();
        if scores.is_empty() {
            return Record(CountedBytes::new([head, parts.key, parts.value, expiry]));
        }
        Record(CountedBytes::new([head, parts.key, parts.value, expiry, &lineage::pack(scores)]))
    }

    /// Copies packed bytes from another node, if they are valid.
    pub fn from_packed(packed: &[u8]) -> Result<Record, Malformed> {
        RecordRef::new(packed).map(|row| Record::copy_of(&row))
    }

    pub(super) fn copy_of(row: &RecordRef<'_>) -> Record {
        Record(CountedBytes::new([row.bytes()]))
    }

    /// Whether this is the only handle of the record.
    pub(super) fn is_unique(&self) -> bool {
        self.0.is_unique()
    }

    /// Overwrites the record in place, if this is its only handle and `row` has the same size. Returns
    /// whether it did.
    pub(super) fn overwrite(&mut self, row: &RecordRef<'_>) -> bool {
        match self.0.get_mut() {
            Some(bytes) if bytes.len() == row.bytes().len() => {
                bytes.copy_from_slice(row.bytes());
                true
            }
            _ => false,
        }
    }

    /// The packed key.
    #[inline]
    pub fn key(&self) -> &[u8] {
        RecordRef::from(self).key()
    }

    /// A packed row, or opaque bytes.
    #[inline(always)]
    pub fn value(&self) -> &[u8] {
        let layout = self.layout();
        &self.bytes()[layout.value..layout.end]
    }

    /// The row and the key of a record in a feature map.
    ///
    /// # Errors
    /// If `schema` does not read the row, or the key is malformed.
    pub fn unpack<'a>(&'a self, schema: &'a Schema) -> Result<(RowRef<'a>, KeyRef<'a>), Error> {
        Ok((RowRef::trusted(schema, self.value())?, KeyRef::from_packed(self.key())?))
    }

    /// The sequence number of the log entry that wrote the row.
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

    /// The tag of the source connector that has written the row, if it has left one.
    #[inline]
    pub(crate) fn source_tag(&self) -> Option<SourceTag> {
        // Without a tag, this range is empty or invalid.
        let packed = self.bytes().get(TAG_AT..self.layout().version)?;
        packed.try_into().ok().map(SourceTag::unpack)
    }

    /// Whether a binding has yet to store reasons in the row: the features that have moved its score most.
    pub fn is_owed_reasons(&self) -> bool {
        // Owed reasons are recorded in a note, so a lineage without notes need not be decoded.
        let (_, lineage) = self.split_lineage();
        lineage.has_notes() && lineage.unpack().any(|score| score.owed_reasons.is_some())
    }

    /// Whether a score or its reasons will be added to the row later.
    #[inline]
    pub(crate) fn is_incomplete(&self) -> bool {
        self.unscored() || self.is_owed_reasons()
    }

    /// Whether the row has an expiry time, and that is before `time`.
    #[inline]
    pub(crate) fn expires_before(&self, time: Timestamp) -> bool {
        self.expires_at().is_some_and(|expiry| expiry < time)
    }

    /// The provenance of each binding's score in the row.
    #[inline]
    pub fn lineage(&self) -> impl ExactSizeIterator<Item = Lineage<'_>> {
        self.split_lineage().1.unpack()
    }

    /// The provenance of one binding's scores, or `None` if the binding has not seen the row.
    #[inline]
    pub fn lineage_of(&self, binding: BindingId) -> Option<Lineage<'_>> {
        self.lineage().find(|lineage| lineage.binding == binding)
    }

    /// Whether this job has scored the row under this binding.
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
            source_tag: self.source_tag(),
            lineage: self.lineage().collect(),
        }
    }

    /// The size of the packed bytes, without the allocator's overhead.
    #[inline]
    pub fn size(&self) -> usize {
        self.bytes().len()
    }

    /// A hash of all its bytes, to compare replicas.
    pub fn digest(&self, seed: u64) -> u64 {
        RecordRef::from(self).digest(seed)
    }

    /// Loads records into the CPU's cache: first the beginnings of all, and then their middles and ends.
    ///
    /// The loads of one pass do not depend on each other, so their cache misses overlap. The sums mean
    /// nothing; they only keep the compiler from removing the loads.
    pub(crate) fn prefetch(records: &[&Record]) {
        let read_middle_and_end = |bytes: &[u8]| usize::from(bytes[bytes.len() / 2] ^ bytes[bytes.len() - 1]);
        black_box(records.iter().map(|record| record.size()).sum::<usize>());
        black_box(records.iter().map(|record| read_middle_and_end(record.bytes())).sum::<usize>());
    }

    /// Whether both are handles of the same memory.
    pub fn same(&self, other: &Record) -> bool {
        std::ptr::eq(self.bytes(), other.bytes())
    }

    /// The packed bytes.
    pub fn bytes(&self) -> &[u8] {
        &self.0
    }

    fn flags(&self) -> u8 {
        self.bytes()[0]
    }

    /// Splits the record into the bytes before the lineage, and the lineage, which may be empty.
    #[inline(always)]
    fn split_lineage(&self) -> (&[u8], PackedLineage<'_>) {
        let bytes = self.bytes();
        let flags = self.flags();
        if flags & LINEAGE != 0
            && let Some(split) = PackedLineage::split(bytes, flags & BY_JOB != 0)
        {
            return split;
        }
        (bytes, PackedLineage::default())
    }

    /// Locates the sections. It is always inlined, so that unused offsets are not computed: reading the
    /// version then does not touch the end of the record.
    #[inline(always)]
    fn layout(&self) -> Layout {
        let bytes = self.bytes();
        let head @ [flags, ..] =
            *bytes.first_chunk::<3>().expect("a record has flags, a length and a version");
        let (key_len, version) = read_head(head);
        let key = version + usize::from(flags & VERSION_BYTES) + 1;

        let (before_lineage, _) = self.split_lineage();
        let mut end = before_lineage.len();
        if flags & EXPIRES != 0 {
            end -= 8;
        }

        Layout { version, key, value: key + key_len, end }
    }
}

/// The offsets at which the sections of a record begin.
struct Layout {
    version: usize,
    key: usize,
    value: usize,
    /// The end of the value. The expiry time begins here, if there is one.
    end: usize,
}

impl PartialEq for Record {
    fn eq(&self, other: &Self) -> bool {
        self.same(other) || self.bytes() == other.bytes()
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
    use smallvec::SmallVec;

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
            source_tag: None,
            lineage: SmallVec::new(),
        };
        assert_eq!(Record::new(&parts).size(), 3 + 5 + 2 + 3);
    }

    #[test]
    fn only_a_row_that_a_job_scored_pays_for_its_name() {
        let scored = |jobs: &[Option<u32>]| {
            let lineage =
                jobs.iter().map(|job| Lineage { job: job.map(JobId), ..Lineage::scored(BindingId(1), 1, 1) });
            Record::new(&Parts {
                key: b"key",
                value: b"value",
                row_version: RowVersion(1),
                expires_at: Some(Timestamp(5)),
                unscored: false,
                source_tag: None,
                lineage: lineage.collect(),
            })
        };

        let without = scored(&[]).size();
        assert_eq!(scored(&[None]).size(), without + 12 + 1);
        assert_eq!(scored(&[None, None]).size(), without + 24 + 1);
        assert_eq!(scored(&[Some(7)]).size(), without + 16 + 1);
        assert_eq!(scored(&[None, Some(7)]).size(), without + 32 + 1);
    }

    #[test]
    fn a_long_reason_is_cut_at_the_end_of_a_character() {
        let reason = "ü".repeat(200);
        let lineage = SmallVec::from([Lineage::rejected(BindingId(1), &reason)]);
        let record = Record::new(&Parts { lineage, ..Parts::of(b"key", b"value") });
        assert_eq!(record.lineage_of(BindingId(1)).unwrap().rejection, Some(&reason[..254]));
        assert_eq!(record.value(), b"value");
    }

    proptest! {
        #[test]
        fn parts_survive(
            key in prop_oneof![prop::collection::vec(any::<u8>(), 0..40), prop::collection::vec(any::<u8>(), 250..1024)],
            value in prop::collection::vec(any::<u8>(), 0..2000),
            row_version in prop_oneof![any::<u64>(), 0..70_000_u64],
            expires_at in prop::option::of(any::<i64>()),
            unscored: bool,
            source_tag: Option<[u8; SourceTag::BYTES]>,
            owed_reasons: Option<u32>,
            is_decisive: bool,
            is_late: bool,
            lineage in prop::collection::vec(
                (any::<u32>(), 0..4_u32, prop::option::of(1..9_u32), any::<Option<u64>>(), ".{0,40}"),
                0..4,
            ),
        ) {
            let parts = Parts {
                key: &key,
                value: &value,
                row_version: RowVersion(row_version),
                expires_at: expires_at.map(Timestamp),
                unscored,
                source_tag: source_tag.map(SourceTag::unpack),
                lineage: lineage
                    .iter()
                    .map(|(binding, version, job, kept_from, reason)| match *version {
                        Lineage::REJECTED => Lineage::rejected(BindingId(*binding), reason),
                        version => Lineage {
                            owed_reasons,
                            is_decisive,
                            is_late,
                            job: job.map(JobId),
                            kept_from: kept_from.map(RowVersion),
                            ..Lineage::scored(BindingId(*binding), version, version / 2)
                        },
                    })
                    .collect(),
            };
            let record = Record::new(&parts);

            for lineage in &parts.lineage {
                for job in (1..9).map(JobId) {
                    let named = |other: &Lineage<'_>| other.binding == lineage.binding && other.job == Some(job);
                    prop_assert_eq!(record.is_scored_by(job, lineage.binding), parts.lineage.iter().any(named));
                }
            }

            let read = record.parts();
            prop_assert_eq!(read.source_tag, parts.source_tag);
            prop_assert_eq!((read.key, read.value, &read.lineage[..]), (parts.key, parts.value, &parts.lineage[..]));
            prop_assert_eq!((read.row_version, read.expires_at, read.unscored), (parts.row_version, parts.expires_at, unscored));
        }
    }
}
