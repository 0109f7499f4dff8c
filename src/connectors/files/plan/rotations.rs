//! Finds the rotations of a log that a file source has missed.
//!
//! With `path = "app.log"`, the log may be written and rotated between two listings, or while the source is
//! stopped. Its lines are then in a file such as `app.log.1`, which `path` does not match and the source has
//! never seen. That file must be read, but older rotations must not.
//!
//! A rotation's name has either a suffix, as in `app.log.1`, or an *infix*, as in `app-2027-01-31.log`.

use std::collections::BTreeMap;

use crate::files::listing::{File, Listing, is_dated};

/// The rotations that the source knows.
pub(super) struct Rotations<'a> {
    listing: &'a Listing,
    /// The oldest known file, by log and by [`shape`].
    oldest: BTreeMap<&'a str, BTreeMap<Option<String>, &'a File>>,
    /// The time of day at which the source was created or reset, in milliseconds since 1970.
    started_ms: Option<i64>,
}

impl<'a> Rotations<'a> {
    pub(super) fn new<'b: 'a>(
        listing: &'a Listing,
        known: impl Iterator<Item = &'b File>,
        started_ms: Option<i64>,
    ) -> Self {
        let mut rotations = Rotations { listing, oldest: BTreeMap::new(), started_ms };
        for file in known {
            let Some((log, infix)) = listing.log_of(file) else { continue };
            let oldest = rotations.oldest.entry(log).or_default().entry(infix.map(shape)).or_insert(file);
            if listing.rank(file) < listing.rank(oldest) {
                *oldest = file;
            }
        }
        rotations
    }

    /// Whether `file`, which `path` does not match, is a rotation that has to be read.
    pub(super) fn was_missed(&self, file: &File) -> bool {
        let Some((log, infix)) = self.listing.log_of(file) else { return false };

        // If no file of the log is known, for example because it was empty, the rotation must have been
        // written since the source started. An infix must be a date, since `app-2.log` may be another log.
        let Some(known) = self.oldest.get(log) else {
            let Some(started_ms) = self.started_ms else { return false };
            let (seconds, nanoseconds) = file.modified;
            let is_later = (seconds, nanoseconds / 1_000_000) > (started_ms / 1_000, started_ms % 1_000);
            return infix.is_none_or(is_dated) && is_later;
        };

        // Otherwise it must follow a known file that is named alike, both in time and in reading order.
        let Some(oldest) = known.get(&infix.map(shape)) else { return false };
        oldest.modified <= file.modified && self.listing.rank(oldest) < self.listing.rank(file)
    }
}

/// An infix without its digits. Rotations with the same shape follow the same naming scheme.
fn shape(infix: &str) -> String {
    infix.replace(|c: char| c.is_ascii_digit(), "")
}
