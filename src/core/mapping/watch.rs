//! Warns about the fields that a source reads, but that its records never have or no longer have.
//!
//! A misspelt or renamed field often causes no error: its column is simply null. So the source connector
//! notes, for each such field and each record, whether the field had a value. From the *gaps*, the runs of
//! records without a value, [`FieldWatch::warnings`] derives two warnings for the source's status: a field is
//! *missing* if no record has had it, and has *stopped* if the present gap is implausibly long.
//!
//! A field counts only where it is read. So in a topic of several kinds of records, those that `where` drops,
//! or that take another branch of a `CASE`, leave no gap in it.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
};

use embergrid_api::resource::warning::{Warning, WarningKind};
use parking_lot::Mutex;

use super::Field;

/// The statistics that all decoders of one task of a source, or of one dry run, share.
#[derive(Debug, Default)]
pub struct FieldWatch {
    fields: Mutex<BTreeMap<Watched, Arc<Gaps>>>,
    /// Whether the `@key` of a record has identified another row than its value did.
    pub has_key_mismatch: AtomicBool,
    /// The deletes and truncations that have had no effect. They are not sent, so no partition counts them.
    pub ignored: AtomicU64,
}

/// A field, as one expression reads it.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Watched {
    pub(super) name: Arc<str>,
    /// The index of the column that reads the field, or `None` for the key and for `where`.
    pub(super) column: Option<usize>,
    /// Whether to warn if no record has the field.
    pub(super) is_expected: bool,
    /// Whether it is normal that the latest records lack the field. That holds for labels, whose values
    /// become known later.
    pub(super) may_stop: bool,
}

impl FieldWatch {
    /// Registers a field, and returns its counters. Decoders that register the same field share them.
    pub(super) fn add(&self, field: Watched) -> Arc<Gaps> {
        self.fields.lock().entry(field).or_default().clone()
    }

    /// Silences the warning about the missing fields of some columns, such as those that another source sets.
    pub fn excuse(&self, is_excused: impl Fn(usize) -> bool) {
        for (field, gaps) in &*self.fields.lock() {
            if field.is_expected && gaps.is_missing() && field.column.is_some_and(&is_excused) {
                gaps.was_present.store(true, Relaxed);
            }
        }
    }

    /// The columns for which some record has had a field, even if it was null.
    pub fn seen_columns(&self) -> Vec<usize> {
        let fields = self.fields.lock();
        fields.iter().filter(|(_, gaps)| gaps.was_seen()).filter_map(|(field, _)| field.column).collect()
    }

    /// The warnings about fields that records lack, for the status of the source.
    pub fn warnings(&self) -> Vec<Warning> {
        let mut warnings = Vec::new();

        if let Some(names) = self.names(|field, gaps| field.is_expected && gaps.is_missing()) {
            let remedy =
                naming_hint(&names).unwrap_or("if a field has another name, give it in `columns` or `where`");
            let text = format!("no record so far has had `{names}`: {remedy}");
            warnings.push(Warning::new(WarningKind::FieldMissing, text));
        }

        if let Some(names) = self.names(|field, gaps| !field.may_stop && gaps.has_stopped()) {
            let text = format!(
                "records used to have `{names}`, but in the latest ones it is absent or null: \
                 if a field was renamed, give its new name in `columns` or `where`"
            );
            warnings.push(Warning::new(WarningKind::FieldStopped, text));
        }

        if self.has_key_mismatch.load(Relaxed) {
            let text = "a record's key is not the key of its row, so tombstones become dead letters: \
                        take the map's key from `@key`, key the topic by the map's key, \
                        or leave out `tombstones`";
            warnings.push(Warning::new(WarningKind::KeyMismatch, text));
        }

        warnings
    }

    /// The sorted names of the fields that `is_listed` selects, joined so that they fit between two
    /// backticks. `None` if there are none.
    fn names(&self, is_listed: impl Fn(&Watched, &Gaps) -> bool) -> Option<String> {
        let fields = self.fields.lock();
        let listed = fields.iter().filter(|(field, gaps)| is_listed(field, gaps));
        let names: BTreeSet<&str> = listed.map(|(field, _)| &*field.name).collect();
        if names.is_empty() {
            return None;
        }

        let names: Vec<&str> = names.into_iter().collect();
        Some(names.join("`, `"))
    }
}

/// A hint for a missing field whose name suggests a common mistake: a path into Debezium's envelope, such as
/// `after.amount`, or metadata that does not exist, such as `@offset`.
pub(super) fn naming_hint(name: &str) -> Option<&'static str> {
    match name.split('.').next()? {
        "after" | "before" | "source" | "op" => Some(
            "with an `envelope`, write a column without `after.`, \
             and `__op`, `__table` or `__source_NAME` for the event",
        ),
        "@header" | "@partition" | "@offset" | "@value" => {
            Some("the metadata are `@key`, `@headers.NAME`, `@time`, `@topic` and `@id`")
        }
        _ => None,
    }
}

/// The state of a field in one record, ordered from the least to the most present.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Presence {
    Absent,
    Null,
    Value,
}

impl Presence {
    #[inline]
    pub(super) fn of(field: Option<&Field<'_>>) -> Self {
        match field {
            None => Presence::Absent,
            Some(field) if field.is_null() => Presence::Null,
            Some(_) => Presence::Value,
        }
    }
}

/// Statistics of the gaps of one field: the runs of records in which it has no value. All lengths are numbers
/// of records.
///
/// Decoders seldom run at once, and a lost count does no harm, so they update the counters with plain loads
/// and stores.
#[derive(Debug, Default)]
pub(super) struct Gaps {
    /// The number of records with a value.
    values: AtomicU64,
    /// The total length of the gaps between the first value and the last.
    closed: AtomicU64,
    /// The length of the longest of those gaps.
    longest: AtomicU64,
    /// The length of the gap since the last value.
    open: AtomicU64,
    /// Whether a record has had the field as a null, or the field was [excused](FieldWatch::excuse).
    was_present: AtomicBool,
}

impl Gaps {
    /// A field with fewer values never counts as stopped, because their frequency is still unknown.
    const MIN_VALUES: u64 = 20;
    /// The shortest gap after which a field can count as stopped.
    const MIN_GAP: u64 = 200;
    /// The gap must also be this many times the mean distance between two values. If values occur at random,
    /// such a gap has a probability of e^-50.
    const MEAN_DISTANCES: u64 = 50;

    /// Counts one record.
    #[inline]
    pub(super) fn note(&self, presence: Presence) {
        let values = self.values.load(Relaxed);
        let open = self.open.load(Relaxed);

        if presence == Presence::Null {
            self.was_present.store(true, Relaxed);
        }
        if presence != Presence::Value {
            self.open.store(open + 1, Relaxed);
            return;
        }

        // The value closes the open gap. The records before the first value do not count as a gap.
        if open > 0 && values > 0 {
            self.closed.store(self.closed.load(Relaxed) + open, Relaxed);
            self.longest.store(self.longest.load(Relaxed).max(open), Relaxed);
        }
        self.values.store(values + 1, Relaxed);
        self.open.store(0, Relaxed);
    }

    fn was_seen(&self) -> bool {
        self.values.load(Relaxed) > 0 || self.was_present.load(Relaxed)
    }

    /// Whether records have been read, and none of them has had the field.
    fn is_missing(&self) -> bool {
        self.values.load(Relaxed) == 0 && self.open.load(Relaxed) > 0 && !self.was_present.load(Relaxed)
    }

    /// Whether the open gap is too long both for a sparse field and for one whose values come in bursts.
    fn has_stopped(&self) -> bool {
        let values = self.values.load(Relaxed);
        let closed = self.closed.load(Relaxed);
        let longest = self.longest.load(Relaxed);
        let open = self.open.load(Relaxed);
        if values < Self::MIN_VALUES {
            return false;
        }

        // `(values + closed) / values` is the mean distance between two values, in records.
        let limit_if_sparse = Self::MEAN_DISTANCES * (values + closed) / values;
        let limit_if_bursty = 2 * longest;
        open >= Self::MIN_GAP.max(limit_if_sparse).max(limit_if_bursty)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The numbers of the records after which a field counts as stopped.
    fn alarms(records: u64, mut has_value: impl FnMut(u64) -> bool) -> Vec<u64> {
        let gaps = Gaps::default();
        Vec::from_iter((0..records).filter(|at| {
            gaps.note(if has_value(*at) { Presence::Value } else { Presence::Null });
            gaps.has_stopped()
        }))
    }

    #[test]
    fn a_field_has_stopped_until_it_returns() {
        assert_eq!(alarms(500, |at| !(100..302).contains(&at)), [299, 300, 301]);
    }

    #[test]
    fn a_sparse_field_has_stopped_only_after_its_last_value() {
        for one_in in [2, 30, 1000] {
            let is_drawn = |at: u64| xxhash_rust::xxh3::xxh3_64(&at.to_le_bytes()).is_multiple_of(one_in);
            let alarms = alarms(300_000, |at| at < 200_000 && is_drawn(at));
            assert!(alarms[0] > 200_000, "one in {one_in}");
        }
    }

    #[test]
    fn only_the_first_pause_between_bursts_is_an_alarm() {
        assert_eq!(alarms(20_000, |at| at % 2000 < 500).last(), Some(&1999));
    }
}
