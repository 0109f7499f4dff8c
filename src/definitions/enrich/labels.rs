//! Labels: columns whose values become known after the row was scored (protocol rule 66).

use embergrid_base::{
    row::{
        Editor, RowRef, Scalar,
        label::{BoolLabel, Changes, check_after_row, check_stated},
    },
    types::{Error, Result, Timestamp},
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

/// A write, as far as labels depend on it.
#[derive(Clone, Copy, Debug)]
pub struct Rewrite<'a> {
    /// The row that is written.
    pub new: RowRef<'a>,
    /// The row that it replaces.
    pub old: Option<RowRef<'a>>,
    /// Whether the client has sent a whole row, in which a null label is one that it does not know.
    pub is_put: bool,
    /// Whether the row is loaded as history, so that the present is not when its labels became known.
    pub is_history: bool,
    /// Whether the row that it replaces awaits its replay.
    pub is_pending: bool,
    /// Whether an update job writes the row.
    pub is_job: bool,
    /// The event time of the row; none in a map without rolling features.
    pub time: Option<Timestamp>,
    /// Partition time.
    pub now: Timestamp,
}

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

    /// Point-in-time view of a row: each `bool` label in `editor` says whether it was true at `at`, and has no later time. So a
    /// replay reads what the live event has read, whatever became known since.
    pub(super) fn rewind(&self, row: RowRef<'_>, at: Timestamp, editor: &mut Editor<'_>) -> Result<()> {
        self.bools().try_for_each(|label| {
            let changes = label.stored(row)?.upto(at);
            editor.set(label.value, Scalar::Bool(changes.is_true()))?;
            set_times(editor, label, &changes)
        })
    }

    /// Settles the labels of the written row in `editor`: keeps those that a put omits, dates their changes, and ignores outdated
    /// reports. Returns the columns of the labels whose reports it has ignored.
    ///
    /// # Errors
    /// `invalid` if a time is not after the row's own, is in the future, belongs to a label that was not true, contradicts the
    /// stored ones, or is missing in a row of history or a pending one; and if a label changes too often.
    pub fn apply(&self, write: &Rewrite<'_>, editor: &mut Editor<'_>) -> Result<Vec<usize>> {
        let mut ignored = Vec::new();
        for Label { column, dated } in self.iter() {
            let kept = write.old.filter(|_| write.is_put && write.new.is_null(column));
            kept.map_or(Ok(()), |old| editor.set(column, old.value(column)))?;
            let Some(label) = dated.filter(|label| write.concerns(*label)) else { continue };
            let is_true = label.is_true(kept.unwrap_or(write.new));
            let changes = write.changes(label, is_true)?;
            set_times(editor, label, &changes)?;
            let Some(first) = changes.first() else { continue };
            check_after_row(write.name(label.time), first, write.time)?;
            if changes.is_true() != is_true {
                // The report is outdated, or it is a put that lists the reversal of a null label.
                let row = write.old.filter(|old| label.is_true(*old) == changes.is_true());
                editor.set(column, row.unwrap_or(write.new).value(column))?;
                ignored.extend(row.map(|_| column));
            }
        }
        Ok(ignored)
    }

    /// Refuses a write that sets other times for a label without reporting the label again: it would correct nothing.
    pub fn check_corrections(&self, write: &Rewrite<'_>, assigns: impl Fn(usize) -> bool) -> Result<()> {
        let Some(old) = write.old else { return Ok(()) };
        let mut times =
            self.bools().filter(|label| !assigns(label.value)).flat_map(|label| [label.time, label.changes]);
        match times.find(|at| !old.is_null(*at) && old.differs(&write.new, *at)) {
            Some(time) => Err(write.other_time(time)),
            None => Ok(()),
        }
    }

    /// Whether a write over a row only labels it: no other column changes, and it is more than a repeated put.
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

impl Rewrite<'_> {
    fn name(&self, column: usize) -> &str {
        &self.new.schema().columns()[column].name
    }

    /// Whether the label is true or has a time, in either row.
    fn concerns(&self, label: BoolLabel) -> bool {
        label.is_true(self.new)
            || !self.new.is_null(label.time)
            || !self.new.is_null(label.changes)
            || self.old.is_some_and(|old| !old.is_null(label.time))
    }

    fn other_time(&self, column: usize) -> Error {
        Error::invalid(format!("`{}` already has another time, which never changes", self.name(column)))
            .hint("to take the label back, set it to false; to correct the times of labels, remove their rows, load them again, and run `embergrid job rebuild`")
    }

    fn check_stated(&self, column: usize, time: Timestamp) -> Result<()> {
        check_stated(self.name(column), time, self.time, self.now.known()?)
    }

    /// The changes of a label after this write. A time that equals the stored one is not stated: an update leaves it in the row,
    /// and so does a client that writes back what it has read.
    fn changes(&self, label: BoolLabel, is_true: bool) -> Result<Changes> {
        let mut stored = self.old.map_or(Ok(Changes::default()), |old| label.stored(old))?;
        let stated = self.new.i64(label.time).map(Timestamp).filter(|time| Some(*time) != stored.last());
        stated.map_or(Ok(()), |time| self.check_stated(label.time, time))?;
        if let Some(listed) = label.listed(self.new)?.filter(|listed| *listed != stored) {
            label.check_listed(self.new, &listed, stated)?;
            listed.0.iter().try_for_each(|time| self.check_stated(label.changes, *time))?;
            if listed.0.iter().zip(&stored.0).any(|(listed, stored)| listed != stored) {
                return Err(self.other_time(label.changes));
            }
            return Ok(if listed.0.len() > stored.0.len() { listed } else { stored });
        }
        if let Some(time) = self.next_change(label, is_true, &stored, stated)? {
            stored.push(self.name(label.value), time)?;
        }
        Ok(stored)
    }

    /// The time at which a report changes a label; none if the report is a repeat, or outdated.
    fn next_change(
        &self,
        label: BoolLabel,
        is_true: bool,
        stored: &Changes,
        stated: Option<Timestamp>,
    ) -> Result<Option<Timestamp>> {
        match (stated, stored.first()) {
            (Some(_), None) if !is_true => Err(label.time_without_label(self.new)),
            _ if is_true == stored.is_true() => Ok(None),
            (Some(stated), Some(first)) if !is_true && stated < first => Err(Error::invalid(format!(
                "the label `{}` is taken back at {stated}, before it turned true",
                self.name(label.value)
            ))
            .hint(format!(
                "state a later `{}`, or leave it out to take the label back now",
                self.name(label.time)
            ))),
            (Some(_), _) => Ok(stated.filter(|_| stated > stored.last())),
            // The column became a label after it was set, so nobody knows when that was.
            (None, None) if self.old.is_some_and(|old| label.is_true(old)) => Ok(None),
            // A put that knows no time of the label may be a redelivery of the row as it was first written.
            (None, _) if self.is_put && !is_true && self.new.is_null(label.time) => Ok(None),
            (None, _) => self.present(label, stored).map(Some),
        }
    }

    /// The time of a change that states none.
    fn present(&self, label: BoolLabel, stored: &Changes) -> Result<Timestamp> {
        if self.is_history {
            return Err(label.change_without_time(self.new).hint(match stored.last() {
                None => "history needs the time at which a label became known: add the column, or give a label delay",
                Some(_) => "history needs a time after the label's last change: state it, or write null to keep the stored label",
            }));
        }
        if self.is_pending {
            let (missing, time) = (label.change_without_time(self.new).message, self.name(label.time));
            return Err(Error::invalid(format!("{missing}, and the row awaits its replay"))
                .hint(format!("state `{time}`: dated now, the change would count nowhere in the replay")));
        }
        // The row's own time and the last change may be a little ahead of the clock.
        let now = self.now.known()?;
        Ok(self.time.max(stored.last()).map_or(now, |last| now.max(Timestamp(last.0.saturating_add(1)))))
    }
}

#[cfg(test)]
mod tests {
    use embergrid_base::{
        row::{Builder, Column, Kind, Schema},
        types::SchemaId,
    };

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
        let (old, new) = (RowRef::new(&schema, &old).unwrap(), RowRef::new(&schema, &new).unwrap());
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
