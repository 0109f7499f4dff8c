//! The events by which rolling windows count labels (protocol rules 66 and 94).
//!
//! A *label* is a column whose value becomes known after its row was written, such as `is_fraud`. A *section*
//! is a set of rolling features of another entity than the map's own. One with `on = "is_fraud"` aggregates
//! such labels, for example to count a merchant's chargebacks. Its windows are in another partition, which
//! gets an event when the label turns true, and a *reversal* when the label is taken back.
//!
//! A row stores the times of all changes of its label, and thus the [`Interval`]s in which it was true. The
//! events are a function of the stored row, and a write sends the difference between the events of its old
//! and its new row. So the live windows count the same as a backfill, which derives all events from the
//! stored rows. That needs no record of earlier values, because only an explicit correction can change a
//! value that a label has been counted with.
//!
//! A *series* is one aggregated value of a section's windows. One that was added after a row was written gets
//! that row's labels from the first stage of a backfill, the *seed*, and not from writes.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`. A `Mutant` is a deliberate fault that only
//! the simulator can switch on.

use std::{
    collections::{BTreeMap, BTreeSet},
    iter,
    ops::Range,
};

use embergrid_base::{
    mutant::Mutant,
    row::{Editor, LABELS_SENT, RowRef, Scalar, label::BoolLabel, with_scores},
};
use embergrid_types::{Key, Result, SchemaId, Timestamp};

use super::{Enricher, Rewrite, Section, SectionEvent, Windows, admissions::Admissions};
use crate::{
    expr::{RowInput, StepBudget},
    rolling::{Event, LabelChange, RowId},
};

/// One interval in which a section counts the label of a row.
struct Interval {
    /// The event that the section counts: its entity, the time at which the label turned true, and the
    /// aggregated values.
    counted: SectionEvent,
    /// The time at which the label was taken back, or `None` while it is true.
    until: Option<Timestamp>,
}

impl Interval {
    fn start(&self) -> Timestamp {
        Timestamp(Event(&self.counted.event).time())
    }

    /// Whether this interval of a stored row is `new`, an interval of the row that replaces it.
    fn continues_as(&self, new: &Interval) -> bool {
        match self.until {
            // An interval that has ended is never corrected, even if its entity or values have changed: a
            // second reversal could subtract another label.
            Some(_) => new.counted.section == self.counted.section && new.start() == self.start(),
            None => new.counted == self.counted,
        }
    }

    /// The event that begins the interval or, given `until`, the reversal that ends it then. `key` is that of
    /// the row.
    fn event(&self, key: &Key, sent: &SentTimes, until: Option<Timestamp>) -> SectionEvent {
        let change = LabelChange {
            row: RowId::of(key.packed()).0,
            sent: sent.0.get(&self.counted.section).copied().unwrap_or(0),
            from: self.start().0,
            until: until.map(|until| until.0),
        };
        SectionEvent { event: Event(&self.counted.event).with_label(change), ..self.counted.clone() }
    }

    /// The event that begins the interval, followed by its reversal if it has ended.
    fn events(&self, key: &Key, sent: &SentTimes) -> impl Iterator<Item = SectionEvent> {
        let beginning = self.event(key, sent, None);
        let reversal = self.until.map(|until| self.event(key, sent, Some(until)));
        iter::once(beginning).chain(reversal)
    }
}

/// The hidden column [`LABELS_SENT`]: for the number of each section, the partition time at which a write
/// last sent it a label of the row.
///
/// A reversal carries this time. If the entity's windows were dropped and have begun again since then, they
/// never had the label, and subtract nothing.
struct SentTimes(BTreeMap<u8, i64>);

impl SentTimes {
    /// Each entry is the section's number in one byte, and the time in 8 little-endian bytes.
    const ENTRY_BYTES: usize = 9;

    fn of(row: RowRef<'_>) -> Self {
        let column = row.schema().column(LABELS_SENT);
        let bytes = column.and_then(|column| row.variable_bytes(column)).unwrap_or_default();

        let (entries, _) = bytes.as_chunks::<{ SentTimes::ENTRY_BYTES }>();
        SentTimes(entries.iter().map(|&[section, time @ ..]| (section, i64::from_le_bytes(time))).collect())
    }

    /// Notes that a label is sent to a section now. The time never falls.
    fn raise(&mut self, section: u8, Timestamp(now): Timestamp) {
        let time = self.0.entry(section).or_insert(now);
        *time = now.max(*time);
    }

    /// A packed copy of `row` with these times in its column.
    fn store(&self, row: RowRef<'_>) -> Result<Vec<u8>> {
        let mut bytes = Vec::with_capacity(self.0.len() * Self::ENTRY_BYTES);
        for (section, time) in &self.0 {
            bytes.push(*section);
            bytes.extend(time.to_le_bytes());
        }

        let column = row.schema().require(LABELS_SENT)?;
        with_scores(row.schema(), row.bytes(), &[(column, Scalar::Bytes(&bytes))])
    }
}

impl Enricher {
    /// All events of the labels of a stored row, each reversal after its label. `added`, `failed` and the
    /// errors are those of [`Enricher::events`].
    pub fn label_events(
        &self,
        (key, row): (&Key, RowRef<'_>),
        added: Range<SchemaId>,
        steps: &StepBudget,
        failed: &mut dyn FnMut(usize),
    ) -> Result<Vec<SectionEvent>> {
        if !self.is_labelled(row) {
            return Ok(Vec::new());
        }

        let intervals = self.intervals(key, row, added, steps, &mut |_, _, column| failed(column))?;
        let sent = SentTimes::of(row);
        Ok(intervals.iter().flat_map(|interval| interval.events(key, &sent)).collect())
    }

    /// The events by which a write changes the windows over labels.
    ///
    /// `value` is its packed row after [`Labels::apply`](super::Labels::apply), and gets the hidden column
    /// that a later reversal needs. `failed` gets the column of each feature whose `where` fails.
    ///
    /// # Errors
    /// `invalid` if an expression fails on the row.
    pub fn relabel(
        &self,
        key: &Key,
        write: &Rewrite<'_>,
        value: &mut Vec<u8>,
        failed: &mut dyn FnMut(usize),
    ) -> Result<Vec<SectionEvent>> {
        let row = RowRef::trusted(&self.schema, value)?;
        if !self.is_labelled(row) || write.old.is_some_and(|old| self.has_same_intervals(old, row)) {
            return Ok(Vec::new());
        }

        // If a new row states a time in the future, a later stage of the write replaces that with
        // `write.time`. The events must be those of the row as it will be stored.
        let mut retimed: Option<Vec<u8>> = None;
        if let Some(column) = self.time_column()
            && let Some(time) = write.time.map(Scalar::Timestamp)
            && row.value(column) != time
        {
            retimed = Some(with_scores(&self.schema, row.bytes(), &[(column, time)])?);
        }
        let admitted = RowRef::trusted(&self.schema, retimed.as_deref().unwrap_or(row.bytes()))?;

        let (events, sent) = self.difference(key, write, admitted, failed)?;
        if !events.is_empty() {
            *value = sent.store(row)?;
        }
        Ok(events)
    }

    /// The `bool` label that has fixed the value of the label in `column`, or `None` if that may still
    /// change.
    ///
    /// For example, once `is_fraud` has been true in a row, windows over it may have summed the row's `loss`,
    /// which a reversal must be able to subtract again. A `bool` label is never fixed, because the row keeps
    /// its earlier values.
    pub fn label_that_fixes(&self, row: RowRef<'_>, column: usize) -> Option<BoolLabel> {
        if self.labels.dated(column).is_some() {
            return None;
        }

        for (_, windows, label) in self.labelled(row) {
            if windows.plan.inputs().any(|input| input == column) {
                return Some(label);
            }
        }
        None
    }

    /// Whether an overwrite changes none of the columns from which the intervals of the row's labels follow.
    fn has_same_intervals(&self, old: RowRef<'_>, new: RowRef<'_>) -> bool {
        let labels = self.labels.bools().flat_map(BoolLabel::columns);
        let counted =
            self.labelled(old).flat_map(|(section, windows, _)| self.counted_columns(section, windows, old));

        let mut inputs = labels.chain(self.time_column()).chain(counted);
        inputs.all(|column| !old.differs(&new, column) && old.lacks(column) == new.lacks(column))
    }

    /// The written columns that a section has read for the labels of a row. A series that awaits its seed has
    /// read nothing.
    fn counted_columns(
        &self,
        section: &Section,
        Windows { plan, .. }: &Windows,
        row: RowRef<'_>,
    ) -> BTreeSet<usize> {
        let sent_series = 0..plan.series_upto(self.progress_of(row).sent);
        let inputs = plan.columns_of(sent_series).flat_map(|feature| {
            plan.inputs_of(feature).chain(section.entity_columns()).chain(plan.provenance_inputs())
        });
        self.computed.roots(inputs)
    }

    /// The column of the event time, which all sections of windows share.
    fn time_column(&self) -> Option<usize> {
        self.windows().next().map(|(_, windows)| windows.plan.time)
    }

    /// The events that turn the intervals of the row that `write` replaces into those of `row`. Also returns
    /// the row's [`SentTimes`] once they are sent.
    fn difference(
        &self,
        key: &Key,
        write: &Rewrite<'_>,
        row: RowRef<'_>,
        failed: &mut dyn FnMut(usize),
    ) -> Result<(Vec<SectionEvent>, SentTimes)> {
        let before = match write.old {
            Some(old) if !Mutant::CountsLabelsTwice.is_on() => {
                self.sent_intervals(key, old, &mut |_, _, _| ())?
            }
            _ => Vec::new(),
        };
        // A failed `where` is reported only for an interval that this write begins, so that it counts once.
        let mut after = self.sent_intervals(key, row, &mut |label, from, column| {
            let last_old_change = write.old.and_then(|old| old.i64(label.time));
            if last_old_change.is_none_or(|time| time < from.0) {
                failed(column);
            }
        })?;

        // Pair each old interval with its successor, and send a reversal if it ends now.
        let mut events = Vec::new();
        let mut sent = SentTimes::of(row);
        for old in before {
            let until = match after.iter().position(|new| old.continues_as(new)) {
                Some(index) => after.remove(index).until,
                // A correction has changed its entity or its values. It is taken back from its start, and
                // then sent as a new one.
                None => Some(old.start()),
            };
            if old.until.is_none() && until.is_some() && !Mutant::KeepsReversedLabels.is_on() {
                events.push(old.event(key, &sent, until));
            }
        }

        // The remaining intervals are new.
        for new in after {
            sent.raise(new.counted.section, write.now.known()?);
            events.extend(new.events(key, &sent));
        }
        Ok((events, sent))
    }

    /// Whether a label that some section counts has ever been true in a row.
    fn is_labelled(&self, row: RowRef<'_>) -> bool {
        self.labelled(row).next().is_some()
    }

    /// The sections whose label has ever been true in a row, each with that label.
    fn labelled(&self, row: RowRef<'_>) -> impl Iterator<Item = (&Section, &Windows, BoolLabel)> {
        self.windows().filter_map(move |(section, windows)| {
            let label = windows.on?;
            let has_been_true = !row.is_null(label.time);
            has_been_true.then_some((section, windows, label))
        })
    }

    /// The [intervals](Self::intervals) of a row in the series that it has been sent with. Later series are
    /// left to the seed.
    fn sent_intervals(
        &self,
        key: &Key,
        row: RowRef<'_>,
        failed: &mut dyn FnMut(BoolLabel, Timestamp, usize),
    ) -> Result<Vec<Interval>> {
        let added = SchemaId(0)..self.progress_of(row).sent;
        self.intervals(key, row, added, &StepBudget::for_row(), failed)
    }

    /// The intervals of a row that the series which were added by the schemas `added` count. If the `where`
    /// of a feature fails on an interval, `failed` gets the label, the interval's start, and the feature's
    /// column.
    fn intervals(
        &self,
        key: &Key,
        row: RowRef<'_>,
        added: Range<SchemaId>,
        steps: &StepBudget,
        failed: &mut dyn FnMut(BoolLabel, Timestamp, usize),
    ) -> Result<Vec<Interval>> {
        let schema = &*self.schema;
        let admissions = Admissions::of(row)?;
        let mut intervals = Vec::new();

        for (section, windows, label) in self.labelled(row) {
            let changes = label.stored(row)?;
            let row_time = windows.plan.stated_time(row);
            // The label alternately turns true and false, so every second change begins an interval. These
            // are the times at which the grid came to know those changes.
            let known_times = admissions.times(row, label, &changes).into_iter().step_by(2);

            for ((from, until), known_us) in changes.intervals().zip(known_times) {
                // A row must not count its own label, so the label must be later than the row. Writes ensure
                // that, except for those from before the map had `[rolling]`.
                if from <= row_time {
                    continue;
                }

                // The event reads the row as it was when the label turned true, so rewind the row's labels to
                // then.
                let mut editor = Editor::new(schema, row.bytes())?;
                self.labels.rewind(row, from, &admissions, known_us, &mut editor)?;

                // A write gets here before it has evaluated its computed columns, so evaluate those that the
                // event needs. Their failures are ignored here, because the write counts them later.
                let past_row = windows.computed.apply(schema, key.payload(), &editor.finish()?, drop)?;
                let past_row = RowInput::row(RowRef::trusted(schema, &past_row)?, key.payload(), steps);

                let event =
                    section.event(&past_row, from, &added, &mut |column| failed(label, from, column))?;
                if let Some(counted) = event {
                    intervals.push(Interval { counted, until });
                }
            }
        }
        Ok(intervals)
    }
}
