//! Answers to the context reads of other partitions (protocol rules 59 to 61, 92 and 93).
//!
//! A write's *context* is the values that it needs from other partitions. Before the write is scored, it
//! reads each *section* of them from the partition that has the record. That is the *window state* of another
//! entity, which summarizes its recent events, or a row or a window state of another map for a *lookup*. The
//! primary of that partition answers here, under its lease. A read waits for no lock and appends no log
//! entry. If the primary cannot answer now, it ignores the read, and the sender repeats it.
//!
//! Two mechanisms let concurrent writes count each other in a window state:
//! - A read may *announce* the event of its own write. Later reads count that event, although it is delivered
//!   only after the write has committed.
//! - A read may have a *rank* among the rows of its batch that share the window state. It is held until the
//!   lower ranks have passed, so each row counts exactly those before it.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`. A `Mutant` is a deliberate fault that only
//! the simulator can switch on.

use embergrid_base::{
    mutant::Mutant,
    row::{Editor, RowRef, Scalar, enrichment::ContextStatus},
};
use embergrid_definitions::{
    enrich::{Enricher, NamedWindows, Section, Windows, WindowsLookup},
    expr::{RowInput, StepBudget},
    rolling::WindowState,
};
use embergrid_types::{BatchRank, KeyRef, Now, PartitionId};

use super::{Exchanges, watermark::DeliveryWatermark};
use crate::{
    partition::{
        commit::positions::Positions,
        delivery::{announced::Values, ranks::Arrival},
        draft::text_bytes,
        messages::{
            effect::Effect,
            exchange::{Exchange, Read},
        },
        replica::window_states::window_state_in,
        replication::phase::Phase,
        write::expired_events::read_coverage,
    },
    store::{Record, Writer},
};

impl<'a> Exchanges<'a> {
    /// Answers a read, or holds it until the lower ranks of its batch have passed.
    pub(crate) fn handle_read(&mut self, from: PartitionId, mut read: Box<Read>, effects: &mut Vec<Effect>) {
        if self.may_be_delivered(from, &read) {
            return;
        }
        let Some(batch_rank) = read.batch_rank else {
            self.answer_read(from, &mut read, effects);
            return;
        };

        // A repeat gets the first answer, because a new one would count later rows of the batch.
        let id = read.id;
        if let Some(row) = self.log.maintenance.in_flight.ranks.kept_answer(batch_rank, id) {
            effects.push(Effect::exchange(from, Exchange::Values { id, row }));
            return;
        }
        if self.readable_section(&read).is_none() {
            return;
        }

        // The sender is told if its read is held. That restarts its deadline, so that waiting does not cost
        // it the values.
        self.take_rank(batch_rank, Arrival::Read(from, read), effects);
        if self.log.maintenance.in_flight.ranks.is_held(batch_rank) {
            effects.push(Effect::exchange(from, Exchange::Held(id)));
        }
    }

    /// Handles the notice that no read will come for a rank, and answers the reads that have waited for it.
    pub(crate) fn handle_skip(&mut self, batch_rank: BatchRank, effects: &mut Vec<Effect>) {
        self.take_rank(batch_rank, Arrival::Skip, effects);
    }

    /// Whether a later delivery from the same partition has overtaken a read, and may have brought the event
    /// that the read announces.
    ///
    /// Such a read is ignored, because its event would count twice. If the write is in fact still waiting, it
    /// repeats the read with a new position in its log.
    fn may_be_delivered(&self, from: PartitionId, read: &Read) -> bool {
        let Some(announcement) = &read.announcement else { return false };
        let watermark =
            Positions(&self.log).get::<DeliveryWatermark>(read.map.delivery_watermarks(), from.0.into());
        watermark.may_cover(announcement.earliest) && !Mutant::AnnouncesAfterDelivery.is_on()
    }

    /// Puts the message for a rank into the reorder buffer, and handles all messages of its batch that are
    /// due then.
    fn take_rank(&mut self, batch_rank: BatchRank, arrival: Arrival, effects: &mut Vec<Effect>) {
        let in_flight = &mut self.log.maintenance.in_flight;
        let now_us = self.log.env.now.mono_us;
        in_flight.schedule_sweep(now_us);

        if let Some(arrival) = in_flight.ranks.arrive(batch_rank, arrival, now_us) {
            self.handle_due(batch_rank, arrival, effects);
        }
        while let Some((due, arrival)) = self.log.maintenance.in_flight.ranks.pop_due(batch_rank) {
            self.handle_due(due, arrival, effects);
        }
    }

    /// Handles a message whose rank is due, and lets the next rank follow. If a read gets no answer now, the
    /// next rank goes on waiting for its repeat.
    fn handle_due(&mut self, batch_rank: BatchRank, arrival: Arrival, effects: &mut Vec<Effect>) {
        let has_passed = match arrival {
            Arrival::Read(from, mut read) => self.answer_read(from, &mut read, effects),
            Arrival::Skip => true,
        };
        if has_passed {
            self.log.maintenance.in_flight.ranks.pass(batch_rank);
        }
    }

    /// The section that a read asks for, with the enricher (the compiled context) of its map. `None` if this
    /// primary cannot answer now: it has no lease, it does not know the reader's schema yet, or the map is
    /// being restored.
    #[inline]
    fn readable_section(&self, read: &Read) -> Option<(&'a Enricher, &'a Section)> {
        let is_leased = !matches!(self.log.phase, Phase::TakingOver { .. })
            && self.log.state.store.leased(self.log.env.now.mono_us);
        let enricher = self.view.maps.get(&read.map)?.enricher.as_deref()?;
        let section = enricher.section(read.id.section)?;

        let is_readable = is_leased
            && enricher.schema.id() >= read.schema
            && self.view.check_not_restoring(read.map).is_ok();
        is_readable.then_some((enricher, section))
    }

    /// Answers a read from the committed state and the announced events. Returns false if it cannot now.
    fn answer_read(&mut self, from: PartitionId, read: &mut Read, effects: &mut Vec<Effect>) -> bool {
        let Some((enricher, section)) = self.readable_section(read) else { return false };
        let store = &self.log.state.store;
        let in_flight = &mut self.log.maintenance.in_flight;
        let now_us = self.log.env.now.mono_us;

        // An overdue row should have expired before this primary got its lease. A lookup cannot wait for its
        // removal, and treats it as removed already (rule 108).
        let record = store.read(section.table(), store.hash(read.key.packed()), read.key.packed());
        let record = record.filter(|row| !store.is_overdue(section.table(), row));

        // For long values the write first has to reserve memory, and then reads again (rule 111).
        if let Some(bytes) = excess_bytes(section, record.as_ref(), read) {
            effects.push(Effect::exchange(from, Exchange::TooLong(read.id, bytes)));
            return true;
        }

        // Answering takes the announcement out of the read.
        let announces_event = read.announcement.is_some();
        let answer = if let Some(windows) = section.windows()
            && read.counts_announced
        {
            in_flight.schedule_sweep(now_us);
            let committed = window_state_in(record.as_ref());
            in_flight.announced.read(from, read, windows, committed, now_us, |read, state| {
                section_values(enricher, section, Some(state.0), read)
            })
        } else if let Some(lookup) = section.windows_lookup() {
            look_up_windows(
                enricher,
                lookup,
                record.as_ref().map(Record::value),
                read,
                store,
                self.log.env.now,
            )
        } else {
            Some(section_values(enricher, section, record.as_ref().map(Record::value), read))
        };
        let Some(row) = answer else { return false };

        // An announced event keeps the answer for repeats of its read. Without one, the reorder buffer has
        // to.
        if let Some(batch_rank) = read.batch_rank
            && !announces_event
        {
            in_flight.ranks.keep_answer(batch_rank, read.id, row.clone());
        }
        effects.push(Effect::exchange(from, Exchange::Values { id: read.id, row }));
        true
    }
}

/// The bytes of text that a lookup would copy from a row, if they are more than the read allows.
fn excess_bytes(section: &Section, record: Option<&Record>, read: &Read) -> Option<usize> {
    let row = record?.value();
    if row.len() <= read.max_bytes || section.windows().is_some() {
        return None;
    }

    let looked_up = section.read(Some(row), read.at, read.ready, None)?;
    let bytes = text_bytes(&looked_up.values());
    (bytes > read.max_bytes).then_some(bytes)
}

/// Evaluates a lookup on the committed window state of another map, which is `record`. The result is like
/// that of [`section_values`]. Returns `None` if this primary cannot tell yet, so that the read is repeated.
fn look_up_windows(
    enricher: &Enricher,
    lookup: &WindowsLookup,
    record: Option<&[u8]>,
    read: &Read,
    store: &Writer,
    now: Now,
) -> Option<Values> {
    let coverage = read_coverage(&store.reader(), &lookup.windows, || now.mono_us).ok()?;
    let time = if lookup.has_event_time && !Mutant::LookupIgnoresEventTime.is_on() {
        read.at
    } else {
        NamedWindows::present(record, now.wall.known().ok()?)
    };

    let mut row = Editor::blank(&enricher.schema);
    match lookup.read(record, time, &coverage, &mut row) {
        Ok(true) => Some(row.finish().ok().map(Into::into)),
        // The read is too late, or its values do not fit into a row, so it is missed.
        Ok(false) | Err(_) => Some(None),
    }
}

/// Evaluates a section on its `record`, which is a packed window state or a looked-up row. The result is a
/// packed row of the reader's map, in which only the columns of the section are set. `None` if the read is
/// missed.
fn section_values(enricher: &Enricher, section: &Section, record: Option<&[u8]>, read: &Read) -> Values {
    // The read brings the written row along if the section compares its values with those of earlier events.
    let steps = StepBudget::for_row();
    let source = read.row.as_ref().and_then(|written| {
        let key = KeyRef::from_packed(written.key()).ok()?;
        let row = RowRef::trusted(&enricher.schema, written.value()).ok()?;
        Some(RowInput::row(row, key, &steps))
    });
    let features = section.read(record, read.at, read.ready, source.as_ref())?;
    let known = features.values();

    let mut row = Editor::blank(&enricher.schema);
    row.set_known(section.columns(), &known).ok()?;

    // A window over labels loses a value if it needs labels that the window state no longer keeps
    // individually (rule 94). Only in that case does the answer have a status, which reports the section as
    // missed.
    if let Some(Windows { plan, on: Some(_), .. }) = section.windows()
        && known.len() < plan.columns().len()
        && plan.lacks_labels(WindowState(record.unwrap_or_default()), plan.series_upto(read.ready), read.at)
    {
        row.set(enricher.context?.status, Scalar::Str(&ContextStatus::Missed(&section.name).text())).ok()?;
    }
    row.finish().ok().map(Into::into)
}
