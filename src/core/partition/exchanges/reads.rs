//! Answers to the context reads of other partitions (protocol rules 59 to 61, 92 and 93).

use embergrid_base::{
    mutant::Mutant,
    row::{Editor, RowRef, Scalar, enrichment::ContextStatus},
};
use embergrid_definitions::{
    enrich::{Enricher, Section, Windows},
    expr::{Source, StepBudget},
    rolling::WindowState,
};
use embergrid_types::{KeyRef, PartitionId, Turn};

use super::{Exchanges, mark::Mark};
use crate::{
    partition::{
        commit::positions::Positions,
        delivery::{pending::Values, turns::Arrival},
        draft::text_bytes,
        messages::{
            effect::Effect,
            exchange::{Exchange, Read},
        },
        replica::window_states::window_state_in,
        replication::phase::Phase,
    },
    store::Record,
};

impl<'a> Exchanges<'a> {
    /// Answers a read, or holds it until its turn. It waits for no lock and appends no entry.
    pub(crate) fn handle_read(&mut self, from: PartitionId, mut read: Box<Read>, effects: &mut Vec<Effect>) {
        if self.may_be_delivered(from, &read) {
            return;
        }
        let (Some(turn), id) = (read.turn, read.id) else {
            self.answer_read(from, &mut read, effects);
            return;
        };
        if let Some(row) = self.log.maintenance.in_flight.turns.kept_answer(turn, id) {
            effects.push(Effect::exchange(from, Exchange::Values { id, row }));
        } else if self.readable_section(&read).is_some() {
            self.take_turn(turn, Arrival::Read(from, read), effects);
            if self.log.maintenance.in_flight.turns.is_held(turn) {
                effects.push(Effect::exchange(from, Exchange::Held(id)));
            }
        }
    }

    /// Lets the reads go on that wait for this turn.
    pub(crate) fn handle_skip(&mut self, turn: Turn, effects: &mut Vec<Effect>) {
        self.take_turn(turn, Arrival::Skip, effects);
    }

    /// Whether a later delivery of its source has overtaken a read, and may have brought its event. If not, a
    /// repeat will show that.
    fn may_be_delivered(&self, from: PartitionId, read: &Read) -> bool {
        let mark = || Positions(&self.log).get::<Mark>(read.map.marks(), from.0.into());
        read.announcement.as_ref().is_some_and(|event| mark().may_cover(event.earliest))
            && !Mutant::AnnouncesAfterDelivery.is_on()
    }

    /// Takes the message for a turn, and answers the reads that are due. One that gets no answer keeps its
    /// turn for its repeat.
    fn take_turn(&mut self, turn: Turn, arrival: Arrival, effects: &mut Vec<Effect>) {
        let in_flight = &mut self.log.maintenance.in_flight;
        let now_us = self.log.env.now.mono_us;
        in_flight.schedule_sweep(now_us);
        let mut first = in_flight.turns.arrive(turn, arrival, now_us).map(|arrival| (turn, arrival));
        while let Some((due, arrival)) =
            first.take().or_else(|| self.log.maintenance.in_flight.turns.pop_due(turn))
        {
            let has_passed = match arrival {
                Arrival::Read(from, mut read) => self.answer_read(from, &mut read, effects),
                Arrival::Skip => true,
            };
            if has_passed {
                self.log.maintenance.in_flight.turns.pass(due);
            }
        }
    }

    /// The section of a read; none unless this primary has a lease, and knows the reader's schema.
    #[inline]
    fn readable_section(&self, read: &Read) -> Option<(&'a Enricher, &'a Section)> {
        let is_leased = !matches!(self.log.phase, Phase::TakingOver { .. })
            && self.log.state.store.leased(self.log.env.now.mono_us);
        let enricher = self.view.maps.get(&read.map)?.enricher.as_deref()?;
        let section = enricher.section(read.id.section)?;
        (is_leased && enricher.schema.id() >= read.schema && self.view.check_not_restoring(read.map).is_ok())
            .then_some((enricher, section))
    }

    /// Answers a read from the committed state and the pending events. Returns false if it cannot now.
    fn answer_read(&mut self, from: PartitionId, read: &mut Read, effects: &mut Vec<Effect>) -> bool {
        let Some((enricher, section)) = self.readable_section(read) else { return false };
        let store = &self.log.state.store;
        let in_flight = &mut self.log.maintenance.in_flight;
        let now_us = self.log.env.now.mono_us;
        let record = store.read(section.table(), store.hash(read.key.packed()), read.key.packed());
        // A lookup cannot wait for the removal of an overdue row, and treats it as removed already (rule
        // 108).
        let record = record.filter(|row| !store.is_overdue(section.table(), row));
        if let Some(bytes) = excess_bytes(section, record.as_ref(), read) {
            effects.push(Effect::exchange(from, Exchange::TooLong(read.id, bytes)));
            return true;
        }

        let turn_without_event = read.turn.filter(|_| read.announcement.is_none());
        let answer = match section.windows().filter(|_| read.counts_pending) {
            Some(windows) => {
                in_flight.schedule_sweep(now_us);
                let committed = (windows, window_state_in(record.as_ref()));
                in_flight.pending.read((from, read), committed, now_us, |read, state| {
                    values(enricher, section, Some(state.0), read)
                })
            }
            None => Some(values(enricher, section, record.as_ref().map(Record::value), read)),
        };
        let Some(row) = answer else { return false };
        if let Some(turn) = turn_without_event {
            in_flight.turns.keep_answer(turn, read.id, row.clone());
        }
        effects.push(Effect::exchange(from, Exchange::Values { id: read.id, row }));
        true
    }
}

/// The bytes that a lookup would copy from a row, if they are more than the read allows.
fn excess_bytes(section: &Section, record: Option<&Record>, read: &Read) -> Option<usize> {
    let row = record?.value();
    if row.len() <= read.max_bytes || section.windows().is_some() {
        return None;
    }
    let bytes = text_bytes(&section.read(Some(row), read.at, read.ready, None)?.values());
    (bytes > read.max_bytes).then_some(bytes)
}

/// The values of a section, as a packed row. It has a status only if windows over labels have lost a value
/// (protocol rule 94).
fn values(enricher: &Enricher, section: &Section, record: Option<&[u8]>, read: &Read) -> Values {
    let steps = StepBudget::for_row();
    let source = read.row.as_ref().and_then(|row| {
        let key = KeyRef::from_packed(row.key()).ok()?;
        Some(Source::row(RowRef::trusted(&enricher.schema, row.value()).ok()?, key, &steps))
    });
    let known = section.read(record, read.at, read.ready, source.as_ref())?;
    let known = known.values();
    let mut row = Editor::blank(&enricher.schema);
    row.set_known(section.columns(), &known).ok()?;
    if let Some(Windows { plan, on: Some(_), .. }) = section.windows()
        && known.len() < plan.columns().len()
        && plan.lacks_labels(WindowState(record.unwrap_or_default()), plan.series_upto(read.ready), read.at)
    {
        row.set(enricher.context?.status, Scalar::Str(&ContextStatus::Missed(&section.name).text())).ok()?;
    }
    row.finish().ok().map(Into::into)
}
