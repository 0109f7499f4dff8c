//! The packed form of an event: everything that an entity's window state takes from one row. The window state
//! is the summary of the events of one entity, such as a card, from which its rolling features are read.
//!
//! The primary evaluates the expressions of the rolling features once, and replicates the event, so that
//! replicas update their window states without the row. An event has a time and one *sample* for each series
//! (aggregated value) of the window state: a number, a hash or a copied value.
//!
//! Most events stand for the creation of a row. In windows over a label, such as a chargeback, an event is
//! the label turning true, or a *reversal* that takes it back.
//!
//! ```text
//! time (8)          milliseconds since the Unix epoch
//! kind (1)          1 if the row stated a time in the future, and this is the present instead;
//!                   2 for a label; 3 for its reversal; else 0
//! label (24)        only for the kinds 2 and 3: `row`, `sent` and `from` of a `LabelChange`
//! for each series   0 if it skips the event; else 1 + the length of the sample, and the sample;
//!                   or, for a sample of any length, 255, its length (LEB128) and the sample
//! ```

use embergrid_types::Error;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use super::timeline::{push_section, take_section};

/// The longest value of `first`, `last` and `sequence`, in bytes.
pub(super) const MAX_SAMPLE_BYTES: usize = 254;

/// The first byte of a sample whose length follows as a LEB128 number.
const LONG: u8 = u8::MAX;

/// The offset of the byte `kind`, and its values for labels.
const KIND: usize = size_of::<i64>();
const LABEL: u8 = 2;
const REVERSAL: u8 = 3;
const LABEL_BYTES: usize = 3 * size_of::<i64>();

/// Identifies the row of an event by a hash of its key. A row that is removed and written again has the same
/// id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct RowId(pub u64);

impl RowId {
    /// The id of the row with this packed key.
    #[inline]
    pub fn of(key: &[u8]) -> Self {
        RowId(xxh3_64(key))
    }
}

/// A label that turns true, or is taken back.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LabelChange {
    /// The [`RowId`] of its row.
    pub(crate) row: u64,
    /// The partition time at which a write sent the label to this section (the windows of another entity that
    /// count it); 0 if none did.
    pub(crate) sent: i64,
    /// The time at which the label turned true.
    pub(crate) from: i64,
    /// The time of the reversal, if this is one.
    pub(crate) until: Option<i64>,
}

/// A packed event.
#[derive(Clone, Copy, Debug)]
pub struct Event<'a>(pub &'a [u8]);

impl<'a> Event<'a> {
    /// The time of the event, in milliseconds since the Unix epoch.
    pub fn time(self) -> i64 {
        self.0.first_chunk().map_or(0, |time| i64::from_le_bytes(*time))
    }

    /// Whether the row stated a time in the future, which was replaced by the present.
    pub fn is_replaced(self) -> bool {
        self.0.get(KIND) == Some(&1)
    }

    /// The change of a label that this event stands for; `None` for the creation of a row.
    #[inline]
    pub(super) fn label(self) -> Option<LabelChange> {
        let (&kind, rest) = self.0.get(KIND..)?.split_first()?;
        if kind < LABEL {
            return None;
        }

        let [row, sent, from] = rest.as_chunks().0.first_chunk()?.map(i64::from_le_bytes);
        let until = if kind == REVERSAL { Some(self.time()) } else { None };
        Some(LabelChange { row: row.cast_unsigned(), sent, from, until })
    }

    /// Identifies the interval in which a label is true, by its start time and its [`RowId`]. A label and its
    /// reversal give the same result. `None` for the creation of a row.
    #[inline]
    pub fn interval(self) -> Option<(i64, u64)> {
        self.label().map(|label| (label.from, label.row))
    }

    /// Packs a change of a label with the samples of this event.
    pub(crate) fn with_label(self, LabelChange { row, sent, from, until }: LabelChange) -> Vec<u8> {
        let (time, kind) = match until {
            Some(until) => (until, REVERSAL),
            None => (from, LABEL),
        };
        let label = [row.cast_signed(), sent, from].map(i64::to_le_bytes);
        [&time.to_le_bytes()[..], &[kind], label.as_flattened(), self.packed_samples()].concat()
    }

    /// The bytes after the header.
    fn packed_samples(self) -> &'a [u8] {
        let label_bytes = if self.0.get(KIND) >= Some(&LABEL) { LABEL_BYTES } else { 0 };
        self.0.get(KIND + 1 + label_bytes..).unwrap_or_default()
    }

    /// Whether two events of one row stand for the same change, and both have a sample for one of the first
    /// `series` series.
    pub fn overlaps(self, other: Event<'_>, series: usize) -> bool {
        let change = |event: Event<'_>| event.label().map(|label| (label.from, label.until));
        let mut samples = self.samples().zip(other.samples()).take(series);
        change(self) == change(other) && samples.any(|(one, other)| one.is_some() && other.is_some())
    }

    /// The sample of each series, or `None` where a series skips the event. The iterator never ends, so a
    /// series that was added after the event skips it.
    pub(super) fn samples(self) -> impl Iterator<Item = Option<&'a [u8]>> {
        let mut rest = self.packed_samples();
        std::iter::repeat_with(move || match *rest.split_off_first()? {
            LONG => Some(take_section(&mut rest)),
            head => rest.split_off(..usize::from(head.checked_sub(1)?)),
        })
    }
}

/// The error for a value of the expression `of` that is longer than [`MAX_SAMPLE_BYTES`].
#[cold]
pub(super) fn too_long(of: &str, bytes: usize) -> Error {
    Error::invalid(format!("in `{of}` a value has {bytes} bytes"))
        .hint(format!("`first`, `last` and `sequence` keep values of up to {MAX_SAMPLE_BYTES} bytes"))
}

/// Appends the sample of the next series. `None` makes that series skip the event.
#[inline(always)]
pub(super) fn push_sample(event: &mut Vec<u8>, sample: Option<&[u8]>) {
    match sample {
        None => event.push(0),
        Some(sample) if sample.len() + 1 >= usize::from(LONG) => {
            write_sample(event, |event| event.extend_from_slice(sample));
        }
        Some(sample) => {
            event.push(sample.len() as u8 + 1);
            event.extend_from_slice(sample);
        }
    }
}

/// Appends the sample of the next series, which `write` produces and which may have any length.
pub(super) fn write_sample(event: &mut Vec<u8>, write: impl FnOnce(&mut Vec<u8>)) {
    event.push(LONG);
    push_section(event, write);
}

/// Several packed events, each prefixed with its length (LEB128).
#[derive(Clone, Copy, Debug)]
pub struct Events<'a>(pub &'a [u8]);

impl Events<'_> {
    /// Appends an event to packed ones.
    pub fn push(packed: &mut Vec<u8>, event: &[u8]) {
        push_section(packed, |packed| packed.extend_from_slice(event));
    }
}

impl<'a> Iterator for Events<'a> {
    type Item = Event<'a>;

    fn next(&mut self) -> Option<Event<'a>> {
        let event = take_section(&mut self.0);
        if event.is_empty() { None } else { Some(Event(event)) }
    }
}
