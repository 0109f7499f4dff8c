//! The effect of a backfill on the scores and decisions of a row (protocol rules 57 and 78).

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
    /// Those that a row lacks because it is pending, or older than a feature.
    Fill,
    /// Also all windows that were served or missed, those of the row's own entity included.
    Recompute,
}

/// The record with features that a backfill has computed. Computed columns follow them, and their errors go
/// to `incidents`.
///
/// Decisions and the scores behind them stay, and are stale if their inputs change. Other scores whose inputs
/// are filled are void, and owed again, as are the later scores that depend on them. A recompute leaves them
/// to `job score`.
pub(crate) fn with_features(
    map: &MapView,
    old: &Record,
    filled: &[u8],
    mode: ReplayMode,
    incidents: &mut Vec<Incident>,
) -> Result<Record> {
    let Some(schema) = map.map.schema() else { return Ok(old.clone()) };
    let computed =
        map.with_computed(&Key::from_packed(old.key())?, filled, |incident| incidents.push(incident));
    let filled = computed.as_deref().unwrap_or(filled);
    let before = RowRef::trusted(schema, old.value())?;
    let after = RowRef::trusted(schema, filled)?;
    let differs = |at: usize| before.differs(&after, at);
    let mut editor = Editor::new(schema, filled)?;
    let mut voided = SmallVec::<[BindingId; 2]>::new();
    let mut stale = Vec::new();
    let scores = old.lineage().filter_map(|from| Some((from, map.owner(from.binding)?)));
    for (from, binding) in scores.filter(|(from, binding)| was_read(binding, Some(*from), differs)) {
        if map.is_behind_decision(binding, old) {
            stale.extend(binding.columns_under(from.binding));
            editor.mark(map.decisions_on(binding, old).map(|decider| decider.column));
        } else if mode == ReplayMode::Fill {
            binding.columns_under(from.binding).try_for_each(|column| editor.set(column, Scalar::Null))?;
            voided.push(from.binding);
        }
    }
    map.mark_stale_scores(&mut editor, old, &stale);
    for decider in map.deciders.iter().filter(|decider| !before.is_null(decider.column)) {
        // A value that the row has lacked may be newer than the rules that decided it.
        editor.mark(
            decider.inputs_for(before).any(|at| differs(at) && !before.lacks(at)).then_some(decider.column),
        );
    }
    let value = editor.finish()?;
    let lineage = old.lineage().filter(|from| !voided.contains(&from.binding)).collect();
    let new = Record::new(&Parts {
        value: &value,
        lineage,
        unscored: old.unscored() || !voided.is_empty(),
        ..old.parts()
    });
    let is_void = |at: usize| voided.iter().filter_map(|id| map.owner(*id)).any(|binding| binding.fills(at));
    map.without_later_scores(&new, is_void, false)
}
