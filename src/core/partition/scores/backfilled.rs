//! The effect of a backfill on the scores and decisions of a row (protocol rules 57 and 78).
//!
//! A backfill is a job that computes features for rows that are already stored, by replaying their events.
//! That changes the inputs of the scores and decisions that such a row may have. A score is then either
//! *void*, which means that it is removed and computed again, or *stale*, which means that it is kept and
//! flagged. A decision is never made again, because a client may have acted on it.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use embergrid_base::row::{Editor, RowRef, Scalar};
use embergrid_definitions::enrich::Incident;
use embergrid_types::{BindingId, Key, Result};
use smallvec::SmallVec;

use super::overwrite::was_read;
use crate::{
    partition::view::MapView,
    store::{Parts, Record},
};

/// The values that a replay may change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReplayMode {
    /// The values that a row lacks, because it was loaded as history or is older than a feature.
    Fill,
    /// Also the values of all windows that the row's write has read or missed, including those of its own
    /// entity.
    Recompute,
}

/// The record `old` with the value `filled`, a packed row that has the features which a backfill has
/// computed. The computed columns are evaluated again, and their errors are added to `incidents`.
///
/// Decisions stay, and so do the scores that they rest on or that windows count. All become stale if their
/// inputs change. In the mode `Fill`, other scores whose inputs change are void and owed again, as are the
/// later scores that were computed from them. A recompute leaves those scores to `job score`. So does a
/// redefinition, which counts as a correction: the scores that have read the old values stay, and become
/// stale.
pub(crate) fn with_features(
    map: &MapView,
    old: &Record,
    filled: &[u8],
    mode: ReplayMode,
    incidents: &mut Vec<Incident>,
) -> Result<Record> {
    let Some(schema) = map.map.schema() else { return Ok(old.clone()) };
    let key = Key::from_packed(old.key())?;
    let computed = map.with_computed(&key, filled, |incident| incidents.push(incident));
    let filled = computed.as_deref().unwrap_or(filled);
    let from_scores = map.with_computed_from_scores(old.key(), filled, |incident| incidents.push(incident));
    let filled = from_scores.as_deref().unwrap_or(filled);

    let before = RowRef::trusted(schema, old.value())?;
    let after = RowRef::trusted(schema, filled)?;
    // The old value of a redefined column is gone, so the new one counts as different even if it is null.
    let is_redefined =
        |column: usize| map.redefined.contains(&column) && before.lacks(column) && !after.lacks(column);
    let differs = |column: usize| before.differs(&after, column) || is_redefined(column);
    let mut editor = Editor::new(schema, filled)?;

    // Each score that has read a changed column becomes stale or void. The row's lineage has an entry for
    // each binding (a model tied to the map) that has scored it. `Editor::mark` sets the stale flag.
    let mut voided = SmallVec::<BindingId, 2>::new();
    let mut stale = Vec::new();
    for entry in old.lineage() {
        let Some(binding) = map.owner(entry.binding) else { continue };
        if !was_read(binding, Some(entry), differs) {
            continue;
        }
        if map.has_fixed_scores(binding, old) {
            stale.extend(binding.columns_under(entry.binding));
            editor.mark(map.decisions_on(binding, old).map(|decider| decider.column));
        } else if !entry.is_rejected() && was_read(binding, Some(entry), is_redefined) {
            stale.extend(binding.columns_under(entry.binding));
        } else if mode == ReplayMode::Fill {
            for column in binding.columns_under(entry.binding) {
                editor.set(column, Scalar::Null)?;
            }
            voided.push(entry.binding);
        }
    }
    map.mark_stale_scores(&mut editor, old, &stale);

    // A decision is also stale if its rules read a changed column themselves. A value that the row has lacked
    // does not count: it may be newer than the rules that decided the row.
    for decider in &map.deciders {
        let is_decided = !before.is_null(decider.column);
        let is_changed = |column: usize| is_redefined(column) || (differs(column) && !before.lacks(column));
        let reads_change = decider.inputs_for(before).any(is_changed)
            || decider.computed_from_scores.iter().copied().any(is_redefined);
        if is_decided && reads_change {
            editor.mark([decider.column]);
        }
    }

    // The flag `unscored` makes the primary compute the void scores again.
    let value = editor.finish()?;
    let lineage = old.lineage().filter(|entry| !voided.contains(&entry.binding)).collect();
    let unscored = old.unscored() || !voided.is_empty();
    let new = Record::new(&Parts { value: &value, lineage, unscored, ..old.parts() });

    // The scores that were computed from a void one are removed too, except (`false`) those that a decision
    // rests on.
    let is_void =
        |column: usize| voided.iter().filter_map(|id| map.owner(*id)).any(|binding| binding.fills(column));
    let new = map.without_later_scores(&new, is_void, false)?;

    // The columns that were computed from void scores are missing until those are there again.
    if !voided.is_empty()
        && let Some(value) = map.with_computed_from_scores(new.key(), new.value(), drop)
    {
        return Ok(Record::new(&Parts { value: &value, ..new.parts() }));
    }
    Ok(new)
}
