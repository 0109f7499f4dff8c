//! The derived columns of a row that is overwritten: which are kept, computed again, or missing (protocol
//! rule 59).
//!
//! [`Refresh::of`] compares the two rows, and applies the first of these rules that fits each column:
//!
//! | the write | columns | treatment |
//! |---|---|---|
//! | decides a row of a state map again | all | computed again |
//! | changes the inputs of a row of a state map that has no decision | all | computed again |
//! | changes the key of a section, or the value of an `unseen` feature, in a row that awaits its replay | those | null, so that the replay fills them |
//! | does so as a client, a source or a dry run | those | computed again |
//! | does so as a job, as history or as a correction, none of which reads context | those | missing |
//! | changes any text | retired texts, which may be copies of the text that it erases | null |
//! | changes any column but a label | retired columns, whose inputs are unknown | missing |
//! | any | the rest | kept |
//!
//! A stored event keeps all of its columns, so only its dry runs and corrections get here. Computed columns
//! always follow their inputs, and scores have [their own rules](crate::partition::scores::kept).

use embergrid_base::row::{Editor, Kind, RowRef, keep_missing};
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

/// What becomes of a derived column that is not kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Treatment {
    ComputeAgain,
    /// The value stays, but rules no longer rely on it.
    Missing,
    /// The value is removed, and is missing.
    Null,
}

/// The treatment of the derived columns of a row that is overwritten.
#[derive(Debug)]
pub(super) enum Refresh {
    /// All of them are computed again, as for a new row.
    StartOver,
    /// These columns are treated so, and the others are kept.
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

        let schema = write.after.schema().columns();
        let is_text = |column: usize| matches!(schema[column].kind, Kind::Str | Kind::Bytes);
        for &column in &serving.retired {
            if !schema[column].is_derived || write.before.is_null(column) {
                continue;
            }
            if is_text(column) && write.changed_columns().any(is_text) {
                columns.push((column, Treatment::Null));
            } else if write.changed_columns().next().is_some() {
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

    /// Gives a write the derived columns of the row that it replaces, also in place of those that history
    /// brings. The columns that are computed again are null and missing until then.
    pub(super) fn inherit(&self, write: &mut Write) -> Result<()> {
        let (Refresh::Columns(columns), Some(schema), Some(old)) = (self, write.map.map.schema(), &write.old)
        else {
            return Ok(());
        };

        let old = RowRef::trusted(schema, old.value())?;
        let mut editor = Editor::new(schema, &write.value)?;
        editor
            .copy(old, (0..schema.columns().len()).filter(|column| schema.columns()[*column].is_derived))?;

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

/// Whether a write to a state map reads all of its lookups again. A decision keeps the lookups that it was
/// made with.
fn starts_over(op: &Operation, write: &Overwrite<'_>) -> bool {
    let Overwrite { map, old, before, after, is_put, .. } = *write;
    if !op.policy.keeps_scores || map.deciders.iter().any(|decider| write.decides_again(decider)) {
        return true;
    }
    if map.deciders.iter().any(|decider| write.was_decided(decider)) {
        return false;
    }

    let Some(enricher) = &map.enricher else { return false };
    if write.rekeyed().next().is_some() {
        return true;
    }
    if enricher.labels.is_labelling(before, after, is_put) {
        return false;
    }

    let changes_row = write.changed_columns().next().is_some();
    if op.policy.defers_context {
        // History may bring the values of lookups.
        let mut generated = after.schema().data_columns()..after.schema().columns().len();
        return changes_row || generated.any(|column| !after.is_null(column) && write.differs(column));
    }
    if map.is_pending(old) {
        return true;
    }
    if map.bindings.is_empty() {
        return changes_row;
    }

    // A put gets the scores that the stored row lacks, and those need current lookups.
    let is_older_than_binding =
        is_put && !old.unscored() && map.bindings.iter().any(|binding| !is_settled(binding, old));
    is_older_than_binding || map.model_inputs.iter().any(|column| write.differs(*column))
}

/// A put that repeats a decided row of a state map says nothing about the columns that are newer than it, so
/// they stay missing.
pub(super) fn keep_missing_on_repeat(op: &Operation, write: &mut Write) -> Result<()> {
    let Some(old) = &write.old else { return Ok(()) };
    if !op.policy.keeps_scores || write.map.deciders.is_empty() {
        return Ok(());
    }

    let repeat = op.overwrite(&write.map, old, &write.value)?;
    if repeat.is_put
        && repeat.changed_columns().next().is_none()
        && write.map.deciders.iter().all(|decider| repeat.was_decided(decider))
    {
        write.value = keep_missing(repeat.before, write.value.to_vec(), |at| repeat.before.lacks(at))?.into();
    }
    Ok(())
}
