//! The stage `Context`: a write asks the partitions of its sections for their values (protocol rules 59 to 61).

use embergrid_base::{
    mutant::Mutant,
    row::{Editor, RowRef, Scalar, enrichment::ContextStatus, with_scores},
    types::{CatalogVersion, Epoch, Generation, Key, SchemaId, Timestamp},
};
use smallvec::SmallVec;

use super::{
    Next, Stage, WritePath,
    key_locks::OpId,
    operation::{Operation, Write},
    parking::Parked,
    refresh::Refresh,
    wake::Wake,
};
use crate::{
    enrich::{Enricher, Incident, Section},
    partition::{Effect, Exchange, Read, ReadId, primary::log_writer::LogWriter},
    rolling::Features,
    store::Record,
};

/// A read is sent about this many times within the deadline.
const ATTEMPTS: u64 = 4;
/// The bounds of the pause between two attempts, in microseconds.
const MIN_PAUSE_US: u64 = 1_000;
const MAX_PAUSE_US: u64 = 250_000;

/// The numbers of sections, with the keys to read.
pub(super) type SectionKeys = SmallVec<[(u8, Key); 3]>;

/// The reads of one write.
#[derive(Debug)]
pub(super) struct Reads {
    /// The sections that have not answered.
    open: SectionKeys,
    /// The sections that have answered without values.
    missed: SmallVec<[u8; 4]>,
    began: (Generation, Epoch),
    catalog: CatalogVersion,
    at: Timestamp,
    ready: SchemaId,
    until_us: u64,
    is_sent: bool,
    /// The columns that an overwrite takes; none for a new row, which takes all.
    pub(super) refresh: Option<Box<Refresh>>,
}

impl Reads {
    /// The reads of a row whose event time is `at`; none without keys.
    pub(super) fn of(
        enricher: &Enricher,
        open: SectionKeys,
        at: Option<Timestamp>,
        log: &LogWriter<'_>,
        deadline_us: Option<u64>,
    ) -> Option<Box<Self>> {
        let env = log.env;
        let until_us = env.now.mono_us.saturating_add(enricher.deadline_us);
        (!open.is_empty()).then(|| {
            Box::new(Reads {
                open,
                missed: SmallVec::new(),
                refresh: None,
                is_sent: false,
                began: (env.configuration.generation, env.configuration.epoch),
                catalog: log.head.catalog,
                at: at.unwrap_or(Timestamp(0)),
                ready: enricher.progress.filled,
                until_us: deadline_us.map_or(until_us, |deadline_us| deadline_us.min(until_us)),
            })
        })
    }

    /// Sends the open reads for the packed row of the operation `id`.
    fn send(&self, id: OpId, enricher: &Enricher, row_key: &Key, row: &[u8], effects: &mut Vec<Effect>) {
        effects.extend(self.open.iter().map(|(section, key)| {
            let windows = enricher.section(*section).and_then(Section::windows);
            let needs_row = windows.is_some_and(|windows| windows.plan.needs_row());
            let read = Read {
                id: ReadId { began: self.began, catalog: self.catalog, operation: id.0, section: *section },
                map: enricher.map,
                schema: enricher.schema.id(),
                key: key.clone(),
                at: self.at,
                ready: self.ready,
                row: needs_row.then(|| Record::of(row_key.packed(), row)),
            };
            Effect::Exchange {
                to: enricher.partition_of(key),
                message: Exchange::Read(Box::new(read)),
                is_repeat: self.is_sent,
            }
        }));
    }

    /// Whether a section is unanswered, or has answered without values.
    fn has_missed(&self, section: &Section) -> bool {
        self.missed.contains(&section.number) || self.open.iter().any(|(open, _)| *open == section.number)
    }
}

impl WritePath<'_> {
    /// Sends the open reads of a write, and waits until they are answered or due again. Once none is open or their time is up, the
    /// write goes on, and the deadlines of its scores begin.
    pub(super) fn context(
        &mut self,
        op: &mut Operation,
        mut write: Box<Write>,
        mut reads: Box<Reads>,
        effects: &mut Vec<Effect>,
    ) -> Next {
        let now_us = self.log.env.now.mono_us;
        if let Some(enricher) = &write.map.enricher {
            // A cut-over may have retired a lookup, which nobody answers any more.
            reads.open.retain(|(number, _)| enricher.section(*number).is_some());
            if !reads.open.is_empty() && now_us < reads.until_us {
                reads.send(self.table.id_for(op), enricher, &op.request.key, &write.value, effects);
                reads.is_sent = true;
                let pause_us = (enricher.deadline_us / ATTEMPTS).clamp(MIN_PAUSE_US, MAX_PAUSE_US);
                let until_us = Some(reads.until_us.min(now_us + pause_us));
                return Next::Wait { stage: Stage::Context(write, reads), until_us };
            }
            let missed = section_names(enricher, |section| reads.has_missed(section));
            if op.policy.is_counted {
                let incidents = missed.iter().map(|name| Incident::MissedRead((*name).to_owned()));
                effects.extend(incidents.map(|incident| Effect::Incident(write.map.map.clone(), incident)));
            }
            if let Some(marked) = mark_missed(enricher, &write.value, &missed) {
                write.value = marked.into();
            }
        }
        op.score_from_us = now_us;
        Next::Go(Stage::Compute(write))
    }

    /// Takes the answer to one read. Answers may be late or repeated.
    pub(crate) fn handle_values(&mut self, read: ReadId, values: Option<&[u8]>, effects: &mut Vec<Effect>) {
        let id = OpId(read.operation);
        if let Some(Parked { stage: Stage::Context(write, reads), .. }) = self.table.parked.get_mut(&id)
            && take_values(write, reads, read, values)
        {
            self.wake(id, Wake::Values, effects);
        }
    }
}

/// The names of some sections, each once.
pub(super) fn section_names(enricher: &Enricher, is_among: impl Fn(&Section) -> bool) -> Vec<&str> {
    let mut names = Vec::new();
    for section in enricher.active().filter(|section| is_among(section)) {
        if !names.contains(&section.name.as_str()) {
            names.push(&section.name);
        }
    }
    names
}

/// The packed row with a status that also names these missed sections; none if there are none.
fn mark_missed(enricher: &Enricher, row: &[u8], missed: &[&str]) -> Option<Vec<u8>> {
    let column = enricher.context.filter(|_| !missed.is_empty())?.status;
    let inherited = enricher.status(RowRef::trusted(&enricher.schema, row).ok()?);
    let is_missed = |Section { name, .. }: &Section| {
        missed.contains(&name.as_str()) || inherited.is_some_and(|status| status.has_missed(name))
    };
    let status = ContextStatus::Missed(&section_names(enricher, is_missed).join(",")).text();
    let mut values = zeros(enricher, row);
    values.push((column, Scalar::Str(&status)));
    // A row that is too long for the names must at least not say that it was served.
    with_scores(&enricher.schema, row, &values)
        .or_else(|_| with_scores(&enricher.schema, row, &[(column, Scalar::Null)]))
        .ok()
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
fn take_values(write: &mut Write, reads: &mut Reads, id: ReadId, values: Option<&[u8]>) -> bool {
    let is_current = (reads.began, reads.catalog) == (id.began, id.catalog);
    let Some(enricher) = write.map.enricher.as_ref().filter(|_| is_current) else { return false };
    let Some(index) = reads.open.iter().position(|(section, _)| *section == id.section) else { return false };
    // The answer of a partition with a later schema is asked for again when this one has cut over.
    let Ok(values) = values.map(|values| RowRef::trusted(&enricher.schema, values)).transpose() else {
        return false;
    };
    let is_taken = values.zip(enricher.section(id.section)).is_some_and(|(values, section)| {
        let take = |editor: &mut Editor<'_>| match &reads.refresh {
            Some(refresh) => refresh.take(&write.map, editor, values, section.columns()),
            None => editor.copy(values, section.columns()),
        };
        write.value.edit(&enricher.schema, values.bytes().len(), take).is_ok()
    });
    if !is_taken {
        reads.missed.push(id.section);
    }
    reads.open.remove(index);
    reads.open.is_empty()
}
