//! Reads of context: a write asks the partitions of its sections for their values, between its admission and its scores
//! (protocol rules 59 to 61).

use std::sync::Arc;

use embergrid_base::{
    mutant::Mutant,
    row::{Builder, RowRef, Scalar, Writer, enrichment::ContextStatus, with_scores},
    types::{CatalogVersion, Epoch, Generation, Key, KeyRef, PartitionId, Result, SchemaId, Timestamp},
};
use smallvec::SmallVec;

use super::{
    key_locks::OpId,
    operation::{Operation, UnscoredWrite, Write},
    operations::WaitingOperation,
    scoring::Scoring,
};
use crate::{
    enrich::{Enricher, Incident, Section},
    expr::{Source, StepBudget},
    partition::{
        Effect, Exchange, MapView, Read, ReadId, View, primary::log_writer::LogWriter, replication::Phase,
        scores::requests::ScoreSet,
    },
    rolling::Features,
    store::{Parts, Record},
};

/// A read is sent about this many times within the deadline.
const ATTEMPTS: u64 = 4;
/// The bounds of the pause between two attempts, in microseconds.
const MIN_PAUSE_US: u64 = 1_000;
const MAX_PAUSE_US: u64 = 250_000;

/// The reads of one write.
#[derive(Debug)]
pub(crate) struct Reads {
    /// The numbers of the sections that have not answered, with their keys.
    open: SmallVec<[(u8, Key); 3]>,
    /// Those that have answered without values.
    missed: SmallVec<[u8; 4]>,
    began: (Generation, Epoch),
    catalog: CatalogVersion,
    at: Timestamp,
    ready: SchemaId,
    until_us: u64,
}

impl Reads {
    /// The reads of a row whose event time is `at`; none if no section has a key for it.
    pub(crate) fn of(
        enricher: &Enricher,
        row: &Source<'_>,
        at: Option<Timestamp>,
        log: &LogWriter<'_>,
        deadline_us: Option<u64>,
    ) -> Result<Option<Self>> {
        let (context, mut open) = (log.context, SmallVec::new());
        for section in enricher.active() {
            open.extend(section.key(row)?.map(|key| (section.number, key)));
        }
        let until_us = context.now.mono_us.saturating_add(enricher.deadline_us);
        Ok((!open.is_empty()).then(|| Reads {
            open,
            missed: SmallVec::new(),
            began: (context.configuration.generation, context.configuration.epoch),
            catalog: log.head.catalog,
            at: at.unwrap_or(Timestamp(0)),
            ready: enricher.progress.filled,
            until_us: deadline_us.map_or(until_us, |deadline_us| deadline_us.min(until_us)),
        }))
    }

    /// The names of the sections that are unanswered or missed, each once.
    fn missed<'a>(&self, enricher: &'a Enricher) -> Vec<&'a str> {
        let is_missed = |section: &&Section| {
            self.missed.contains(&section.number) || self.open.iter().any(|(open, _)| *open == section.number)
        };
        let mut names = Vec::new();
        for section in enricher.active().filter(is_missed) {
            if !names.contains(&section.name.as_str()) {
                names.push(&section.name);
            }
        }
        names
    }
}

impl Scoring<'_> {
    /// Sends the reads of a write that are open, and parks it until they are answered or due again. Once none is open or their
    /// time is up, the write goes on to its scores.
    pub(crate) fn read_context(
        &mut self,
        op: Operation,
        held: Option<OpId>,
        mut write: Write,
        map: Arc<MapView>,
        effects: &mut Vec<Effect>,
    ) {
        let now_us = self.operations.log.context.now.mono_us;
        if let Some((reads, enricher)) =
            write.context.as_mut().and_then(|context| context.reads.as_mut()).zip(map.enricher.as_ref())
        {
            // A cut-over may have retired a lookup, which nobody answers any more.
            reads.open.retain(|(number, _)| enricher.section(*number).is_some());
        }
        let is_open = |reads: &Reads| !reads.open.is_empty() && now_us < reads.until_us;
        if !write.reads().is_some_and(is_open) {
            return self.end_reads(op, held, write, map, effects);
        }
        let id = self.hold(&op, held, &mut write);
        let mut deadline_us = now_us;
        if let Some((reads, enricher)) = write.reads().zip(map.enricher.as_ref()) {
            let row = || Record::new(&Parts::of(op.request.key.packed(), &write.value));
            effects.extend(reads.open.iter().map(|(number, key)| {
                let plan = enricher.section(*number).and_then(Section::windows).map(|windows| &windows.plan);
                let read = Read {
                    id: ReadId {
                        began: reads.began,
                        catalog: reads.catalog,
                        operation: id.0,
                        section: *number,
                    },
                    map: enricher.map,
                    schema: enricher.schema.id(),
                    key: key.clone(),
                    at: reads.at,
                    ready: reads.ready,
                    row: plan.is_some_and(|plan| plan.needs_row()).then(row),
                };
                Effect::Exchange { to: enricher.partition_of(key), message: Exchange::Read(Box::new(read)) }
            }));
            let pause_us = (enricher.deadline_us / ATTEMPTS).clamp(MIN_PAUSE_US, MAX_PAUSE_US);
            deadline_us = reads.until_us.min(now_us + pause_us);
        }
        let scoring = Some(UnscoredWrite { write, map, scores: ScoreSet::default() });
        self.operations.park(id, WaitingOperation { op, deadline_us: Some(deadline_us), scoring });
    }

    /// Takes the answer to one read of a parked write.
    pub(crate) fn handle_values(&mut self, id: ReadId, values: Option<&[u8]>, effects: &mut Vec<Effect>) {
        let operation = OpId(id.operation);
        let waiting = self.operations.table.waiting.get_mut(&operation);
        let Some(UnscoredWrite { write, map, .. }) = waiting.and_then(|waiting| waiting.scoring.as_mut())
        else {
            return;
        };
        if map.enricher.as_ref().is_some_and(|enricher| take_values(write, enricher, id, values))
            && let Some(WaitingOperation { op, scoring: Some(UnscoredWrite { write, map, .. }), .. }) =
                self.operations.unpark(operation)
        {
            self.end_reads(op, Some(operation), write, map, effects);
        }
    }

    /// Notes in the row which sections were missed, and requests its scores. Their deadlines begin now.
    fn end_reads(
        &mut self,
        mut op: Operation,
        held: Option<OpId>,
        mut write: Write,
        map: Arc<MapView>,
        effects: &mut Vec<Effect>,
    ) {
        let reads = write.context.as_mut().and_then(|context| context.reads.take());
        if let Some((reads, enricher)) = reads.zip(map.enricher.as_ref())
            && let missed = reads.missed(enricher)
            && let Some(context) = enricher.context.filter(|_| !missed.is_empty())
        {
            let incident =
                |name: &&str| Effect::Incident(map.map.clone(), Incident::MissedRead((*name).to_owned()));
            if !op.request.op.is_read() {
                effects.extend(missed.iter().map(incident));
            }
            let status = ContextStatus::Missed(&missed.join(",")).text();
            let mut values = zeros(enricher, &write.value);
            values.push((context.status, Scalar::Str(&status)));
            // A row that is too long for the names must at least not say that it was served.
            let marked = with_scores(&enricher.schema, &write.value, &values)
                .or_else(|_| with_scores(&enricher.schema, &write.value, &[(context.status, Scalar::Null)]));
            drop(values);
            write.value = marked.map_or(write.value, Into::into);
        }
        let log = &self.operations.log;
        op.admitted_us = log.context.now.mono_us;
        let replaced =
            write.event.is_none().then(|| log.latest(op.request.map, op.hash, op.request.key.packed()));
        self.begin(op, held, write, replaced.flatten().as_ref(), map, effects);
    }
}

/// The values of the known fault that takes a missed read for an entity without events.
fn zeros<'a>(enricher: &'a Enricher, row: &[u8]) -> Features<'a> {
    let Some(row) = RowRef::trusted(&enricher.schema, row).ok().filter(|_| Mutant::ZeroForMissedRead.is_on())
    else {
        return Features::new();
    };
    let empty =
        enricher.active().filter_map(|section| section.read(None, Timestamp(0), SchemaId(u32::MAX), None));
    empty.flatten().filter(|(column, _)| row.is_null(*column)).collect()
}

/// Puts the values of one section into the row of a write. Returns whether that was its last open read.
fn take_values(write: &mut Write, enricher: &Enricher, id: ReadId, values: Option<&[u8]>) -> bool {
    let reads = write.context.as_mut().and_then(|context| context.reads.as_mut());
    let Some(reads) = reads.filter(|reads| (reads.began, reads.catalog) == (id.began, id.catalog)) else {
        return false;
    };
    let Some(index) = reads.open.iter().position(|(section, _)| *section == id.section) else { return false };
    // The answer of a partition with a later schema is asked for again when this one has cut over.
    let Ok(values) = values.map(|values| RowRef::trusted(&enricher.schema, values)).transpose() else {
        return false;
    };
    let row = values.zip(enricher.section(id.section)).and_then(|(values, section)| {
        let values: Features<'_> = section.columns().map(|column| (column, values.value(column))).collect();
        with_scores(&enricher.schema, &write.value, &values).ok()
    });
    match row {
        Some(row) => write.value = row.into(),
        None => reads.missed.push(id.section),
    }
    reads.open.remove(index);
    reads.open.is_empty()
}

impl LogWriter<'_> {
    /// Answers a read from the committed state, under the lease. It waits for no lock and appends no entry.
    pub(crate) fn answer_read(&self, view: &View, from: PartitionId, read: &Read, effects: &mut Vec<Effect>) {
        let store = &self.state.store;
        if matches!(self.phase, Phase::TakingOver { .. }) || !store.leased(self.context.now.mono_us) {
            return;
        }
        let enricher = view.maps.get(&read.map).and_then(|map| map.enricher.as_ref());
        let Some(enricher) = enricher.filter(|enricher| enricher.schema.id() >= read.schema) else { return };
        let Some(section) = enricher.section(read.id.section).filter(|_| !view.is_restoring) else { return };
        let hash = store.hash(read.key.packed());
        let record = store.read(section.table(), hash, read.key.packed());
        let row = values(enricher, section, record.as_ref(), read);
        effects.push(Effect::Exchange { to: from, message: Exchange::Values { id: read.id, row } });
    }
}

/// The values of a section, as a packed row that has nothing else.
fn values(enricher: &Enricher, section: &Section, record: Option<&Record>, read: &Read) -> Option<Vec<u8>> {
    let steps = StepBudget::for_row();
    let source = read.row.as_ref().and_then(|row| {
        let key = KeyRef::from_packed(row.key()).ok()?;
        Some(Source::row(RowRef::trusted(&enricher.schema, row.value()).ok()?, key, &steps))
    });
    let mut row = Builder::of(&enricher.schema, Writer::Grid);
    for (column, value) in section.read(record.map(Record::value), read.at, read.ready, source.as_ref())? {
        row.set(column, value).ok()?;
    }
    row.finish_partial().ok()
}
