//! Labels: columns whose values become known after the row was scored (protocol rule 66).

use embergrid_base::{
    mutant::Mutant,
    row::{
        RowRef, Scalar,
        enrichment::{check_label_after_row, check_label_not_ahead, label_without_time, time_without_label},
        with_scores,
    },
    types::{Error, Result, Timestamp},
};
use smallvec::SmallVec;

use crate::rolling::Features;

/// A label column.
#[derive(Clone, Copy, Debug)]
pub struct Label {
    /// The column of its value.
    pub column: usize,
    /// The column of the time at which it became true; none unless it is a `bool`.
    pub time: Option<usize>,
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
    /// The event time of the row; none in a map without rolling features.
    pub time: Option<Timestamp>,
    /// Partition time.
    pub now: Timestamp,
}

/// The effect of a write on the labels of its row.
#[derive(Debug, Default)]
pub struct Labelled<'a> {
    /// The labels and times that the row gets in place of those that were written.
    pub values: Features<'a>,
    /// The time columns of the labels that turn true for the first time.
    pub turned_true: SmallVec<[usize; 2]>,
}

impl Labels {
    /// The labels.
    pub fn iter(&self) -> impl Iterator<Item = Label> + '_ {
        self.0.iter().copied()
    }

    /// Whether a column is a label, or the time of one.
    pub fn contains(&self, column: usize) -> bool {
        self.iter().any(|label| label.column == column || label.time == Some(column))
    }

    /// Whether a column is a `bool` label, or the time of one.
    pub(super) fn is_dated(&self, column: usize) -> bool {
        self.time_of(column).is_some()
    }

    /// The column of the time of a `bool` label, given either of the two.
    pub(super) fn time_of(&self, column: usize) -> Option<usize> {
        self.iter().find_map(|label| label.time.filter(|time| [label.column, *time].contains(&column)))
    }

    /// Point-in-time view of a row: each `bool` label says whether it had become true by `at`, and has no later time. So a replay
    /// reads what the live event has read, whatever became known since.
    pub(super) fn as_of(&self, row: RowRef<'_>, at: Timestamp) -> Result<Vec<u8>> {
        let mut values = Features::new();
        for Label { column, time } in self.iter() {
            let Some(time) = time else { continue };
            let since = row.i64(time).map(Timestamp).filter(|since| *since <= at);
            values.push((column, Scalar::Bool(since.is_some())));
            values.push((time, since.map_or(Scalar::Null, Scalar::Timestamp)));
        }
        with_scores(row.schema(), row.bytes(), &values)
    }

    /// Keeps the labels that a put omits and the times that are set, and dates the labels that turn true.
    ///
    /// # Errors
    /// `invalid` if a time is not after the row's own, is in the future, belongs to a label that is not true, or is missing in a
    /// row of history or a pending one.
    pub fn apply<'a>(&self, write: &Rewrite<'a>) -> Result<Labelled<'a>> {
        let mut labelled = Labelled::default();
        for Label { column, time } in self.iter() {
            let mut value = write.new.value(column);
            if let Some(old) = write.old.filter(|_| write.is_put && value.is_null()) {
                value = old.value(column);
                labelled.values.push((column, value));
            }
            let Some(time) = time else { continue };
            let known = write.old.and_then(|old| old.i64(time)).map(Timestamp);
            let is_true = value == Scalar::Bool(true);
            let at = match known {
                Some(known) => write.check_restated(time, known).map(|()| Some(known))?,
                None => write.first_time(column, time, is_true)?,
            };
            let Some(at) = at else { continue };
            check_label_after_row(write.name(time), at, write.time)?;
            labelled.values.push((time, Scalar::Timestamp(at)));
            if known.is_none() || Mutant::CountsLabelsTwice.is_on() {
                labelled.turned_true.push(time);
            }
        }
        Ok(labelled)
    }

    /// Refuses a write that sets another time for a label without reporting the label again: it would correct nothing.
    pub fn check_corrections(&self, write: &Rewrite<'_>, assigns: impl Fn(usize) -> bool) -> Result<()> {
        let is_corrected = |time: &usize| {
            let known = write.old.and_then(|old| old.i64(*time));
            known.is_some() && known != write.new.i64(*time)
        };
        match self
            .iter()
            .filter(|label| !assigns(label.column))
            .filter_map(|label| label.time)
            .find(is_corrected)
        {
            Some(time) => Err(Error::invalid(format!(
                "`{}` already has another time, which never changes",
                write.name(time)
            ))
            .hint("to correct the times of labels, load the rows into a new map")),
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

impl Rewrite<'_> {
    fn name(&self, column: usize) -> &str {
        &self.new.schema().columns()[column].name
    }

    /// Validates the time in a repeated report of a label, which keeps its `known` time.
    fn check_restated(&self, time: usize, known: Timestamp) -> Result<()> {
        let Some(stated) = self.new.i64(time).map(Timestamp).filter(|stated| *stated != known) else {
            return Ok(());
        };
        check_label_not_ahead(self.name(time), stated, self.now.known()?)?;
        check_label_after_row(self.name(time), stated, self.time)
    }

    /// The time of a label that has none so far; none unless this write dates it.
    fn first_time(&self, label: usize, time: usize, is_true: bool) -> Result<Option<Timestamp>> {
        let (label_name, time_name) = (self.name(label), self.name(time));
        // The column became a label after it was set, so nobody knows when that was.
        let was_true = self.old.is_some_and(|old| old.value(label) == Scalar::Bool(true));
        match self.new.i64(time).map(Timestamp) {
            Some(_) if !is_true => Err(time_without_label(label_name)),
            Some(stated) => {
                check_label_not_ahead(time_name, stated, self.now.known()?).map(|()| Some(stated))
            }
            None if !is_true || was_true => Ok(None),
            None if self.is_history => Err(label_without_time(label_name).hint(
                "history needs the time at which a label became known: add the column, or give a label delay",
            )),
            None if self.is_pending => Err(Error::invalid(format!(
                "{}, and the row awaits its replay",
                label_without_time(label_name).message
            ))
            .hint(format!("state `{time_name}`: dated now, the label would count nowhere in the replay"))),
            // The row's own time may be a little ahead of the clock.
            None => {
                let after_row = self.time.map(|time| Timestamp(time.0.saturating_add(1)));
                Ok(after_row.max(Some(self.now.known()?)))
            }
        }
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
        Labels(vec![Label { column: 1, time: None }]).is_labelling(old, new, is_put)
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
