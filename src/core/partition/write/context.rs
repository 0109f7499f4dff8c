//! The stage `Context`: a write asks the partitions of its sections for their values (protocol rules 59 to
//! 61, and 111).

use embergrid_base::{
    mutant::Mutant,
    row::{Editor, RowRef, Scalar, enrichment::ContextStatus, with_scores},
};
use embergrid_definitions::enrich::{Enricher, Incident, Section};
use embergrid_types::{Error, SchemaId, Timestamp, Turn};

use super::{
    Next, Stage, WritePath,
    operation::{Operation, Write},
    parking::Parked,
    reads::Reads,
    wake::Wake,
};
use crate::partition::{
    delivery::turns::skip_turns,
    lookup_memory::MemoryPermit,
    messages::{effect::Effect, exchange::ReadId},
    request::OpId,
};

/// The copies of a looked-up value while it is written: in the answer, the draft, the stored row and the
/// entry for the backups.
const COPIES: usize = 4;

impl WritePath<'_> {
    /// Sends the open reads of a write, and waits until they are answered or due again. Once none is open or
    /// their time is up, the write goes on, and the deadlines of its scores begin.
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
            reads.open.retain(|open| enricher.section(open.section).is_some());
            let needed_bytes = reads.needed_bytes();
            if !reads.open.is_empty() && now_us < reads.until_us {
                let id = self.table.id_for(op);
                if needed_bytes > 0 {
                    if self.reserve_lookups(op, COPIES * needed_bytes, &mut write.lookup_permits) {
                        reads.note_reserved(enricher, op, now_us);
                    } else {
                        self.table.awaiting_memory.insert(id);
                    }
                }
                let until_us = Some(reads.send((id, op), &write, enricher, &self.log, effects));
                return Next::Wait { stage: Stage::Context(write, reads), until_us };
            }

            // A client can retry a refused write. An admitted event is never refused (rule 29), nor is a
            // record that later ones of its batch may have overtaken: those miss the lookup.
            if needed_bytes > 0 && write.event.is_none() && !op.policy.is_batched {
                return Next::Go(Stage::refusal(no_memory(needed_bytes)));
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
        skip_turns(&mut op.request.turns, |_| false, self.log.env, effects);
        write.is_unordered = reads.is_unordered;
        op.score_from_us = now_us;
        Next::Go(Stage::Compute(write))
    }

    /// Reserves memory for the looked-up values of a write, and adds the permit. Returns false if the write
    /// must wait.
    fn reserve_lookups(&self, op: &Operation, bytes: usize, permits: &mut Vec<MemoryPermit>) -> bool {
        // Writes get memory in their order. A later event could otherwise hold it while it waits for an
        // earlier one.
        let id = self.table.id_for(op);
        if self.table.awaiting_memory.first().is_some_and(|first| *first < id) {
            return false;
        }
        // Admitted events are stored even on a full node, so they must not grow there.
        if op.policy.stores && self.log.refusing_node().is_some() {
            return false;
        }

        let Some(memory) = &self.log.env.lookup_memory else { return true };
        let Some(permit) = memory.try_reserve(bytes) else { return false };
        permits.push(permit);
        true
    }

    /// Takes the size of looked-up values that were too long for their read.
    pub(crate) fn handle_too_long(&mut self, read: ReadId, bytes: usize, effects: &mut Vec<Effect>) {
        let id = OpId(read.operation);
        if let Some(Parked { op, stage: Stage::Context(_, reads), .. }) = self.table.parked.get_mut(&id)
            && reads.note_too_long(read, bytes, op, self.log.env.now.mono_us)
            && !reads.awaits_answer()
        {
            self.wake(id, Wake::Values, effects);
        }
    }

    /// Takes the notice that a read waits for its turn.
    pub(crate) fn handle_held(&mut self, read: ReadId) {
        if let Some(Parked { op, stage: Stage::Context(write, reads), .. }) =
            self.table.parked.get_mut(&OpId(read.operation))
            && let Some(enricher) = &write.map.enricher
        {
            reads.note_held(read, enricher, op, self.log.env.now.mono_us);
        }
    }

    /// Takes the answer to one read. Answers may be late or repeated.
    pub(crate) fn handle_values(&mut self, read: ReadId, values: Option<&[u8]>, effects: &mut Vec<Effect>) {
        let id = OpId(read.operation);
        if let Some(Parked { op, stage: Stage::Context(write, reads), .. }) = self.table.parked.get_mut(&id)
            && take_values(write, reads, &mut op.request.turns, read, values)
        {
            self.wake(id, Wake::Values, effects);
        }
    }
}

fn no_memory(bytes: usize) -> Error {
    Error::overloaded(format!(
        "the node has no memory for the {} KiB that the write looks up",
        bytes.div_ceil(1_024)
    ))
    .hint("retry with fewer writes at a time, look up shorter columns, or raise `node.memory_limit`")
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
    let zeroed = Mutant::ZeroForMissedRead.is_on().then(|| with_zeros(enricher, row)).flatten();
    let row = zeroed.as_deref().unwrap_or(row);
    // A row that is too long for the names must at least not say that it was served.
    with_scores(&enricher.schema, row, &[(column, Scalar::Str(&status))])
        .or_else(|_| with_scores(&enricher.schema, row, &[(column, Scalar::Null)]))
        .ok()
}

/// The row of the known fault that takes a missed read for an entity without events.
fn with_zeros(enricher: &Enricher, packed: &[u8]) -> Option<Vec<u8>> {
    let row = RowRef::trusted(&enricher.schema, packed).ok()?;
    let empty =
        enricher.active().filter_map(|section| section.read(None, Timestamp(0), SchemaId(u32::MAX), None));
    let empty = Vec::from_iter(empty);
    let zeros = empty.iter().flat_map(|features| features.iter()).filter(|(column, _)| row.is_null(*column));
    with_scores(&enricher.schema, packed, &Vec::from_iter(zeros)).ok()
}

/// Puts the values of one section into the row of a write. Returns whether that was the last answer that it
/// waited for.
fn take_values(
    write: &mut Write,
    reads: &mut Reads,
    turns: &mut Vec<Turn>,
    id: ReadId,
    values: Option<&[u8]>,
) -> bool {
    let Some((enricher, index)) = write.map.enricher.as_ref().zip(reads.find(id)) else { return false };
    // The answer of a partition with a later schema is asked for again when this one has cut over.
    let Ok(values) = values.map(|values| RowRef::trusted(&enricher.schema, values)).transpose() else {
        return false;
    };
    let is_complete = values.zip(enricher.section(id.section)).is_some_and(|(values, section)| {
        let take = |editor: &mut Editor<'_>| match &reads.refresh {
            Some(refresh) => editor.copy(values, section.columns().filter(|column| refresh.renews(*column))),
            None => editor.copy(values, section.columns()),
        };
        write.value.edit(&enricher.schema, values.bytes().len(), take).is_ok()
            && (section.counts_rows() || enricher.status(values).is_none())
    });
    // The entity's partition may not know yet which features lack expired rows. The view that has found them
    // ready does.
    if let Some(section) = enricher.section(id.section).filter(|section| section.has_horizons()) {
        // Making columns null cannot fail, because the row only gets shorter.
        _ = write
            .value
            .edit(&enricher.schema, 0, |editor| editor.unset(section.incomplete_columns(reads.at)));
    }
    if !is_complete && !id.only_announces {
        reads.missed.push(id.section);
    }
    let answered = reads.open.remove(index);
    turns.retain(|turn| !answered.takes(turn));
    !reads.awaits_answer()
}
