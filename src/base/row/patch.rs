//! Partial updates: new values for some columns of a stored row.
//!
//! A packed row cannot tell a column that is set to null from one that is left alone, so a [`Patch`] adds a
//! bitmap of the assigned columns. A [`Patcher`] makes patches for a writer, and [`Patch::apply`] merges one
//! into the stored row.

use std::sync::Arc;

use embergrid_types::{Error, Key, Result};
use serde::{Deserialize, Serialize};

use super::{
    Builder, Column, History, MAX_COLUMNS, RowRef, Schema, convert, keep_missing,
    layout::{SlotSet, set_bits, slot_bit},
    outdated_layout, with_affinity,
};

/// New values for some columns of a row.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Patch {
    /// The columns that it sets, laid out like the null bitmap of `values`.
    pub assigned: Vec<u8>,
    /// A packed row with their values. Its other columns are ignored.
    pub values: Vec<u8>,
    /// Whether it is a correction. The columns of an event are otherwise fixed by its first write, except for
    /// its labels (values that become known later).
    pub corrects: bool,
}

impl Patch {
    /// The patch that sets `columns`, given by index, to their values in the packed row `values`.
    ///
    /// # Errors
    /// Those of [`Patch::check`].
    pub fn new(schema: &Schema, columns: impl Iterator<Item = usize>, values: Vec<u8>) -> Result<Self> {
        let ranks = columns.filter_map(|at| schema.slot(at)).map(|slot| slot.rank());
        let assigned = SlotSet::of(schema.columns().len(), ranks).into_bitmap();
        let patch = Patch { assigned, values, corrects: false };
        patch.check(schema)?;
        Ok(patch)
    }

    /// Its length in bytes.
    pub fn size(&self) -> usize {
        self.assigned.len() + self.values.len()
    }

    /// Checks a patch from outside against the schema of its map.
    ///
    /// # Errors
    /// `invalid` if it is malformed, sets no column, or sets one that clients cannot change or to a null that
    /// it cannot hold. `outdated` if a column was dropped or widened since it was made.
    pub fn check(&self, schema: &Schema) -> Result<()> {
        let values = RowRef::new(schema, &self.values)?;
        if values.is_moved() {
            return Err(outdated_layout());
        }

        let unknown = || Error::invalid("the update sets a column that the map does not have");
        if self.assigned.len() > MAX_COLUMNS.div_ceil(8) {
            return Err(unknown());
        }
        if set_bits(&self.assigned).next().is_none() {
            return Err(
                Error::invalid("the update sets no column").hint("give at least one column beside the key")
            );
        }

        set_bits(&self.assigned).try_for_each(|rank| {
            let at = schema.at_slot(rank).ok_or_else(unknown)?;
            check_assignment(&schema.columns()[at], values.is_null(at))
        })
    }

    /// The row with the patch's values, under the schema that reads it. Columns that the grid fills are null.
    ///
    /// # Errors
    /// `invalid` if a value is out of its column's range, or the row gets too long.
    pub fn apply(&self, row: RowRef<'_>) -> Result<Vec<u8>> {
        let schema = row.schema();
        let values = RowRef::trusted(schema, &self.values)?;

        let mut builder = Builder::new(schema);
        for at in 0..schema.data_columns() {
            builder.set(at, if self.assigns(schema, at) { values.value(at) } else { row.value(at) })?;
        }

        // A value that the row lacked stays flagged as missing, unless the patch assigns it.
        keep_missing(row, builder.finish()?, |at| row.lacks(at) && !self.assigns(schema, at))
    }

    /// Whether it sets the column with this index in the schema.
    pub fn assigns(&self, schema: &Schema, column: usize) -> bool {
        let Ok(values) = RowRef::trusted(schema, &self.values) else { return false };
        values.slot(column).and_then(|slot| slot_bit(&self.assigned, slot)).unwrap_or(false)
    }
}

fn check_assignment(column: &Column, is_null: bool) -> Result<()> {
    if column.is_generated() {
        return Err(convert::generated_written(column));
    }
    if column.is_affinity {
        return Err(Error::invalid(format!(
            "the column `{}` is the affinity, a part of the key",
            column.name
        )));
    }
    if is_null && !column.nullable { Err(convert::missing(column)) } else { Ok(()) }
}

/// The warnings for the columns that the reply to a write names as [`uncounted`](uncounted_warning) and as
/// [`ignored`](ignored_warning).
pub fn write_warnings<'a>(
    uncounted: &'a [String],
    ignored: &'a [String],
) -> impl Iterator<Item = String> + 'a {
    uncounted
        .iter()
        .map(|column| uncounted_warning(column))
        .chain(ignored.iter().map(|column| ignored_warning(column)))
}

/// The warning for a column that keeps its stored value, because the row's labels outdate or contradict a
/// write.
pub fn ignored_warning(column: &str) -> String {
    format!(
        "the stored value of `{column}` was kept for some rows. The write was dated before a label's \
         latest change, contradicted a label's times, was a put of false without a time, or changed a \
         label that windows have counted. To change a `bool` label, state a later time for it, or send an \
         update without a time"
    )
}

/// The warning for a correction of a column whose old value windows (aggregates over earlier events) have
/// already counted.
pub fn uncounted_warning(column: &str) -> String {
    format!(
        "windows have counted the old values of `{column}`: a rebuild repairs the live windows, and a \
         recompute repairs the features of later rows"
    )
}

/// Makes the patches of one map from rows that lack columns.
#[derive(Clone, Debug)]
pub struct Patcher {
    /// The map's schema.
    whole: Arc<Schema>,
    /// The same with every column nullable.
    partial: Arc<Schema>,
}

impl Patcher {
    /// For a map with this schema.
    pub fn new(schema: Arc<Schema>) -> Result<Self> {
        let optional = |column: &Column| Column { nullable: true, is_affinity: false, ..column.clone() };
        let History { ids, columns } = schema.history();
        let partial = History { ids: ids.clone(), columns: columns.iter().map(optional).collect() };
        let partial = Schema::try_from(partial)?;
        Ok(Patcher { whole: schema, partial: Arc::new(partial) })
    }

    /// The map's schema with every column nullable. It has the same layout, so any code that packs whole rows
    /// can pack partial ones with it.
    pub fn schema(&self) -> &Arc<Schema> {
        &self.partial
    }

    /// Makes the patch that sets `columns`, given by index, to their values in the packed row `values`, and
    /// returns it with its key. The affinity column is a part of the key, so a value for it completes the key
    /// and is not set.
    ///
    /// # Errors
    /// Those of [`Patch::check`] and [`with_affinity`].
    pub fn patch(&self, key: Key, columns: &[usize], values: Vec<u8>) -> Result<(Key, Patch)> {
        let schema = &*self.whole;
        let affinity = self.whole.affinity();
        let row = RowRef::trusted(schema, &values)?;
        let key = if affinity.is_some_and(|at| !row.is_null(at)) { with_affinity(key, row)? } else { key };

        let patch = Patch::new(schema, columns.iter().copied().filter(|at| Some(*at) != affinity), values)?;
        Ok((key, patch))
    }
}

#[cfg(test)]
mod tests {
    use embergrid_types::SchemaId;

    use super::*;
    use crate::row::{Kind, Scalar};

    fn schema() -> Arc<Schema> {
        let columns = vec![
            Column { is_affinity: true, ..Column::new("card", Kind::Str) },
            Column::new("amount", Kind::F64),
            Column::new("note", Kind::Str).nullable(),
            Column::score("risk", Kind::F32),
        ];
        Arc::new(Schema::new(SchemaId(1), columns).unwrap())
    }

    fn patch(values: &[(usize, Scalar<'_>)]) -> Result<(Key, Patch)> {
        let patcher = Patcher::new(schema())?;
        let mut row = Builder::new(patcher.schema());
        values.iter().try_for_each(|(at, value)| row.set(*at, *value))?;
        patcher.patch(Key::from(7), &Vec::from_iter(values.iter().map(|(at, _)| *at)), row.finish()?)
    }

    #[test]
    fn a_patch_sets_its_own_columns_also_under_a_later_schema() {
        let (key, patch) = patch(&[(0, Scalar::Str("c")), (2, Scalar::Null)]).unwrap();
        assert_eq!(key.affinity(), Some(&b"c"[..]));
        let mut columns = schema().columns().to_vec();
        columns.insert(1, Column::new("label", Kind::Bool).nullable());
        let later = schema().evolve(SchemaId(2), columns, &[]).unwrap();
        let mut row = Builder::new(&later);
        let kept = [Scalar::Str("c"), Scalar::Bool(true), Scalar::F64(2.0)];
        kept.into_iter()
            .chain([Scalar::Str("x")])
            .enumerate()
            .for_each(|(at, value)| row.set(at, value).unwrap());
        patch.check(&later).unwrap();
        let patched = patch.apply(RowRef::new(&later, &row.finish().unwrap()).unwrap()).unwrap();
        assert!(
            RowRef::new(&later, &patched).unwrap().values().eq(kept.into_iter().chain([Scalar::Null; 2]))
        );
    }

    #[test]
    fn what_no_row_can_take_is_rejected() {
        for (at, value, part) in
            [(0, Scalar::Str("c"), "no column"), (1, Scalar::Null, "`amount`"), (3, Scalar::Null, "`risk`")]
        {
            assert!(patch(&[(at, value)]).unwrap_err().message.contains(part), "{part}");
        }
        let (_, good) = patch(&[(1, Scalar::F64(1.0))]).unwrap();
        for assigned in [vec![1], vec![16], vec![2; 200]] {
            assert!(Patch { assigned, ..good.clone() }.check(&schema()).is_err());
        }
        assert!(Patch { values: good.values[..6].to_vec(), ..good }.check(&schema()).is_err());
    }
}
