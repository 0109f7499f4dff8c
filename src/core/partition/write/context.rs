//! The stage `Context`: a write asks the partitions of its sections for their values (protocol rules 59 to 61).

use embergrid_base::{
    mutant::Mutant,
    row::{Editor, RowRef, Scalar, enrichment::ContextStatus, with_scores},
    types::{SchemaId, Timestamp, Turn},
};

use super::{
    Next, Stage, WritePath,
    key_locks::OpId,
    operation::{Operation, Write},
    parking::Parked,
    reads::Reads,
    wake::Wake,
};
use crate::{
    enrich::{Enricher, Incident, Section},
    partition::{Effect, ReadId, delivery::turns::skip_turns},
};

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
            reads.open.retain(|open| enricher.section(open.section).is_some());
            if !reads.open.is_empty() && now_us < reads.until_us {
                let until_us =
                    Some(reads.send((self.table.id_for(op), op), &write, enricher, &self.log, effects));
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
        skip_turns(&mut op.request.turns, |_| false, self.log.env, effects);
        write.is_unordered = reads.is_unordered;
        op.score_from_us = now_us;
        Next::Go(Stage::Compute(write))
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

/// Puts the values of one section into the row of a write. Returns whether that was its last open read.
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
            Some(refresh) => refresh.take(&write.map, editor, values, section.columns()),
            None => editor.copy(values, section.columns()),
        };
        write.value.edit(&enricher.schema, values.bytes().len(), take).is_ok()
            && (section.counts_rows() || enricher.status(values).is_none())
    });
    if !is_complete && !id.only_announces {
        reads.missed.push(id.section);
    }
    let answered = reads.open.remove(index);
    turns.retain(|turn| !answered.takes(turn));
    reads.open.is_empty()
}
