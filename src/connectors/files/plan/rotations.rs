//! Finds the rotations that `path` does not match, but did between two listings.

use std::collections::BTreeMap;

use crate::files::listing::{File, Listing, is_dated};

/// The rotations that the source knows.
pub(super) struct Rotations<'a> {
    listing: &'a Listing,
    /// The oldest known file, by log and by [`shape`].
    oldest: BTreeMap<&'a str, BTreeMap<Option<String>, &'a File>>,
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

    /// Whether a file follows a known rotation that is named alike. If no file of its log is known, as when
    /// that was empty, it must have been written since the source started.
    pub(super) fn was_missed(&self, file: &File) -> bool {
        let Some((log, infix)) = self.listing.log_of(file) else { return false };
        let Some(known) = self.oldest.get(log) else {
            let is_later =
                |ms: i64| (file.modified.0, file.modified.1 / 1_000_000) > (ms / 1_000, ms % 1_000);
            return infix.is_none_or(is_dated) && self.started_ms.is_some_and(is_later);
        };
        known.get(&infix.map(shape)).is_some_and(|oldest| {
            oldest.modified <= file.modified && self.listing.rank(oldest) < self.listing.rank(file)
        })
    }
}

/// An infix without its digits.
fn shape(infix: &str) -> String {
    infix.replace(|c: char| c.is_ascii_digit(), "")
}
