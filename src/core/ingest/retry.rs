//! Decides whether the dead letter of a source may still be written (protocol rule 100).
//!
//! Later records have overtaken it, and rows do not say which record wrote them. So a letter is written only
//! where it can undo nothing, and is otherwise held for its user.

use embergrid_base::{
    mutant::Mutant,
    row::{Patch, RowRef, schema_file::WhenFull},
};
use embergrid_catalog::{Catalog, JobStage, Map};
use embergrid_types::{Error, Timestamp};
use serde::{Deserialize, Serialize};

use crate::{
    partition::{MapView, RecordOp},
    store::Record,
};

/// A bound on the difference between the cluster times of two nodes (rule 56).
const SKEW_MS: i64 = 5_000;

/// The state of a map at one time, as far as it tells how rows may vanish without a trace.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Postmark {
    /// The time of day.
    pub time: Timestamp,
    cluster: u64,
    /// The number of erasures that have begun.
    erasures: u32,
    /// The least time for which a written row stays; none if it stays for ever.
    lifetime_ms: Option<u64>,
}

impl Postmark {
    /// The state of a map of this catalog.
    pub fn new(catalog: &Catalog, map: &Map, time: Timestamp) -> Self {
        let erasing = catalog
            .jobs()
            .filter(|job| job.map == map.id && job.stage == JobStage::EraseRows && !job.state.is_over());
        let eviction = (map.when_full == WhenFull::Evict).then_some(0);
        Postmark {
            time,
            cluster: catalog.cluster,
            erasures: map.erasures.wrapping_add(erasing.count() as u32),
            lifetime_ms: [map.expiry.ttl_ms, map.expiry.max_idle_ms, eviction].into_iter().flatten().min(),
        }
    }
}

/// The circumstances of one letter's retry.
#[derive(Clone, Copy, Debug)]
pub struct Retry {
    /// The postmark of the letter.
    pub stored: Postmark,
    /// The postmark of the present.
    pub now: Postmark,
    /// Whether the record was read from its origin just now, so that no row is newer.
    pub is_current: bool,
    /// See [`DeadLetter::is_reread`](super::DeadLetter::is_reread).
    pub is_reread: bool,
    /// Whether the source removes rows from its map. A removal leaves no trace.
    pub removes_rows: bool,
}

/// The decision about a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ruling {
    /// The letter is written, unless its key changes meanwhile.
    Write,
    /// The record stays a letter, unless its user insists.
    Hold(Hold),
}

/// The reason why a letter may be outdated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Hold {
    /// The letter's row has other values.
    Overwritten,
    /// The letter has no row, and a later record may have removed that.
    Removed,
    /// An erasure began after it.
    Erased,
    /// The letter is older than the lifetime of rows.
    Expired,
    /// The letter comes from a backup, and its row may have come and gone in between.
    Restored,
    /// The letter's record may have been applied before it became a letter, so its postmark is too recent.
    Reread,
}

impl Retry {
    /// Judges a record by the stored row of its key.
    pub fn judge(&self, map: &MapView, op: &RecordOp, row: Option<&Record>) -> Ruling {
        match (row, op) {
            (None, _) if op.row().is_none() => Ruling::Write,
            (None, _) => self.doubt().map_or(Ruling::Write, Ruling::Hold),
            (Some(_), _) if self.is_current => Ruling::Write,
            (Some(row), RecordOp::Update(patch)) if undoes_nothing(map, patch, row) => Ruling::Write,
            (Some(_), _) => Ruling::Hold(Hold::Overwritten),
        }
    }

    /// The way in which an absent row may have existed, or been deleted, since the letter was stored.
    fn doubt(&self) -> Option<Hold> {
        let Retry { stored, now, .. } = self;
        let since = Timestamp(stored.time.0.saturating_sub(SKEW_MS));
        let mut lifetimes = stored.lifetime_ms.into_iter().chain(now.lifetime_ms);
        if stored.erasures != now.erasures {
            Some(Hold::Erased)
        } else if stored.cluster != now.cluster {
            Some(Hold::Restored)
        } else if self.is_reread {
            Some(Hold::Reread)
        } else if self.removes_rows && !self.is_current && !Mutant::RetriesRemovedRows.is_on() {
            Some(Hold::Removed)
        } else {
            lifetimes.any(|ms| now.time.0.abs_diff(since.0) >= ms).then_some(Hold::Expired)
        }
    }
}

impl Hold {
    /// The new error of a letter of this connector.
    pub fn error(self, connector: &str) -> Error {
        let reason = match self {
            Hold::Overwritten => "its row has other values, which may be newer",
            Hold::Removed => "the map lacks its row, which the origin may have deleted since",
            Hold::Erased => "the map has had an erasure since, which may concern this record",
            Hold::Expired => "it is older than the map's rows get, so its row may have come and gone since",
            Hold::Reread => "its record had been read before, so its row may have come and gone",
            Hold::Restored => {
                "it was restored from a backup, which does not tell whether its row was deleted"
            }
        };
        Error::conflict(format!("held: {reason}")).hint(format!(
            "remove the letters that are outdated; `embergrid connector retry {connector} --force` applies the others"
        ))
    }
}

/// Whether a row has the values of a record already, as after a retry that was interrupted.
pub fn holds(map: &MapView, op: &RecordOp, row: &Record) -> bool {
    if let RecordOp::Update(patch) = op {
        return read(map, &patch.values, row)
            .is_some_and(|(new, old)| changed(new, old).all(|at| !patch.assigns(new.schema(), at)));
    }
    let Some(values) = op.row() else { return false };
    let Some((new, old)) = read(map, values, row) else { return **values == *row.value() };
    let is_label = |at| map.enricher.as_ref().is_some_and(|enricher| enricher.labels.contains(at));
    changed(new, old).all(|at| new.is_null(at) && is_label(at))
}

/// Whether an update only fills nulls, or is the first write after the row's creation. Then no later update
/// has set its columns.
fn undoes_nothing(map: &MapView, patch: &Patch, row: &Record) -> bool {
    read(map, &patch.values, row).is_some_and(|(new, old)| {
        let created = map.rolling.as_ref().and_then(|plan| old.i64(plan.created));
        created == Some(row.row_version().0.cast_signed())
            || changed(new, old).all(|at| old.is_null(at) || !patch.assigns(new.schema(), at))
    })
}

fn read<'a>(map: &'a MapView, new: &'a [u8], old: &'a Record) -> Option<(RowRef<'a>, RowRef<'a>)> {
    let schema = map.map.schema()?;
    RowRef::trusted(schema, new).ok().zip(RowRef::trusted(schema, old.value()).ok())
}

/// The written columns in which two rows differ.
fn changed(new: RowRef<'_>, old: RowRef<'_>) -> impl Iterator<Item = usize> {
    (0..new.schema().data_columns()).filter(move |at| new.differs(&old, *at))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_absent_row_is_in_doubt_if_it_can_have_vanished_since_the_letter() {
        let stored = Postmark { time: Timestamp(100_000), cluster: 1, erasures: 0, lifetime_ms: None };
        let later = Postmark { time: Timestamp(160_000), ..stored };
        let retry = Retry { stored, now: later, is_current: false, is_reread: false, removes_rows: false };
        for (retry, hold) in [
            (retry, None),
            (Retry { removes_rows: true, ..retry }, Some(Hold::Removed)),
            (Retry { removes_rows: true, is_current: true, ..retry }, None),
            (Retry { is_reread: true, ..retry }, Some(Hold::Reread)),
            (Retry { now: Postmark { erasures: 1, ..later }, ..retry }, Some(Hold::Erased)),
            (Retry { now: Postmark { cluster: 2, ..later }, ..retry }, Some(Hold::Restored)),
            (Retry { now: Postmark { lifetime_ms: Some(70_000), ..later }, ..retry }, None),
            (Retry { now: Postmark { lifetime_ms: Some(62_000), ..later }, ..retry }, Some(Hold::Expired)),
        ] {
            assert_eq!(retry.doubt(), hold);
        }
    }
}
