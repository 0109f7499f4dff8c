//! A write is decided by the revision that is in force at its entry, over the score that commits with it.
//! Neither a later score nor a write that changes no input changes the decision, nor a job that is not told
//! to (protocol rule 78).

use embergrid_base::row::RowRef;
use embergrid_core::{
    partition::{Change, Entry},
    store::Record,
};

use super::{Timeline, Verdict, ensure, processors, rollouts, scores};
use crate::{
    asked::{is_scored, keeps_lineage},
    grid,
    processors::decides_again,
};

/// The oracle of context judges the decisions of its own map.
pub(super) fn check(of: &Timeline, change: &Change) -> Verdict {
    let Some((map, old, Some(new))) = change.row() else { return Ok(()) };
    let Some(view) =
        of.view.maps.get(&map).filter(|view| !view.deciders.is_empty() && view.enricher.is_none())
    else {
        return Ok(());
    };
    let stored = |row: &Record| view.decisions(row).map(|(_, text)| text.to_owned()).collect::<Vec<_>>();
    let (amount, score) = grid::read(&of.view, map, new.value());
    let expected = match old.filter(|old| grid::read(&of.view, map, old.value()).0 == amount) {
        Some(old) => stored(old),
        None => {
            let by = |revision| Vec::from(grid::decision(amount, score, revision));
            let scored = new.lineage().find(|from| !from.is_rejected()).map(|from| by(from.revision));
            let late = rollouts::assigned(view, new)
                .map(|candidate| by(candidate.revision))
                .filter(|late| *late == stored(new));
            scored.or(late).unwrap_or_else(|| by(view.bindings[0].revision))
        }
    };
    ensure(stored(new) == expected, || format!("the decision is {:?}, not {expected:?}", stored(new)))
}

/// Checks the write of a job that must keep the decision and its score, and mark them as stale; none for any
/// other change.
pub(super) fn check_job(of: &Timeline, change: &Change, entry: &Entry) -> Option<Verdict> {
    let Change::Put { map, old: Some(old), new } = change else { return None };
    let view = of.view.maps.get(map)?;
    let decider = view.deciders.first()?;
    processors::job_write(&of.view, entry).filter(|(step, _)| !decides_again(*step))?;
    let [before, after] = [old, new].map(|row| RowRef::new(view.map.schema().unwrap(), row.value()).unwrap());
    let is_kept = |at: usize| before.value(at) == after.value(at) && after.is_stale(at);
    let has_decision = is_kept(decider.column) && view.decisions(old).eq(view.decisions(new));
    Some(ensure(has_decision, || "a job changes the decision".into()).and_then(|()| match is_scored(old) {
        true => ensure(is_kept(decider.scores[0]) && keeps_lineage(old, new), || {
            "a job changes the score behind a decision".into()
        }),
        false => scores::check(of, *map, new),
    }))
}
