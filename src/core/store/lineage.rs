//! Lineage: the origin of each score in a record, packed at the record's end.
//!
//! ```text
//! notes             only with NOTES: for each binding a length (1) and as many bytes; then the size of all that (2)
//! entries           12 bytes a binding (id, model version, revision), or 16 if a job has scored the row (and the job, 0 for none)
//! count (1)         bits 0..=6: the number of entries; then NOTES
//! ```
//!
//! The note of a refusal is its reason. That of a score has the row version that was scored (8) if the score
//! was kept, and then the revision that owes the row reasons (4), if one does.

#![deny(clippy::indexing_slicing)]

use embergrid_types::{BindingId, JobId, RowVersion};
use smallvec::SmallVec;

/// Bytes of one entry.
const PLAIN_BYTES: usize = 12;
/// The same with the id of a job, which only rows that a job has scored pay for.
const JOB_BYTES: usize = 16;

const NOTES: u8 = 0b1000_0000;
/// The bit of an entry's revision that stores [`Lineage::is_decisive`].
const DECISIVE: u32 = 1 << 31;

/// The most bindings whose scores one row can have.
pub const MAX_LINEAGE: usize = !NOTES as usize;

/// The origin of a score in the row. The score was computed from the values that the row has: a write that
/// changes what the binding reads voids it (protocol rule 57), or marks it as stale.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lineage<'a> {
    /// The binding.
    pub binding: BindingId,
    /// The version of the model, or [`Lineage::REFUSED`].
    pub model_version: u32,
    /// The revision of the binding; 0 with [`Lineage::REFUSED`].
    pub revision: u32,
    /// The job that requested the score; none if a write of the row did.
    pub job: Option<JobId>,
    /// The row version that was scored, if later writes have kept the score.
    pub kept_from: Option<RowVersion>,
    /// The reason why the model cannot take the row, with [`Lineage::REFUSED`]. A record holds the first 255
    /// bytes.
    pub refusal: Option<&'a str>,
    /// The revision of the binding that has yet to explain the row (protocol rule 79). A job's score takes it
    /// over.
    pub owed_reasons: Option<u32>,
    /// Whether the rules that have decided the row read this score (protocol rule 78).
    pub is_decisive: bool,
}

impl<'a> Lineage<'a> {
    /// A sentinel model version: the model cannot take the row, which is stored without the score. Only a
    /// job, or a write that changes an input, tries it again (protocol rule 23).
    pub const REFUSED: u32 = 0;

    /// Of a score that a write has requested.
    pub fn scored(binding: BindingId, model_version: u32, revision: u32) -> Self {
        Lineage {
            binding,
            model_version,
            revision,
            job: None,
            kept_from: None,
            refusal: None,
            owed_reasons: None,
            is_decisive: false,
        }
    }

    /// Of a row that the model cannot take.
    pub fn refused(binding: BindingId, reason: &'a str) -> Self {
        Lineage { refusal: Some(reason), ..Lineage::scored(binding, Lineage::REFUSED, 0) }
    }

    /// Whether the row lacks the score, because the model cannot take it.
    pub fn is_refused(&self) -> bool {
        self.model_version == Lineage::REFUSED
    }

    fn has_note(&self) -> bool {
        self.kept_from.is_some()
            || self.owed_reasons.is_some()
            || self.refusal.is_some_and(|reason| !reason.is_empty())
    }

    fn pack_note(&self, packed: &mut Vec<u8>) {
        let note: SmallVec<[u8; 12]> = match self.refusal {
            Some(reason) => reason.split_at(reason.floor_char_boundary(u8::MAX.into())).0.as_bytes().into(),
            None => {
                let version = self.kept_from.into_iter().flat_map(|version| version.0.to_le_bytes());
                version.chain(self.owed_reasons.into_iter().flat_map(u32::to_le_bytes)).collect()
            }
        };
        packed.push(note.len() as u8);
        packed.extend_from_slice(&note);
    }

    /// The entry, with the field for a job.
    #[inline]
    fn entry(&self) -> [[u8; 4]; 4] {
        let revision = self.revision | if self.is_decisive { DECISIVE } else { 0 };
        [self.binding.0, self.model_version, revision, self.job.unwrap_or(JobId::NONE).0]
            .map(u32::to_le_bytes)
    }

    #[inline]
    fn unpack(entry: &[u8], note: &'a [u8]) -> Self {
        let number = |at: usize| {
            entry.get(at..).and_then(|rest| rest.first_chunk()).map_or(0, |bytes| u32::from_le_bytes(*bytes))
        };
        let job = Some(JobId(number(PLAIN_BYTES))).filter(|job| *job != JobId::NONE);
        let lineage = Lineage {
            job,
            is_decisive: number(8) & DECISIVE != 0,
            ..Lineage::scored(BindingId(number(0)), number(4), number(8) & !DECISIVE)
        };
        match lineage.is_refused() {
            true => Lineage { refusal: str::from_utf8(note).ok(), ..lineage },
            false => {
                let (version, revision) = note.as_chunks();
                Lineage {
                    kept_from: version.first().copied().map(u64::from_le_bytes).map(RowVersion),
                    owed_reasons: revision.try_into().ok().map(u32::from_le_bytes),
                    ..lineage
                }
            }
        }
    }
}

/// Whether the entries need a field for the id of a job.
pub(super) fn is_by_job(lineage: &[Lineage<'_>]) -> bool {
    lineage.iter().any(|from| from.job.is_some())
}

/// The size of so many entries.
pub(super) fn entries_bytes(count: usize, with_job: bool) -> usize {
    count * if with_job { JOB_BYTES } else { PLAIN_BYTES }
}

/// Packs the lineage of up to [`MAX_LINEAGE`] bindings. That of a new row with one binding needs no
/// allocation.
#[inline]
pub(super) fn pack(lineage: &[Lineage<'_>]) -> SmallVec<[u8; JOB_BYTES]> {
    match lineage {
        [] => SmallVec::new(),
        [only] if !only.has_note() && only.job.is_none() => {
            let [binding, version, revision, _] = only.entry();
            let count = [1; 4];
            let mut packed = SmallVec::from_slice([binding, version, revision, count].as_flattened());
            packed.truncate(PLAIN_BYTES + 1);
            packed
        }
        _ => pack_general(lineage).into(),
    }
}

fn pack_general(lineage: &[Lineage<'_>]) -> Vec<u8> {
    let has_notes = lineage.iter().any(Lineage::has_note);
    let entry_bytes = entries_bytes(1, is_by_job(lineage));
    let mut packed = Vec::with_capacity(2 * JOB_BYTES * lineage.len());
    if has_notes {
        lineage.iter().for_each(|from| from.pack_note(&mut packed));
        packed.extend_from_slice(&(packed.len() as u16).to_le_bytes());
    }
    lineage.iter().for_each(|from| packed.extend(from.entry().as_flattened().iter().take(entry_bytes)));
    packed.push(lineage.len() as u8 | if has_notes { NOTES } else { 0 });
    packed
}

/// The sections of a packed lineage.
#[derive(Clone, Copy, Default)]
pub(super) struct PackedLineage<'a> {
    notes: &'a [u8],
    entries: &'a [u8],
    with_job: bool,
}

impl<'a> PackedLineage<'a> {
    /// Splits a record into the bytes before its lineage, and the lineage. None if it is too short.
    #[inline]
    pub(super) fn split(bytes: &'a [u8], with_job: bool) -> Option<(&'a [u8], Self)> {
        let tail = |bytes: &'a [u8], len: usize| bytes.split_at_checked(bytes.len().checked_sub(len)?);
        let (&count, rest) = bytes.split_last()?;
        let (rest, entries) = tail(rest, entries_bytes(usize::from(count & !NOTES), with_job))?;
        let (rest, notes) = match count & NOTES {
            0 => (rest, &[][..]),
            _ => {
                rest.split_last_chunk().and_then(|(rest, len)| tail(rest, u16::from_le_bytes(*len).into()))?
            }
        };
        Some((rest, PackedLineage { notes, entries, with_job }))
    }

    /// Whether any entry has a note.
    pub(super) fn has_notes(self) -> bool {
        !self.notes.is_empty()
    }

    /// The lineage, binding by binding.
    #[inline]
    pub(super) fn unpack(self) -> impl ExactSizeIterator<Item = Lineage<'a>> {
        let mut notes = self.notes;
        self.entries.chunks_exact(entries_bytes(1, self.with_job)).map(move |entry| {
            let note = notes.split_off_first().and_then(|len| notes.split_off(..usize::from(*len)));
            Lineage::unpack(entry, note.unwrap_or_default())
        })
    }
}
