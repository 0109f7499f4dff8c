//! The warnings of a file source: the reasons why it runs, but does not read what its user may expect.

use std::collections::BTreeMap;

use super::plan::{Listing, Tail};
use embergrid_api::resource::source::{Encoding, SourceSpec};

/// The age at which an incomplete record is reported. A younger one is likely still being written.
const INCOMPLETE_US: u64 = 2_000_000;
/// The most files that are named.
const MAX_NAMED: usize = 5;

/// The warning for a `path` without files.
pub(super) fn no_match(spec: &SourceSpec, listing: &Listing) -> Option<String> {
    let path = spec.location();
    (!listing.has_match).then(|| {
        format!("no file matches `{path}`: the source waits for one. Check `path` and the connection's directory or bucket")
    })
}

/// The incomplete records of the last listing, each with the time when it was first seen, in microseconds.
#[derive(Default)]
pub(super) struct Tails(BTreeMap<Tail, u64>);

impl Tails {
    pub(super) fn observe(&mut self, tails: &[Tail], now_us: u64) {
        self.0 =
            tails.iter().map(|tail| (tail.clone(), self.0.get(tail).copied().unwrap_or(now_us))).collect();
    }

    pub(super) fn warnings(&self, encoding: Option<Encoding>, now_us: u64) -> Vec<String> {
        let cause = match encoding {
            Some(Encoding::Csv) => {
                "has an open quote or no line break: neither it nor later lines are read until it is complete"
            }
            _ => "has no line break, and is not read until it has one",
        };
        let mut lasting = self.0.iter().filter(|(_, since_us)| now_us >= **since_us + INCOMPLETE_US);
        let mut warnings: Vec<_> = (lasting.by_ref().take(MAX_NAMED))
            .map(|(Tail { path, start }, _)| format!("the record at byte {start} of `{path}` {cause}"))
            .collect();
        let more = lasting.count();
        warnings
            .extend((more > 0).then(|| format!("further files that end in an incomplete record: {more}")));
        warnings
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_record_that_stays_incomplete_is_reported() {
        let (mut tails, tail) = (Tails::default(), |path: &str, start| Tail { path: path.into(), start });
        tails.observe(&[tail("busy", 10), tail("stuck", 10)], 0);
        tails.observe(&[tail("busy", 20), tail("stuck", 10)], INCOMPLETE_US);
        let warnings = tails.warnings(None, INCOMPLETE_US);
        assert!(warnings.len() == 1 && warnings[0].contains("byte 10 of `stuck`"), "{warnings:?}");
        tails.observe(&(0..9).map(|start| tail("a", start)).collect::<Vec<_>>(), INCOMPLETE_US);
        assert!(tails.warnings(None, 2 * INCOMPLETE_US)[MAX_NAMED].ends_with(": 4"));
    }
}
