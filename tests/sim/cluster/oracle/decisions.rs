//! A write is decided by the revision that is in force at its entry, over the score that commits with it. Neither a later score
//! nor a write that changes no input changes the decision (protocol rule 78).

use embergrid_core::partition::Change;
use embergrid_core::store::Record;

use super::{Timeline, Verdict, ensure, rollouts};
use crate::grid;

pub(super) fn check(of: &Timeline, change: &Change) -> Verdict {
    let Some((map, old, Some(new))) = change.row() else { return Ok(()) };
    let Some(view) = of.view.maps.get(&map).filter(|view| !view.deciders.is_empty()) else { return Ok(()) };
    let stored = |row: &Record| view.decisions(row).map(|(_, text)| text.to_owned()).collect::<Vec<_>>();
    let (amount, score) = grid::read(&of.view, map, new.value());
    let expected = match old.filter(|old| grid::read(&of.view, map, old.value()).0 == amount) {
        Some(old) => stored(old),
        None => {
            let by = |revision| Vec::from(grid::decision(amount, score, revision));
            let scored = new.lineage().next().map(|from| by(from.revision));
            let late = rollouts::assigned(view, new)
                .map(|candidate| by(candidate.revision))
                .filter(|late| *late == stored(new));
            scored.or(late).unwrap_or_else(|| by(view.bindings[0].revision))
        }
    };
    ensure(stored(new) == expected, || format!("the decision is {:?}, not {expected:?}", stored(new)))
}
