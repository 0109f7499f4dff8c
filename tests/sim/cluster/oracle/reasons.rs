//! A selected row is marked when its score commits. An entry of its own replaces the mark by the reasons of
//! this very row, by the revision that has scored it. Writes that keep the score keep mark and reasons
//! (protocol rule 79).

use embergrid_base::row::RowRef;
use embergrid_core::{
    partition::Change,
    store::{Lineage, Record},
};

use super::{Timeline, Verdict, ensure};
use crate::{asked::is_scored, grid};

/// Whether a change is the one that clears a row's mark.
pub(super) fn is_explanation(change: &Change) -> bool {
    matches!(change, Change::Scored { old, new, .. } if old.is_owed_reasons() && !new.is_owed_reasons())
}

pub(super) fn check(of: &Timeline, change: &Change) -> Verdict {
    let Some((map, old, Some(new))) = change.row() else { return Ok(()) };
    let Some(view) = of.view.maps.get(&map) else { return Ok(()) };
    let Some(plan) = view.bindings.first().and_then(|binding| binding.reasons.as_ref()) else {
        return Ok(());
    };

    let read = |record: &Record| grid::read(&of.view, map, record.value());
    let flag_and_reasons = |record: &Record| {
        let row = RowRef::new(view.map.schema().unwrap(), record.value()).unwrap();
        (
            record.lineage().find_map(|from| from.owed_reasons),
            row.value(plan.column).as_str().map(str::to_owned),
        )
    };

    let amount = read(new).0;
    let revision = new.lineage().next().map(|from| from.revision);
    let expected = match old {
        Some(old) if is_explanation(change) => {
            let cleared = old.lineage().map(|from| Lineage { owed_reasons: None, ..from });
            let is_same = read(old) == read(new)
                && cleared.eq(new.lineage())
                && view.decisions(old).eq(view.decisions(new));
            ensure(is_same, || "reasons change the score or the decision".into())?;
            // These reasons are nothing but a quoted input, which a job may have erased.
            let is_stale =
                RowRef::new(view.map.schema().unwrap(), new.value()).unwrap().is_stale(plan.score.column);
            let owed = flag_and_reasons(old).0;
            let reasons = if is_stale { None } else { owed.map(|revision| grid::reasons(amount, revision)) };
            (None, reasons)
        }
        Some(old) if is_scored(old) && read(old).0 == amount => flag_and_reasons(old),
        _ if revision.is_some() && is_scored(new) && amount < grid::EXPLAINED_BELOW => (revision, None),
        _ => (None, None),
    };

    let found = flag_and_reasons(new);
    ensure(found == expected, || format!("mark and reasons are {found:?}, not {expected:?}"))
}
