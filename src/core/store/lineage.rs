//! Lineage: the provenance of each score in a row, and its packed form at the end of a
//! [record](super::Record).
//!
//! A *binding* scores the rows of a map with a model. For each binding that has seen a row, the record has
//! one [`Lineage`]. It says which model version and which revision of the binding computed the score, or that
//! the model has rejected the row.
//!
//! The packed form is read from its last byte backwards, because the value before it has no stored length.
//! Sizes are in bytes, and numbers are little-endian:
//!
//! ```text
//! notes         only with NOTES: for each binding, a length (1) and that many bytes
//! notes size    only with NOTES: the size of all notes (2)
//! entries       for each binding: its id (4), the model version (4) and the revision (4);
//!               if a job has scored the row, also the job's id (4), or 0 for none
//! count (1)     bits 0..=6: the number of entries; bit 7: NOTES
//! ```
//!
//! Notes hold the rare fields, so that most rows do not pay for them. The note of a rejection is its reason.
//! The note of a score has [`Lineage::kept_from`] (8) and then [`Lineage::owed_reasons`] (4), each only if it
//! is set.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

#![deny(clippy::indexing_slicing)]

use embergrid_types::{BindingId, JobId, RowVersion};
use smallvec::SmallVec;

/// The size of an entry without a job id.
const PLAIN_BYTES: usize = 12;
/// The size of an entry with a job id. Only rows that a job has scored use this form.
const JOB_BYTES: usize = 16;

/// The bit of the count byte that says that there are notes.
const NOTES: u8 = 0b1000_0000;
/// The bit of an entry's revision that stores [`Lineage::is_decisive`].
const DECISIVE: u32 = 1 << 31;
/// The bit of an entry's revision that stores [`Lineage::is_late`].
const LATE: u32 = 1 << 30;

/// The most bindings whose scores one row can have.
pub const MAX_LINEAGE: usize = !NOTES as usize;

/// The provenance of one binding's score in a row.
///
/// The score was computed from the values that the row has now: a write that changes an input of the binding
/// voids the score (protocol rule 57), or marks it as stale.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lineage<'a> {
    /// The binding.
    pub binding: BindingId,
    /// The version of the model, or [`Lineage::REJECTED`].
    pub model_version: u32,
    /// The revision of the binding; 0 with [`Lineage::REJECTED`].
    pub revision: u32,
    /// The job that requested the score; none if a write of the row did.
    pub job: Option<JobId>,
    /// The row version that was scored, if later writes have kept the score.
    pub kept_from: Option<RowVersion>,
    /// The reason why the model cannot take the row, with [`Lineage::REJECTED`]. A record holds the first 255
    /// bytes.
    pub rejection: Option<&'a str>,
    /// The revision of the binding that has yet to store the score's reasons, the features that have moved it
    /// most (protocol rule 79). If a job replaces the score, the reasons are owed for the new one.
    pub owed_reasons: Option<u32>,
    /// Whether the rules that have decided the row read this score (protocol rule 78).
    pub is_decisive: bool,
    /// Whether no live write was answered with this score: it was added to the stored row, or the row is
    /// history. Windows do not count such a score (protocol rule 118).
    pub is_late: bool,
}

impl<'a> Lineage<'a> {
    /// A sentinel model version: the model cannot take the row, which is stored without the score. Only a
    /// job, or a write that changes an input, tries it again (protocol rule 23).
    pub const REJECTED: u32 = 0;

    /// The lineage of a score that a write has requested.
    pub fn scored(binding: BindingId, model_version: u32, revision: u32) -> Self {
        Lineage {
            binding,
            model_version,
            revision,
            job: None,
            kept_from: None,
            rejection: None,
            owed_reasons: None,
            is_decisive: false,
            is_late: false,
        }
    }

    /// The lineage of a row that the model cannot take.
    pub fn rejected(binding: BindingId, reason: &'a str) -> Self {
        Lineage { rejection: Some(reason), ..Lineage::scored(binding, Lineage::REJECTED, 0) }
    }

    /// Whether the row lacks the score, because the model cannot take it.
    pub fn is_rejected(&self) -> bool {
        self.model_version == Lineage::REJECTED
    }

    fn has_note(&self) -> bool {
        self.kept_from.is_some()
            || self.owed_reasons.is_some()
            || self.rejection.is_some_and(|reason| !reason.is_empty())
    }

    /// Appends the note, preceded by its length. It is empty if no rare field is set.
    fn pack_note(&self, packed: &mut Vec<u8>) {
        let mut note = SmallVec::<u8, 12>::new();
        if let Some(reason) = self.rejection {
            // The length must fit into one byte, and the text must stay valid UTF-8.
            let (truncated, _) = reason.split_at(reason.floor_char_boundary(u8::MAX.into()));
            note.extend_from_slice_copy(truncated.as_bytes());
        } else {
            if let Some(version) = self.kept_from {
                note.extend_from_slice_copy(&version.0.to_le_bytes());
            }
            if let Some(revision) = self.owed_reasons {
                note.extend_from_slice_copy(&revision.to_le_bytes());
            }
        }

        packed.push(note.len() as u8);
        packed.extend_from_slice(&note);
    }

    /// The four fields of the packed entry. The caller drops the last one, the job id, if no entry needs it.
    #[inline]
    fn entry(&self) -> [[u8; 4]; 4] {
        let revision =
            self.revision | (u32::from(self.is_decisive) * DECISIVE) | (u32::from(self.is_late) * LATE);
        let job = self.job.unwrap_or(JobId::NONE);
        [self.binding.0, self.model_version, revision, job.0].map(u32::to_le_bytes)
    }

    /// Decodes one binding's entry, of either size, and its note.
    #[inline]
    fn unpack(entry: &[u8], note: &'a [u8]) -> Self {
        // An entry without a job id ends before that field, which then reads as 0: no job.
        let field_at = |offset: usize| match entry.get(offset..).and_then(|rest| rest.first_chunk()) {
            Some(bytes) => u32::from_le_bytes(*bytes),
            None => 0,
        };
        let binding = BindingId(field_at(0));
        let model_version = field_at(4);
        let revision = field_at(8);
        let job = JobId(field_at(PLAIN_BYTES));
        let lineage = Lineage {
            job: (job != JobId::NONE).then_some(job),
            is_decisive: revision & DECISIVE != 0,
            is_late: revision & LATE != 0,
            ..Lineage::scored(binding, model_version, revision & !(DECISIVE | LATE))
        };

        if lineage.is_rejected() {
            return Lineage { rejection: str::from_utf8(note).ok(), ..lineage };
        }

        // The length of a score's note tells its fields apart: 8 bytes are a row version, 4 bytes are a
        // revision, and 12 bytes are both.
        let (kept_from, owed_reasons) = note.as_chunks::<8>();
        Lineage {
            kept_from: kept_from.first().map(|bytes| RowVersion(u64::from_le_bytes(*bytes))),
            owed_reasons: owed_reasons.try_into().ok().map(u32::from_le_bytes),
            ..lineage
        }
    }
}

/// Whether the entries need a field for the id of a job.
pub(super) fn is_by_job(lineage: &[Lineage<'_>]) -> bool {
    lineage.iter().any(|score| score.job.is_some())
}

/// The size of `count` packed entries.
pub(super) fn entries_bytes(count: usize, with_job: bool) -> usize {
    count * if with_job { JOB_BYTES } else { PLAIN_BYTES }
}

/// Packs the lineage of up to [`MAX_LINEAGE`] bindings.
#[inline]
pub(super) fn pack(lineage: &[Lineage<'_>]) -> SmallVec<u8, JOB_BYTES> {
    match lineage {
        [] => SmallVec::new(),
        // The usual case, a new row with one binding, needs no allocation. The count takes the place of the
        // job id, and is then cut to one byte.
        [only] if !only.has_note() && only.job.is_none() => {
            let [binding, version, revision, _] = only.entry();
            let count = [1; 4];
            let mut packed = SmallVec::from([binding, version, revision, count].as_flattened());
            packed.truncate(PLAIN_BYTES + 1);
            packed
        }
        _ => pack_general(lineage).into(),
    }
}

/// Packs any lineage, with notes and job ids if it needs them.
fn pack_general(lineage: &[Lineage<'_>]) -> Vec<u8> {
    let has_notes = lineage.iter().any(Lineage::has_note);
    let entry_bytes = entries_bytes(1, is_by_job(lineage));
    let mut packed = Vec::with_capacity(2 * JOB_BYTES * lineage.len());

    if has_notes {
        for score in lineage {
            score.pack_note(&mut packed);
        }
        let notes_bytes = packed.len() as u16;
        packed.extend_from_slice(&notes_bytes.to_le_bytes());
    }

    for score in lineage {
        packed.extend(score.entry().as_flattened().iter().take(entry_bytes));
    }

    let count = lineage.len() as u8;
    packed.push(if has_notes { count | NOTES } else { count });
    packed
}

/// The sections of a packed lineage, borrowed from a record and not yet decoded.
#[derive(Clone, Copy, Default)]
pub(super) struct PackedLineage<'a> {
    notes: &'a [u8],
    entries: &'a [u8],
    with_job: bool,
}

impl<'a> PackedLineage<'a> {
    /// Splits a record into the bytes before its lineage, and the lineage. Returns `None` if it is too short.
    ///
    /// `with_job` says whether the entries have a job id. The record stores that in its flags.
    #[inline]
    pub(super) fn split(bytes: &'a [u8], with_job: bool) -> Option<(&'a [u8], Self)> {
        let (&count, rest) = bytes.split_last()?;
        let (rest, entries) = split_tail(rest, entries_bytes(usize::from(count & !NOTES), with_job))?;

        let (rest, notes) = if count & NOTES == 0 {
            (rest, &[][..])
        } else {
            let (rest, notes_bytes) = rest.split_last_chunk()?;
            split_tail(rest, u16::from_le_bytes(*notes_bytes).into())?
        };
        Some((rest, PackedLineage { notes, entries, with_job }))
    }

    /// Whether any entry has a note.
    pub(super) fn has_notes(self) -> bool {
        !self.notes.is_empty()
    }

    /// Decodes the lineage, binding by binding.
    #[inline]
    pub(super) fn unpack(self) -> impl ExactSizeIterator<Item = Lineage<'a>> {
        let mut notes = self.notes;
        self.entries.chunks_exact(entries_bytes(1, self.with_job)).map(move |entry| {
            // Either every entry has a note, in the same order, or there are no notes at all.
            let note = notes.split_off_first().and_then(|len| notes.split_off(..usize::from(*len)));
            Lineage::unpack(entry, note.unwrap_or_default())
        })
    }
}

/// Splits `bytes` before its last `len` bytes. Returns `None` if it has fewer.
#[inline]
fn split_tail(bytes: &[u8], len: usize) -> Option<(&[u8], &[u8])> {
    bytes.split_at_checked(bytes.len().checked_sub(len)?)
}
