//! "After a purge, no file has a row that was replaced or removed before it", and only the answers from before it change (rule 96).

use std::collections::BTreeSet;

use embergrid_base::types::{CatalogVersion, Error, MapId, RequestId};
use embergrid_core::partition::{Answer, Change, Outcome};
use embergrid_core::store::Record;

use super::{History, Timeline};
use crate::cluster::draft::{Done, What};

const PURGED: &str = "an erasure has purged";

/// The packed rows that entries have replaced or removed, by the entries' maps and catalog versions. Its version makes each unique.
pub(crate) fn dead_rows(
    of: &Timeline,
    is_purged: impl Fn(MapId, CatalogVersion) -> bool,
) -> impl Iterator<Item = &[u8]> {
    let changes = of.entries.iter().flat_map(|entry| entry.changes.iter().map(|change| (entry.view, change)));
    changes.filter_map(move |(view, change)| match change {
        Change::Put { map, old: Some(old), .. }
        | Change::Remove { map, old }
        | Change::Expire { map, old } => (*map < MapId::HIDDEN && is_purged(*map, view)).then(|| old.bytes()),
        _ => None,
    })
}

/// The offset of the first of these rows in a file. No row is a prefix of another.
pub(crate) fn find(rows: &BTreeSet<&[u8]>, file: &[u8]) -> Option<usize> {
    (0..file.len()).find(|at| {
        let rest = &file[*at..];
        rows.range::<&[u8], _>(..=rest).next_back().is_some_and(|row| rest.starts_with(row))
    })
}

/// Whether an answer says that a part of it is gone.
pub(crate) fn is_redacted(answer: &Result<Done, Error>) -> bool {
    match answer {
        Ok(done) => matches!(done.what, What::Written(Outcome { old_omitted: true, .. })),
        Err(error) => error.message.contains(PURGED),
    }
}

/// Whether a purge explains that a retry was told something else than the first answer.
pub(super) fn explains(
    history: &History,
    id: RequestId,
    first: &Answer,
    told: Result<&Outcome, &Error>,
) -> bool {
    let is_purged = history.timelines().any(|of| {
        let mut earlier = of.entries.iter().take_while(|entry| entry.view < of.view.purge.enforced());
        earlier.any(|entry| entry.answered.as_ref().is_some_and(|answered| answered.id == id))
    });
    let facts = |of: &Outcome| {
        (
            of.applied,
            of.version,
            of.old.is_some() || of.old_omitted,
            of.record.as_ref().map(Record::row_version),
        )
    };
    is_purged
        && match (first, told) {
            (Ok(first), Ok(told)) => facts(first) == facts(told),
            (Ok(first), Err(told)) => {
                told.message.contains(PURGED)
                    && (first.old.is_some() || first.record.is_some() || first.value.is_some())
            }
            (Err(first), told) => told.is_err_and(|told| told.class == first.class),
        }
}
