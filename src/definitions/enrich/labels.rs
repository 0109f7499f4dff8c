//! Labels: columns whose values become known after the row was scored (protocol rule 66).

use embergrid_base::row::{
    Editor, RowRef, Scalar,
    label::{BoolLabel, Changes, check_after_row},
};
use embergrid_types::{Result, Timestamp};

use super::{
    admissions::Admissions,
    rewrite::{Report, Rewrite},
};

/// A label column.
#[derive(Clone, Copy, Debug)]
pub struct Label {
    /// The column of its value.
    pub column: usize,
    /// That column with those of its times; none unless it is a `bool`.
    pub dated: Option<BoolLabel>,
}

/// The labels of a map.
#[derive(Debug, Default)]
pub struct Labels(pub(super) Vec<Label>);

impl Labels {
    /// The labels.
    pub fn iter(&self) -> impl Iterator<Item = Label> + '_ {
        self.0.iter().copied()
    }

    /// Whether a column is a label, or holds the times of one.
    pub fn contains(&self, column: usize) -> bool {
        self.iter().any(|label| label.column == column) || self.dated(column).is_some()
    }

    /// The `bool` label that has this column among its three.
    pub(super) fn dated(&self, column: usize) -> Option<BoolLabel> {
        self.bools().find(|label| label.columns().contains(&column))
    }

    pub(super) fn bools(&self) -> impl Iterator<Item = BoolLabel> + '_ {
        self.iter().filter_map(|label| label.dated)
    }

    /// Point-in-time view of a row: each `bool` label in `editor` says whether it was true at `at`, as far as
    /// that was known at `known_us`, and has no later time. So a replay reads what the live event has read,
    /// whatever became known since.
    pub(super) fn rewind(
        &self,
        row: RowRef<'_>,
        at: Timestamp,
        (admissions, known_us): (&Admissions, i64),
        editor: &mut Editor<'_>,
    ) -> Result<()> {
        for label in self.bools() {
            let mut changes = label.stored(row)?.upto(at);
            let known =
                admissions.times(row, label, &changes).partition_point(|time_us| *time_us <= known_us);
            changes.0.truncate(known);

            editor.set(label.value, Scalar::Bool(changes.is_true()))?;
            set_times(editor, label, &changes)?;
        }
        Ok(())
    }

    /// Settles the labels of the written row in `editor`: keeps those that a put omits, dates their changes,
    /// and ignores outdated reports. Returns the columns whose written values it has ignored.
    ///
    /// # Errors
    /// `invalid` if a time is not after the row's own, is in the future, or is missing in a row of history or
    /// a pending one. Unless the write is a client's put over a stored row, also if a time belongs to a label
    /// that was not true or contradicts the stored ones, and if a label changes too often.
    pub fn apply(&self, write: &Rewrite<'_>, editor: &mut Editor<'_>) -> Result<Vec<usize>> {
        self.check_times(write)?;
        let mut ignored = Vec::new();
        let mut has_outdated = false;
        let mut has_changed = false;
        for label in self.bools().filter(|label| write.concerns(*label)) {
            let stored = write.old.map_or(Ok(Changes::default()), |old| label.stored(old))?;
            let (source, changes) = match (write.report(label, &stored), write.old) {
                (Ok(Report::Current(changes)), _) => (write.source_of(label, &changes), changes),
                (Err(error), _) if write.refuses_contradictions() || error.is_transient() => {
                    return Err(error);
                }
                (report, old) => {
                    let old = old.unwrap_or(write.new);
                    ignored.extend((report.is_err() || write.alters(label.value)).then_some(label.value));
                    has_outdated = true;
                    (old, stored.clone())
                }
            };
            has_changed |= changes != stored;
            editor.set(label.value, source.value(label.value))?;
            set_times(editor, label, &changes)?;
            // History may correct the event time, which must stay before the label. Any other put keeps the
            // stored time.
            if let Some(first) = changes.first()
                && (write.is_history || !write.is_blind())
            {
                check_after_row(write.name(label.time), first, write.time)?;
            }
        }
        let Some(old) = write.old else { return Ok(ignored) };
        for Label { column, dated } in
            self.iter().filter(|label| label.dated.is_none_or(|label| !write.concerns(label)))
        {
            // A label without times, such as a loss, belongs to the reports that it comes with.
            let is_outdated = dated.is_none() && has_outdated && !has_changed && write.alters(column);
            if is_outdated || write.omits(column) {
                editor.set(column, old.value(column))?;
            }
            ignored.extend(is_outdated.then_some(column));
        }
        Ok(ignored)
    }

    fn check_times(&self, write: &Rewrite<'_>) -> Result<()> {
        self.bools().filter(|label| write.concerns(*label)).try_for_each(|label| write.check_times(label))
    }

    /// Refuses a write that sets other times for a label without reporting the label again: it would correct
    /// nothing.
    pub fn check_corrections(&self, write: &Rewrite<'_>, assigns: impl Fn(usize) -> bool) -> Result<()> {
        let Some(old) = write.old else { return Ok(()) };
        let mut times =
            self.bools().filter(|label| !assigns(label.value)).flat_map(|label| [label.time, label.changes]);
        match times.find(|at| !old.is_null(*at) && old.differs(&write.new, *at)) {
            Some(time) => Err(write.other_time(time)),
            None => Ok(()),
        }
    }

    /// Whether a write over a row only labels it: no other column changes, and it is more than a repeated
    /// put.
    pub fn is_labelling(&self, old: RowRef<'_>, new: RowRef<'_>, is_put: bool) -> bool {
        let is_omitted = |at: usize| is_put && new.is_null(at) && self.contains(at);
        let is_changed = |at: &usize| !is_omitted(*at) && old.differs(&new, *at);
        let mut changed = (0..new.schema().data_columns()).filter(is_changed).peekable();
        (changed.peek().is_some() || !is_put) && changed.all(|column| self.contains(column))
    }
}

fn set_times(editor: &mut Editor<'_>, label: BoolLabel, changes: &Changes) -> Result<()> {
    editor.set(label.time, changes.last().map_or(Scalar::Null, Scalar::Timestamp))?;
    editor.set(label.changes, changes.text().as_deref().map_or(Scalar::Null, Scalar::Str))
}

#[cfg(test)]
mod tests {
    use embergrid_base::row::{Builder, Column, Kind, Schema};
    use embergrid_types::SchemaId;

    use super::*;

    /// Whether a write of rows with an amount and a label only labels.
    fn is_labelling(old: (f64, Option<i64>), new: (f64, Option<i64>), is_put: bool) -> bool {
        let columns = vec![Column::new("amount", Kind::F64), Column::new("loss", Kind::I64).nullable()];
        let schema = Schema::new(SchemaId(1), columns).unwrap();
        let [old, new] = [old, new].map(|(amount, loss)| {
            let mut row = Builder::new(&schema);
            row.set(0, Scalar::F64(amount)).unwrap();
            row.set(1, loss.map_or(Scalar::Null, Scalar::I64)).unwrap();
            row.finish().unwrap()
        });
        let old = RowRef::new(&schema, &old).unwrap();
        let new = RowRef::new(&schema, &new).unwrap();
        Labels(vec![Label { column: 1, dated: None }]).is_labelling(old, new, is_put)
    }

    #[test]
    fn a_nan_that_stays_is_no_change() {
        assert!(is_labelling((f64::NAN, None), (f64::NAN, Some(5)), false));
        assert!(!is_labelling((f64::NAN, None), (1.0, Some(5)), false));
    }

    #[test]
    fn a_put_that_omits_a_label_does_not_change_it() {
        assert!(!is_labelling((1.0, Some(5)), (1.0, None), true));
        assert!(is_labelling((1.0, Some(5)), (1.0, Some(6)), true));
        assert!(is_labelling((1.0, Some(5)), (1.0, None), false));
    }
}
