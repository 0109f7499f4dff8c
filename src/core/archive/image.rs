//! The rows of an archive's files, and their order.

use std::{cmp::Ordering, fmt};

use embergrid_base::row::RowRef;
use embergrid_types::{Error, Key, KeyRef, Result, Timestamp, affinity_of};
use serde::{Deserialize, Serialize};

use crate::{
    partition::{LatestTimes, MapView},
    store::Record,
};

const DAY_MS: i64 = 86_400_000;

/// The sequence numbers that one commit has for the images of each key. A round holds far fewer images.
const SEQUENCES_PER_COMMIT: u64 = 100_000_000;

/// One state of a row.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Image {
    /// The row. After a removal, it is the row that was removed.
    pub record: Record,
    /// Orders the images of one key. Row versions could not do that: they start over in a restored cluster.
    pub sequence: u64,
    /// Whether the row was removed from this day.
    pub is_removed: bool,
}

impl Image {
    /// The sequence number of the first image that a commit adds for a key.
    pub(super) fn first_sequence(commit: u64) -> u64 {
        commit * SEQUENCES_PER_COMMIT
    }

    /// The number of the manifest that has added it.
    pub(super) fn commit(&self) -> u64 {
        self.sequence / SEQUENCES_PER_COMMIT
    }

    /// The order of images in a file.
    pub(super) fn compare(&self, other: &Image) -> Ordering {
        compare_keys(self.record.key(), other.record.key()).then(self.sequence.cmp(&other.sequence))
    }
}

/// The order of packed keys in a file: by their values, and then by their affinities. It agrees with the
/// order in which other programs sort the key column, so that they can use the file's statistics.
pub fn compare_keys(one: &[u8], other: &[u8]) -> Ordering {
    let value = |packed| KeyRef::from_packed(packed).ok();
    value(one).cmp(&value(other)).then_with(|| affinity_of(one).cmp(&affinity_of(other)))
}

/// Whether a packed key is among the sorted `keys`, of which one without an affinity matches any.
pub fn is_selected(keys: &[Key], packed: &[u8]) -> bool {
    let Ok(value) = KeyRef::from_packed(packed) else { return false };

    // A key without an affinity is the first of its value.
    let first = keys.get(keys.partition_point(|key| key.payload() < value));
    first.is_some_and(|key| key.payload() == value && key.affinity().is_none())
        || keys.binary_search_by(|key| compare_keys(key.packed(), packed)).is_ok()
}

/// A day in UTC, counted from 1 January 1970.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Day(i64);

impl Day {
    /// The day of a time.
    pub fn of(time: Timestamp) -> Self {
        Day(time.0.div_euclid(DAY_MS))
    }

    /// The first time of the next day.
    pub(super) fn end(self) -> Timestamp {
        Timestamp(self.0.saturating_add(1).saturating_mul(DAY_MS))
    }
}

/// The date, such as `2026-01-31`.
impl fmt::Display for Day {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let start = Timestamp(self.0.saturating_mul(DAY_MS)).to_string();
        f.write_str(start.split('T').next().unwrap_or_default())
    }
}

/// Reads the times in the rows of an archived map.
pub(super) struct TimeColumns<'a> {
    view: &'a MapView,
    event_column: usize,
    label_columns: Vec<usize>,
}

impl<'a> TimeColumns<'a> {
    pub(super) fn of(view: &'a MapView) -> Result<Self> {
        let event_column = view.archive_time_column()?;
        Ok(TimeColumns { view, event_column, label_columns: view.label_time_columns().collect() })
    }

    pub(super) fn row<'r>(&self, record: &'r Record) -> Result<RowRef<'r>>
    where
        'a: 'r,
    {
        let schema = self.view.map.schema().ok_or_else(|| Error::internal("a plain map is archived"))?;
        RowRef::trusted(schema, record.value())
    }

    pub(super) fn event_time(&self, record: &Record) -> Result<Timestamp> {
        let time = self.row(record)?.i64(self.event_column);
        time.map(Timestamp).ok_or_else(|| Error::internal("an archived row has no event time"))
    }

    pub(super) fn day(&self, record: &Record) -> Result<Day> {
        self.event_time(record).map(Day::of)
    }

    pub(super) fn times(&self, record: &Record) -> Result<LatestTimes> {
        let row = self.row(record)?;
        let label = self.label_columns.iter().filter_map(|column| row.i64(*column)).max();
        Ok(LatestTimes { event: row.i64(self.event_column).map(Timestamp), label: label.map(Timestamp) })
    }
}
