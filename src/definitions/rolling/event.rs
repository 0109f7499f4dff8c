//! A packed event: what the series of a window state take from a row.
//!
//! ```text
//! time (8)          milliseconds since the Unix epoch
//! replaced (1)      1 if the row stated a time in the future, and this is the present instead; else 0
//! for each series   0 if it skips the event; else 1 + the length of the sample, and the sample
//! ```

use super::timeline::{push_section, take_section};

/// The longest sample, in bytes.
pub(super) const MAX_SAMPLE_BYTES: usize = u8::MAX as usize - 1;

/// The offset of the byte `replaced`.
const REPLACED: usize = size_of::<i64>();

/// A packed event.
#[derive(Clone, Copy, Debug)]
pub struct Event<'a>(pub &'a [u8]);

impl<'a> Event<'a> {
    /// The time of the event, in milliseconds since the Unix epoch.
    pub fn time(self) -> i64 {
        self.0.first_chunk().map_or(0, |time| i64::from_le_bytes(*time))
    }

    pub(super) fn is_replaced(self) -> bool {
        self.0.get(REPLACED) == Some(&1)
    }

    /// The sample of each series, without end: a series that was added after the event skips it.
    pub(super) fn samples(self) -> impl Iterator<Item = Option<&'a [u8]>> {
        let mut rest = self.0.get(REPLACED + 1..).unwrap_or_default();
        std::iter::repeat_with(move || {
            let length = rest.split_off_first()?.checked_sub(1)?;
            rest.split_off(..usize::from(length))
        })
    }
}

/// Appends the sample of the next series, which has at most [`MAX_SAMPLE_BYTES`].
#[inline(always)]
pub(super) fn push_sample(event: &mut Vec<u8>, sample: Option<&[u8]>) {
    event.push(sample.map_or(0, |sample| sample.len() as u8 + 1));
    event.extend_from_slice(sample.unwrap_or_default());
}

/// Several packed events, each behind its length (LEB128).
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
        Some(Event(take_section(&mut self.0))).filter(|event| !event.0.is_empty())
    }
}
