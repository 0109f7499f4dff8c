//! The derived columns of a row that is overwritten: which are kept, computed again, or missing (protocol
//! rule 59).
//!
//! *Derived* columns are those that the grid fills: rolling features, and the context that is read in
//! *sections* (lookups, and windows of other entities). A write over a stored row does not simply read them
//! all again, because a score or a decision may rest on the stored values. The stage `Prepare` asks
//! [`Refresh::of`], which compares the two rows, and applies the first of these rules that fits each column:
//!
//! 1. All columns are computed again if the write goes to a state map (whose rows every write replaces), and
//!    either decides the row again, or changes the inputs of a row that has no decision.
//! 2. A column is outdated if the write changes the key of its section. So is an `unseen` feature, which says
//!    whether a value is new for its entity, if the write changes that value.
//!    - In a row of history that awaits its replay, it becomes null, so that the replay fills it.
//!    - A client, a source or a dry run computes it again.
//!    - A job, history or a correction reads no context, so the column becomes missing.
//! 3. A retired text column, which the grid no longer fills, becomes null if the write changes any text. It
//!    may be a copy of the text that the write erases.
//! 4. Any other retired column becomes missing if the write changes any column but a label, because its
//!    inputs are unknown.
//! 5. The rest are kept.
//!
//! A stored event (a row that its first write has fixed) keeps all of its columns, so only its dry runs and
//! corrections get here. Computed columns always follow their inputs, and scores have
//! [their own rules](crate::partition::scores::kept).
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use embergrid_base::row::{Editor, RowRef, keep_missing};
use embergrid_definitions::enrich::Section;
use embergrid_types::{JoinId, Result};

use super::operation::{Operation, Write};
use crate::{
    partition::{
        scores::{kept::is_settled, overwrite::Overwrite},
        view::MapView,
    },
    store::Record,
};

/// The treatment of a derived column that is not kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Treatment {
    /// The value is read again, as for a new row.
    ComputeAgain,
    /// The value stays, but is flagged as missing, so that rules no longer rely on it.
    Missing,
    /// The value is removed, and is missing.
    Null,
}

/// The treatment of the derived columns of a row that is overwritten.
#[derive(Debug)]
pub(super) enum Refresh {
    /// All of them are computed again, as for a new row.
    StartOver,
    /// These columns get the given treatments, and the others are kept.
    Columns(Vec<(usize, Treatment)>),
}

impl Refresh {
    pub(super) const KEEP_ALL: Refresh = Refresh::Columns(Vec::new());

    /// Plans the write of the packed row `new` over `old`.
    pub(super) fn of(
        op: &Operation,
        map: &MapView,
        old: &Record,
        new: &[u8],
        replica: JoinId,
    ) -> Result<Self> {
        // The rules and models that count are those of the revision that will serve the row.
        let serving = match map.canary_for(&op.request.key, new, replica) {
            Some(canary) => canary,
            None => map,
        };
        let write = op.overwrite(serving, old, new)?;
        if !map.map.is_event_map() && starts_over(op, &write) {
            return Ok(Refresh::StartOver);
        }

        let treatment = if map.is_pending(old) && op.policy.stores {
            Treatment::Null
        } else if write.may_decide {
            Treatment::ComputeAgain
        } else {
            Treatment::Missing
        };
        let outdated = write.rekeyed().flat_map(Section::columns).chain(write.outdated_unseen());
        let mut columns: Vec<_> = outdated.map(|column| (column, treatment)).collect();

        // The inputs of a retired column are unknown, so any change may outdate it.
        let schema = write.after.schema().columns();
        let is_text = |column: usize| schema[column].kind.holds_text();
        for &column in &serving.retired {
            if !schema[column].is_derived || write.before.is_null(column) {
                continue;
            }
            if is_text(column) && write.changed_columns().any(is_text) {
                columns.push((column, Treatment::Null));
            } else if changes_any_column(&write) {
                columns.push((column, Treatment::Missing));
            }
        }

        Ok(Refresh::Columns(columns))
    }

    /// Whether a column is computed again.
    pub(super) fn renews(&self, column: usize) -> bool {
        match self {
            Refresh::StartOver => true,
            Refresh::Columns(columns) => columns.contains(&(column, Treatment::ComputeAgain)),
        }
    }

    /// Gives a write the derived columns of the row that it replaces, even where a row of history brings
    /// values of its own. The columns that are computed again are null and missing until then.
    pub(super) fn inherit(&self, write: &mut Write) -> Result<()> {
        let Refresh::Columns(columns) = self else { return Ok(()) };
        let Some(schema) = write.map.map.schema() else { return Ok(()) };
        let Some(old) = &write.old else { return Ok(()) };

        let old = RowRef::trusted(schema, old.value())?;
        let derived = (0..schema.columns().len()).filter(|column| schema.columns()[*column].is_derived);
        let mut editor = Editor::new(schema, &write.value)?;
        editor.copy(old, derived)?;

        for &(column, treatment) in columns {
            match treatment {
                Treatment::Missing => editor.mark([column]),
                Treatment::ComputeAgain | Treatment::Null => editor.unset([column])?,
            }
        }

        write.value = editor.finish()?.into();
        Ok(())
    }
}

/// Whether a write changes any column that clients write, other than a label.
fn changes_any_column(write: &Overwrite<'_>) -> bool {
    write.changed_columns().next().is_some()
}

/// Whether a write to a state map reads all of its lookups again.
fn starts_over(op: &Operation, write: &Overwrite<'_>) -> bool {
    let Overwrite { map, old, before, after, is_put, .. } = *write;

    // A rescore, a dry run and a new decision get current lookups. A decision that stays keeps the lookups
    // that it was made with.
    if !op.policy.keeps_scores || map.deciders.iter().any(|decider| write.decides_again(decider)) {
        return true;
    }
    if map.deciders.iter().any(|decider| write.was_decided(decider)) {
        return false;
    }

    // The row has no decision. It starts over if a lookup has another key, but not if it only gets a label.
    let Some(enricher) = &map.enricher else { return false };
    if write.rekeyed().next().is_some() {
        return true;
    }
    if enricher.labels.is_labelling(before, after, is_put) {
        return false;
    }

    let changes_row = changes_any_column(write);
    if op.policy.defers_context {
        // History may bring the values of lookups, which may differ from the stored ones.
        let mut generated = after.schema().data_columns()..after.schema().columns().len();
        return changes_row || generated.any(|column| !after.is_null(column) && write.differs(column));
    }

    // A row of history that awaits its replay has read no lookups yet.
    if map.is_pending(old) {
        return true;
    }

    // If no model is bound to the map, any change counts. Otherwise only a change of a model's inputs does.
    if map.bindings.is_empty() {
        return changes_row;
    }

    // A put also gets the scores of bindings that are newer than the stored row, and those need current
    // lookups.
    let is_older_than_binding =
        is_put && !old.unscored() && map.bindings.iter().any(|binding| !is_settled(binding, old));
    is_older_than_binding || map.model_inputs.iter().any(|column| write.differs(*column))
}

/// Keeps columns missing when a put merely repeats a decided row of a state map.
///
/// A column that was added to the map after the row was stored is *missing* in that row. The repeated put has
/// a null there, but says nothing new about the column, so it must not turn it into a known null.
pub(super) fn keep_missing_on_repeat(op: &Operation, write: &mut Write) -> Result<()> {
    let Some(old) = &write.old else { return Ok(()) };
    if !op.policy.keeps_scores || write.map.deciders.is_empty() {
        return Ok(());
    }

    let overwrite = op.overwrite(&write.map, old, &write.value)?;
    let repeats_decided_row = overwrite.is_put
        && !changes_any_column(&overwrite)
        && write.map.deciders.iter().all(|decider| overwrite.was_decided(decider));
    if repeats_decided_row {
        let stored = overwrite.before;
        write.value = keep_missing(stored, write.value.to_vec(), |column| stored.lacks(column))?.into();
    }
    Ok(())
}
