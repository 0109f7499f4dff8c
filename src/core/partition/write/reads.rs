//! The context reads of one write: their messages, repeats and deadlines (protocol rules 59, 60, 92, 93 and
//! 111).

use std::mem;

use embergrid_base::row::MAX_ROW_BYTES;
use embergrid_definitions::{
    enrich::{Enricher, Incident, Section, SectionEvent},
    rolling::RowId,
};
use embergrid_types::{CatalogVersion, Epoch, Generation, Key, SchemaId, Timestamp, Turn, WindowKey};
use smallvec::SmallVec;

use super::{
    operation::{Operation, Write},
    refresh::Refresh,
};
use crate::{
    partition::{
        commit::log_writer::LogWriter,
        messages::{
            effect::Effect,
            exchange::{Announcement, Exchange, Read, ReadId},
        },
        request::OpId,
    },
    store::Record,
};

/// A read is sent about this many times within the deadline.
const ATTEMPTS: u64 = 4;
/// The bounds of the pause between two attempts, in microseconds.
const MIN_PAUSE_US: u64 = 1_000;
const MAX_PAUSE_US: u64 = 250_000;
/// A write waits for its turns for as long as the map's deadline, within these bounds in microseconds.
const MIN_TURN_WAIT_US: u64 = 1_000_000;
const MAX_TURN_WAIT_US: u64 = 3_000_000;
/// The bytes of texts that a lookup may copy without a reservation.
const SHORT_VALUES_BYTES: usize = 8 << 10;
/// The longest wait of a write for the memory of longer values, in microseconds.
const MAX_MEMORY_WAIT_US: u64 = 3_000_000;

pub(super) type OpenReads = SmallVec<[OpenRead; 3]>;

/// A read without an answer.
#[derive(Debug)]
pub(super) struct OpenRead {
    pub(super) section: u8,
    key: Key,
    purpose: Purpose,
    /// Whether its target has not responded to the last attempt.
    is_unacknowledged: bool,
    /// The bytes of looked-up texts that the write has memory for.
    max_bytes: usize,
    /// The bytes that the target has reported instead of the values, until they are reserved.
    needed_bytes: Option<usize>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Purpose {
    Read,
    Announce,
    Both,
}

impl OpenRead {
    pub(super) fn new(section: u8, key: Key) -> Self {
        OpenRead {
            section,
            key,
            purpose: Purpose::Read,
            is_unacknowledged: false,
            max_bytes: SHORT_VALUES_BYTES,
            needed_bytes: None,
        }
    }

    /// Whether a turn is for the window state that it reads.
    pub(super) fn takes(&self, turn: &Turn) -> bool {
        turn.window == WindowKey::of(self.section, &self.key)
    }

    fn only_announces(&self) -> bool {
        self.purpose == Purpose::Announce
    }
}

/// Has the reads of a new row carry its events. An event for an entity that the row does not read gets a
/// message of its own.
pub(super) fn announce(reads: &mut OpenReads, enricher: &Enricher, events: &[SectionEvent]) {
    for event in
        events.iter().filter(|event| enricher.section(event.section).is_some_and(Section::counts_rows))
    {
        match reads.iter_mut().find(|read| read.section == event.section && read.key == event.entity) {
            Some(read) => read.purpose = Purpose::Both,
            None => reads.push(OpenRead {
                purpose: Purpose::Announce,
                ..OpenRead::new(event.section, event.entity.clone())
            }),
        }
    }
}

/// The reads of one write.
#[derive(Debug)]
pub(super) struct Reads {
    pub(super) open: OpenReads,
    /// The sections that have answered without values.
    pub(super) missed: SmallVec<[u8; 4]>,
    began: (Generation, Epoch),
    catalog: CatalogVersion,
    /// The event time of the row.
    pub(super) at: Timestamp,
    ready: SchemaId,
    /// When the open reads are missed.
    pub(super) until_us: u64,
    /// When the write stops waiting for its turns; none once it has, and if it has no turns.
    overdue_us: Option<u64>,
    /// When the write stops waiting for memory; none until a read has needed some.
    memory_until_us: Option<u64>,
    /// Whether a turn was still open then.
    pub(super) is_unordered: bool,
    /// The columns that an overwrite takes; none for a new row, which takes all.
    pub(super) refresh: Option<Box<Refresh>>,
}

impl Reads {
    /// The reads of a row whose event time is `at`; none if there are none.
    pub(super) fn of(
        enricher: &Enricher,
        open: OpenReads,
        at: Option<Timestamp>,
        log: &LogWriter<'_>,
        op: &Operation,
    ) -> Option<Box<Self>> {
        let env = log.env;
        let now_us = log.env.now.mono_us;
        // Half of a request's time is left for the reads themselves.
        let left_us = op.request.deadline_us.unwrap_or(u64::MAX).saturating_sub(now_us);
        let overdue_us =
            now_us + enricher.deadline_us.clamp(MIN_TURN_WAIT_US, MAX_TURN_WAIT_US).min(left_us / 2);
        (!open.is_empty()).then(|| {
            Box::new(Reads {
                open,
                missed: SmallVec::new(),
                refresh: None,
                is_unordered: false,
                memory_until_us: None,
                began: (env.configuration.generation, env.configuration.epoch),
                catalog: log.head.catalog,
                at: at.unwrap_or(Timestamp(0)),
                ready: enricher.progress.filled,
                until_us: deadline_us(enricher, op, now_us),
                overdue_us: (!op.request.turns.is_empty()).then_some(overdue_us),
            })
        })
    }

    /// Sends the open reads of the operation `id`. Returns the time of the next attempt, or their deadline.
    pub(super) fn send(
        &mut self,
        (id, op): (OpId, &Operation),
        write: &Write,
        enricher: &Enricher,
        log: &LogWriter<'_>,
        effects: &mut Vec<Effect>,
    ) -> u64 {
        let request = &*op.request;
        let now_us = log.env.now.mono_us;
        if self.overdue_us.take_if(|overdue_us| *overdue_us <= now_us).is_some() && !request.turns.is_empty()
        {
            self.is_unordered = true;
            effects.push(Effect::Incident(write.map.map.clone(), Incident::UnorderedWrite));
        }
        let announcement = |event: &SectionEvent| Announcement {
            row: RowId::of(request.key.packed()),
            tenure: log.head.tenure,
            earliest: log.next_position(),
            event: event.event.clone(),
        };
        effects.extend(self.open.iter_mut().filter(|open| open.needed_bytes.is_none()).map(|open| {
            let section = open.section;
            let only_announces = open.only_announces();
            let windows = enricher.section(section).and_then(Section::windows);
            let needs_row = !only_announces && windows.is_some_and(|windows| windows.plan.needs_row());
            let event = write
                .outgoing
                .events
                .iter()
                .find(|event| open.purpose != Purpose::Read && event.section == section);
            let read = Box::new(Read {
                id: ReadId {
                    began: self.began,
                    catalog: self.catalog,
                    operation: id.0,
                    section,
                    only_announces,
                },
                map: enricher.map,
                schema: enricher.schema.id(),
                key: open.key.clone(),
                at: self.at,
                ready: self.ready,
                row: needs_row.then(|| Record::of(request.key.packed(), &write.value)),
                counts_pending: op.policy.stores,
                announcement: event.map(announcement),
                turn: request.turns.iter().copied().find(|turn| open.takes(turn)),
                is_overdue: self.overdue_us.is_none(),
                max_bytes: open.max_bytes,
            });
            let is_repeat = mem::replace(&mut open.is_unacknowledged, true);
            Effect::Exchange {
                to: enricher.partition_of(&open.key),
                message: Exchange::Read(read),
                is_repeat,
            }
        }));
        let pause_us = (enricher.deadline_us / ATTEMPTS).clamp(MIN_PAUSE_US, MAX_PAUSE_US);
        self.until_us.min(now_us + pause_us).min(self.overdue_us.unwrap_or(u64::MAX))
    }

    /// The index of the open read with this id.
    pub(super) fn find(&self, id: ReadId) -> Option<usize> {
        let is_meant =
            |open: &OpenRead| (open.section, open.only_announces()) == (id.section, id.only_announces);
        self.open.iter().position(is_meant).filter(|_| (self.began, self.catalog) == (id.began, id.catalog))
    }

    /// Restarts the deadline, because a target holds a read until its turn.
    pub(super) fn note_held(&mut self, id: ReadId, enricher: &Enricher, op: &Operation, now_us: u64) {
        if let Some(index) = self.find(id).filter(|_| self.overdue_us.is_some()) {
            self.open[index].is_unacknowledged = false;
            self.until_us = self.until_us.max(deadline_us(enricher, op, now_us));
        }
    }

    /// Records that the values of a read need memory, and extends the deadline for that wait. Returns false
    /// for a late or repeated answer.
    pub(super) fn note_too_long(&mut self, id: ReadId, bytes: usize, op: &Operation, now_us: u64) -> bool {
        let Some(index) = self.find(id) else { return false };
        let open = &mut self.open[index];
        if bytes <= open.max_bytes || open.needed_bytes.is_some() {
            return false;
        }
        open.needed_bytes = Some(bytes.min(MAX_ROW_BYTES));
        open.is_unacknowledged = false;

        // Half of a request's time is left for the rest of the write.
        let left_us = op.request.deadline_us.unwrap_or(u64::MAX).saturating_sub(now_us);
        let memory_until_us =
            *self.memory_until_us.get_or_insert(now_us + MAX_MEMORY_WAIT_US.min(left_us / 2));
        self.until_us = self.until_us.max(memory_until_us);
        true
    }

    /// The bytes of the values that wait for memory.
    pub(super) fn needed_bytes(&self) -> usize {
        self.open.iter().filter_map(|open| open.needed_bytes).sum()
    }

    /// Records that the needed bytes are reserved. The reads are sent again, with a new deadline.
    pub(super) fn note_reserved(&mut self, enricher: &Enricher, op: &Operation, now_us: u64) {
        for open in &mut self.open {
            if let Some(bytes) = open.needed_bytes.take() {
                open.max_bytes = bytes;
            }
        }
        self.until_us = deadline_us(enricher, op, now_us);
    }

    /// Whether a read waits for its target, and not for memory.
    pub(super) fn awaits_answer(&self) -> bool {
        self.open.iter().any(|open| open.needed_bytes.is_none())
    }

    /// Whether a section is unanswered, or has answered without values.
    pub(super) fn has_missed(&self, section: &Section) -> bool {
        self.missed.contains(&section.number)
            || self.open.iter().any(|open| open.section == section.number && !open.only_announces())
    }
}

/// The deadline of reads that begin now.
fn deadline_us(enricher: &Enricher, op: &Operation, now_us: u64) -> u64 {
    now_us.saturating_add(enricher.deadline_us).min(op.request.deadline_us.unwrap_or(u64::MAX))
}
