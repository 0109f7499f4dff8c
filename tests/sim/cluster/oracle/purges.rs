//! "After a purge, no file has a row that was replaced or removed before it", and only the answers from
//! before it change (rule 96).

use std::{
    collections::BTreeSet,
    ops::Bound::{Included, Unbounded},
};

use embergrid_base::row::RowRef;
use embergrid_core::{
    partition::{Answer, Change, Outcome},
    store::Record,
};
use embergrid_types::{CatalogVersion, Error, MapId, RequestId};

use super::{History, Timeline};
use crate::cluster::draft::{Done, What};

const PURGED: &str = "an erasure has purged";

/// The packed rows that entries have replaced or removed, by the entries' maps and catalog versions. Its
/// version makes each unique.
pub(crate) fn dead_rows(
    of: &Timeline,
    is_purged: impl Fn(MapId, CatalogVersion) -> bool,
) -> BTreeSet<Vec<u8>> {
    let mut dead = BTreeSet::new();
    for entry in &of.entries {
        let purged = entry
            .changes
            .iter()
            .filter_map(replaced)
            .filter(|(table, _)| *table < MapId::HIDDEN && is_purged(*table, entry.view));
        dead.extend(purged.map(|(_, row)| row.bytes().to_vec()));
    }
    dead
}

/// The record that a change replaces or removes, with its table.
fn replaced(change: &Change) -> Option<(MapId, &Record)> {
    match change {
        Change::Put { map, old: Some(old), .. }
        | Change::Remove { map, old }
        | Change::Evict { map, old }
        | Change::Expire { map, old } => Some((*map, old)),
        _ => None,
    }
}

/// The offset of the first of these rows in a file. No row is a prefix of another.
pub(crate) fn find(rows: &BTreeSet<Vec<u8>>, file: &[u8]) -> Option<usize> {
    (0..file.len()).find(|at| {
        let rest = &file[*at..];
        rows.range::<[u8], _>((Unbounded, Included(rest)))
            .next_back()
            .is_some_and(|row| rest.starts_with(row))
    })
}

/// Whether an answer says that a part of it is gone.
pub(crate) fn is_redacted(answer: &Result<Done, Error>) -> bool {
    match answer {
        Ok(done) => {
            matches!(&done.what, What::Written(outcome) if outcome.old_omitted || outcome.has_only_scores())
        }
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
    let schema = history.timelines().find_map(|of| {
        let earlier = of.entries.iter().take_while(|entry| entry.view < of.view.purge.enforced());
        let answered =
            earlier.filter_map(|entry| entry.answered.as_ref()).find(|answered| answered.id == id)?;
        Some(answered.map.and_then(|map| of.view.maps.get(&map)?.map.schema()))
    });
    let Some(schema) = schema else { return false };
    let facts = |of: &Outcome| (of.applied, of.version, of.old.is_some() || of.old_omitted);
    let version = |of: &Outcome| of.record.as_ref().map(|row| row.row_version());
    // Stored reasons, which are JSON, lose their values.
    let scores = |of: &Outcome| {
        let row = RowRef::trusted(schema?, of.record.as_ref()?.value()).ok()?;
        let scores = row.values().zip(schema?.columns()).filter(|(_, column)| column.is_score);
        Some(Vec::from_iter(scores.map(|(value, _)| format!("{value:?}")).filter(|text| !text.contains('{'))))
    };
    match (first, told) {
        (Ok(first), Ok(told)) if told.has_only_scores() => {
            facts(first) == facts(told) && scores(first) == scores(told)
        }
        (Ok(first), Ok(told)) => facts(first) == facts(told) && version(first) == version(told),
        (Ok(first), Err(told)) => {
            told.message.contains(PURGED)
                && (first.old.is_some() || first.record.is_some() || first.value.is_some())
        }
        (Err(first), told) => told.is_err_and(|told| told.class == first.class),
    }
}
