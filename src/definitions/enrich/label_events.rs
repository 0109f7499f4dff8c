//! The events of labels: one when a label turns true, and a reversal when it is taken back (protocol rules 66
//! and 94).
//!
//! They are a function of the stored row, and a write sends the difference between the events of its two
//! rows. So the live windows, a seed and a replay all count the same. That needs no record of earlier values,
//! because only a correction can change a value that a label has been counted with.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

use embergrid_base::{
    mutant::Mutant,
    row::{Editor, LABELS_SENT, RowRef, Scalar, label::BoolLabel, with_scores},
};
use embergrid_types::{Key, Result, SchemaId, Timestamp};

use super::{Enricher, Rewrite, Section, SectionEvent, Windows, admissions::Admissions};
use crate::{
    expr::{Source, StepBudget},
    rolling::{Event, LabelChange, RowId},
};

/// One interval in which a section counts the label of a row.
struct Interval {
    /// The entity, the time at which the label turned true, and the samples.
    counted: SectionEvent,
    until: Option<Timestamp>,
}

impl Interval {
    fn start(&self) -> Timestamp {
        Timestamp(Event(&self.counted.event).time())
    }

    /// The event that begins it, or else the reversal that ends it at `until`.
    fn event(&self, key: &Key, sent: &SentTimes, until: Option<Timestamp>) -> SectionEvent {
        let change = LabelChange {
            row: RowId::of(key.packed()).0,
            sent: sent.0.get(&self.counted.section).copied().unwrap_or(0),
            from: self.start().0,
            until: until.map(|until| until.0),
        };
        SectionEvent { event: Event(&self.counted.event).with_label(change), ..self.counted.clone() }
    }

    fn events(&self, key: &Key, sent: &SentTimes) -> impl Iterator<Item = SectionEvent> {
        [None].into_iter().chain(self.until.map(Some)).map(|until| self.event(key, sent, until))
    }
}

/// The column [`LABELS_SENT`]: for each section, the partition time at which a write last sent it a label of
/// the row.
struct SentTimes(BTreeMap<u8, i64>);

impl SentTimes {
    fn of(row: RowRef<'_>) -> Self {
        let bytes =
            row.schema().column(LABELS_SENT).and_then(|at| row.variable_bytes(at)).unwrap_or_default();
        let unpack = |&[section, time @ ..]: &[u8; 9]| (section, i64::from_le_bytes(time));
        SentTimes(bytes.as_chunks().0.iter().map(unpack).collect())
    }

    fn raise(&mut self, section: u8, Timestamp(now): Timestamp) {
        self.0.entry(section).and_modify(|time| *time = now.max(*time)).or_insert(now);
    }

    fn store(&self, row: RowRef<'_>) -> Result<Vec<u8>> {
        let bytes = Vec::from_iter(
            self.0.iter().flat_map(|(section, time)| [*section].into_iter().chain(time.to_le_bytes())),
        );
        with_scores(row.schema(), row.bytes(), &[(row.schema().require(LABELS_SENT)?, Scalar::Bytes(&bytes))])
    }
}

impl Enricher {
    /// The events of the labels of a stored row, each reversal after its label. `added`, `failed` and the
    /// errors are those of [`Enricher::events`].
    pub fn label_events(
        &self,
        (key, row): (&Key, RowRef<'_>),
        added: Range<SchemaId>,
        steps: &StepBudget,
        failed: &mut dyn FnMut(usize),
    ) -> Result<Vec<SectionEvent>> {
        if self.labelled(row).next().is_none() {
            return Ok(Vec::new());
        }
        let intervals = self.intervals((key, row), added, steps, &mut |_, _, column| failed(column))?;
        let sent = SentTimes::of(row);
        Ok(intervals.iter().flat_map(|interval| interval.events(key, &sent)).collect())
    }

    /// The events by which a write changes the windows over labels. `value` is its packed row with the labels
    /// [settled](super::Labels::apply), and gets the hidden column that a later reversal needs.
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
        if self.labelled(row).next().is_none()
            || write.old.is_some_and(|old| self.has_same_intervals(old, row))
        {
            return Ok(Vec::new());
        }

        // The time of a new row that is in the future is replaced only when the row is admitted.
        let time = self.time_column().zip(write.time.map(Scalar::Timestamp));
        let replaced = time.filter(|(at, time)| row.value(*at) != *time);
        let admitted = replaced.map(|time| with_scores(&self.schema, value, &[time])).transpose()?;
        let admitted = RowRef::trusted(&self.schema, admitted.as_deref().unwrap_or(row.bytes()))?;
        let (events, sent) = self.difference(key, (write.old, write.now), admitted, failed)?;
        if !events.is_empty() {
            *value = sent.store(row)?;
        }
        Ok(events)
    }

    /// The `on` label that has fixed the label in `column`, such as a loss: it has been true in the row, and
    /// its windows read that column. None if the column may still change, as a `bool` label always may.
    pub fn label_that_fixes(&self, row: RowRef<'_>, column: usize) -> Option<BoolLabel> {
        if self.labels.dated(column).is_some() {
            return None;
        }

        let mut sections = self.labelled(row);
        sections.find(|(_, windows, _)| windows.plan.inputs().any(|input| input == column)).map(|(.., on)| on)
    }

    /// Whether an overwrite leaves all columns as they are from which the intervals of its labels follow.
    fn has_same_intervals(&self, old: RowRef<'_>, new: RowRef<'_>) -> bool {
        let labels = self.labels.bools().flat_map(BoolLabel::columns);
        let counted =
            self.labelled(old).flat_map(|(section, windows, _)| self.counted_columns(section, windows, old));
        let mut inputs = labels.chain(self.time_column()).chain(counted);
        inputs.all(|at| !old.differs(&new, at) && old.lacks(at) == new.lacks(at))
    }

    /// The written columns that a section has read for the labels of a row. A series that awaits its seed has
    /// read nothing.
    fn counted_columns(
        &self,
        section: &Section,
        Windows { plan, .. }: &Windows,
        row: RowRef<'_>,
    ) -> BTreeSet<usize> {
        let features = plan.columns_of(0..plan.series_upto(self.progress_of(row).sent));
        let inputs = |at| plan.sources(at).chain(section.entity_columns()).chain(plan.origin_inputs());
        self.computed.roots(features.flat_map(inputs))
    }

    fn time_column(&self) -> Option<usize> {
        self.windows().next().map(|(_, windows)| windows.plan.time)
    }

    /// The events that turn the intervals of the replaced row into those of `row`.
    fn difference(
        &self,
        key: &Key,
        (stored, now): (Option<RowRef<'_>>, Timestamp),
        row: RowRef<'_>,
        failed: &mut dyn FnMut(usize),
    ) -> Result<(Vec<SectionEvent>, SentTimes)> {
        // The series that the row has not been sent with are left to the seed.
        let intervals = |row: RowRef<'_>, failed: &mut dyn FnMut(BoolLabel, Timestamp, usize)| {
            self.intervals(
                (key, row),
                SchemaId(0)..self.progress_of(row).sent,
                &StepBudget::for_row(),
                failed,
            )
        };
        let replaced = stored.filter(|_| !Mutant::CountsLabelsTwice.is_on());
        let before = replaced.map_or(Ok(Vec::new()), |old| intervals(old, &mut |_, _, _| ()))?;
        let mut after = intervals(row, &mut |label, from, column| {
            if stored.and_then(|old| old.i64(label.time)) < Some(from.0) {
                failed(column);
            }
        })?;
        let mut events = Vec::new();
        let mut sent = SentTimes::of(row);
        for old in before {
            // An interval that has ended is never corrected: a second reversal could subtract another label.
            let is_same = |new: &mut Interval| match old.until {
                Some(_) => (new.counted.section, new.start()) == (old.counted.section, old.start()),
                None => new.counted == old.counted,
            };
            // A corrected interval is taken back from its start, and then sent as a new one.
            let until = after.extract_if(.., is_same).next().map_or(Some(old.start()), |new| new.until);
            if old.until.is_none() && until.is_some() && !Mutant::KeepsReversedLabels.is_on() {
                events.push(old.event(key, &sent, until));
            }
        }
        for new in after {
            sent.raise(new.counted.section, now.known()?);
            events.extend(new.events(key, &sent));
        }
        Ok((events, sent))
    }

    /// The sections whose label has ever been true in a row.
    fn labelled(&self, row: RowRef<'_>) -> impl Iterator<Item = (&Section, &Windows, BoolLabel)> {
        self.windows().filter_map(move |(section, windows)| {
            Some((section, windows, windows.on.filter(|label| !row.is_null(label.time))?))
        })
    }

    /// The intervals of a row that the series in `added` count. `failed` gets the label and the start of an
    /// interval, and the column of a feature whose `where` fails on it.
    fn intervals(
        &self,
        (key, row): (&Key, RowRef<'_>),
        added: Range<SchemaId>,
        steps: &StepBudget,
        failed: &mut dyn FnMut(BoolLabel, Timestamp, usize),
    ) -> Result<Vec<Interval>> {
        let schema = &*self.schema;
        let admissions = Admissions::of(row)?;
        let mut intervals = Vec::new();

        for (section, windows, label) in self.labelled(row) {
            // A label that is older than `[rolling]` was never checked, and a row must not count its own
            // label.
            let changes = label.stored(row)?;
            let created = windows.plan.stated_time(row);
            let admitted = admissions.times(row, label, &changes).into_iter().step_by(2);
            for ((from, until), known_us) in
                changes.intervals().zip(admitted).filter(|((from, _), _)| *from > created)
            {
                let mut editor = Editor::new(schema, row.bytes())?;
                self.labels.rewind(row, from, (&admissions, known_us), &mut editor)?;
                // A write finds its events before it computes its columns, and counts their errors then.
                let then = windows.computed.apply(schema, key.payload(), &editor.finish()?, drop)?;
                let then = Source::row(RowRef::trusted(schema, &then)?, key.payload(), steps);
                let counted =
                    section.event(&then, from, &added, &mut |column| failed(label, from, column))?;
                intervals.extend(counted.map(|counted| Interval { counted, until }));
            }
        }
        Ok(intervals)
    }
}
