//! The stage `Context`: a write reads values from other partitions (protocol rules 59 to 61, and 111).
//!
//! The context of a row has *sections*. Each is a lookup of another map's row, or the windows of another
//! entity, and is read from the primary that holds that record. The write sends all its reads at once, and is
//! parked. Messages may be lost, so it wakes up in between to repeat the reads that are still open. Each
//! answer is copied into the row as it arrives.
//!
//! A section that has no answer by the deadline is *missed*. That does not reject the write: the section's
//! columns stay null, and the row's status column names it.
//!
//! A lookup of long values takes two round trips. The target first answers with their size alone. The write
//! then reserves that much memory, and reads again.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`. A `Mutant` is a deliberate fault that only
//! the simulator can switch on.

use embergrid_base::{
    mutant::Mutant,
    row::{Editor, RowRef, Scalar, enrichment::ContextStatus, with_scores},
};
use embergrid_definitions::enrich::{Enricher, Incident, Section};
use embergrid_types::{BatchRank, Error, SchemaId, Timestamp};

use super::{
    Next, Stage, WritePath,
    operation::{Operation, Write},
    parking::Parked,
    reads::Reads,
    wake::Wake,
};
use crate::partition::{
    delivery::ranks::skip_ranks,
    lookup_memory::MemoryPermit,
    messages::{effect::Effect, exchange::ReadId},
    request::OpId,
};

/// The number of copies of a looked-up value that exist while it is written: in the answer, the draft, the
/// stored row and the entry for the backups.
const COPIES: usize = 4;

impl WritePath<'_> {
    /// Sends the open reads of a write, and waits until they are answered or must be repeated. Once none is
    /// open or their time is up, the write goes on.
    pub(super) fn context(
        &mut self,
        op: &mut Operation,
        mut write: Box<Write>,
        mut reads: Box<Reads>,
        effects: &mut Vec<Effect>,
    ) -> Next {
        let now_us = self.log.env.now.mono_us;
        if let Some(enricher) = &write.map.enricher {
            // A new catalog version may have retired a lookup, which nobody answers any more.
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

                let wake_us = reads.send(id, op, &write, enricher, &self.log, effects);
                return Next::Wait { stage: Stage::Context(write, reads), until_us: Some(wake_us) };
            }

            // A write that has waited for memory in vain is rejected, so that its client can retry. Two kinds
            // of writes miss the lookup instead: an admitted event, which later events may have counted (rule
            // 29), and a source's record, which later ones of its batch may have overtaken.
            if needed_bytes > 0 && write.event.is_none() && !op.policy.is_batched {
                return Next::Go(Stage::rejection(no_memory(needed_bytes)));
            }

            let missed = section_names(enricher, |section| reads.has_missed(section));
            if op.policy.is_counted {
                for &name in &missed {
                    effects
                        .push(Effect::Incident(write.map.map.clone(), Incident::MissedRead(name.to_owned())));
                }
            }
            if let Some(marked) = mark_missed(enricher, &write.value, &missed) {
                write.value = marked.into();
            }
        }

        // Rows of one batch that read the same window state do so in the order of their *ranks*. This write
        // sends no more reads, so later rows must not wait for the ranks that it has left.
        skip_ranks(&mut op.request.ranks, |_| false, self.log.env, effects);
        write.is_unordered = reads.is_unordered;

        // The wait for context does not count against the deadlines of the scores.
        op.score_from_us = now_us;
        Next::Go(Stage::after_context(write))
    }

    /// Reserves memory for the looked-up values of a write, and adds the permit. Returns false if the write
    /// must wait.
    fn reserve_lookups(&self, op: &Operation, bytes: usize, permits: &mut Vec<MemoryPermit>) -> bool {
        // Writes get memory in their order of arrival. Otherwise a later event could hold the memory while it
        // waits for an earlier event, which waits for that memory.
        let id = self.table.id_for(op);
        if self.table.awaiting_memory.first().is_some_and(|first| *first < id) {
            return false;
        }

        // Admitted events are stored even on a full node, so they must not grow there.
        if op.policy.stores && self.log.rejecting_node().is_some() {
            return false;
        }

        // A node without a budget does not limit lookups.
        let Some(memory) = &self.log.env.lookup_memory else { return true };
        let Some(permit) = memory.try_reserve(bytes) else { return false };
        permits.push(permit);
        true
    }

    /// Handles the answer that the looked-up values have this many bytes, more than the read allowed. Once no
    /// other answer is outstanding, the write wakes up to reserve the memory.
    pub(crate) fn handle_too_long(&mut self, read: ReadId, bytes: usize, effects: &mut Vec<Effect>) {
        let id = OpId(read.operation);
        if let Some(Parked { op, stage: Stage::Context(_, reads), .. }) = self.table.parked.get_mut(&id)
            && reads.note_too_long(read, bytes, op, self.log.env.now.mono_us)
            && !reads.awaits_answer()
        {
            self.wake(id, Wake::Values, effects);
        }
    }

    /// Handles the notice that a read has arrived, and is held until the earlier rows of its batch have been
    /// answered.
    pub(crate) fn handle_held(&mut self, read: ReadId) {
        if let Some(Parked { op, stage: Stage::Context(write, reads), .. }) =
            self.table.parked.get_mut(&OpId(read.operation))
            && let Some(enricher) = &write.map.enricher
        {
            reads.note_held(read, enricher, op, self.log.env.now.mono_us);
        }
    }

    /// Handles the answer to one read, and wakes the write if it was the last. Answers may be late or
    /// repeated.
    pub(crate) fn handle_values(&mut self, read: ReadId, values: Option<&[u8]>, effects: &mut Vec<Effect>) {
        let id = OpId(read.operation);
        if let Some(Parked { op, stage: Stage::Context(write, reads), .. }) = self.table.parked.get_mut(&id)
            && take_values(write, reads, &mut op.request.ranks, read, values)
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

/// The names of the sections that `is_among` selects, each once.
pub(super) fn section_names(enricher: &Enricher, is_among: impl Fn(&Section) -> bool) -> Vec<&str> {
    let mut names = Vec::new();
    for section in enricher.active().filter(|section| is_among(section)) {
        if !names.contains(&section.name.as_str()) {
            names.push(&section.name);
        }
    }
    names
}

/// The packed row with a status that names these missed sections, besides those that it names already.
/// Returns `None` if the row stays as it is.
fn mark_missed(enricher: &Enricher, row: &[u8], missed: &[&str]) -> Option<Vec<u8>> {
    if missed.is_empty() {
        return None;
    }

    // An overwrite inherits the status of the stored row, and so the sections that were missed then.
    let status_column = enricher.context?.status;
    let inherited = enricher.status(RowRef::trusted(&enricher.schema, row).ok()?);
    let is_missed = |Section { name, .. }: &Section| {
        missed.contains(&name.as_str()) || inherited.is_some_and(|status| status.has_missed(name))
    };
    let names = section_names(enricher, is_missed).join(",");
    let status = ContextStatus::Missed(&names).text();

    let zeroed = if Mutant::ZeroForMissedRead.is_on() { with_zeros(enricher, row) } else { None };
    let row = zeroed.as_deref().unwrap_or(row);

    // A row that is too long for the names must at least not say that it was served.
    with_scores(&enricher.schema, row, &[(status_column, Scalar::Str(&status))])
        .or_else(|_| with_scores(&enricher.schema, row, &[(status_column, Scalar::Null)]))
        .ok()
}

/// The row that the simulator's deliberate fault `ZeroForMissedRead` stores: it takes a missed read for an
/// entity without events.
fn with_zeros(enricher: &Enricher, packed: &[u8]) -> Option<Vec<u8>> {
    let row = RowRef::trusted(&enricher.schema, packed).ok()?;
    let empty_sections: Vec<_> = enricher
        .active()
        .filter_map(|section| section.read(None, Timestamp(0), SchemaId(u32::MAX), None))
        .collect();
    let empty_values = empty_sections.iter().flat_map(|features| features.iter());
    let zeros: Vec<_> = empty_values.filter(|(column, _)| row.is_null(*column)).collect();
    with_scores(&enricher.schema, packed, &zeros).ok()
}

/// Puts the values of one section into the row of a write, and closes its read. `values` is a packed row, or
/// `None` if the target has none to give.
///
/// Returns whether that was the last answer that the write waited for.
fn take_values(
    write: &mut Write,
    reads: &mut Reads,
    ranks: &mut Vec<BatchRank>,
    id: ReadId,
    values: Option<&[u8]>,
) -> bool {
    let Some(enricher) = &write.map.enricher else { return false };
    let Some(index) = reads.find(id) else { return false };

    // A partition with a later schema may answer with a row that this one cannot read yet. The read then
    // stays open, and a repeat succeeds after the cut-over.
    let Ok(values) = values.map(|values| RowRef::trusted(&enricher.schema, values)).transpose() else {
        return false;
    };

    let mut is_complete = false;
    if let Some(section) = enricher.section(id.section) {
        if let Some(values) = values {
            let copy = |editor: &mut Editor<'_>| match &reads.refresh {
                Some(refresh) => {
                    editor.copy(values, section.columns().filter(|column| refresh.renews(*column)))
                }
                None => editor.copy(values, section.columns()),
            };
            let is_copied = write.value.edit(&enricher.schema, values.bytes().len(), copy).is_ok();

            // An answer has a status only if windows over labels have lost a value (rule 94).
            is_complete = is_copied && (section.counts_rows() || enricher.status(values).is_none());
        }

        // A feature that was added later is missing while its window reaches back to rows that had expired
        // before it was backfilled. The entity's partition may not know that yet. The catalog version of this
        // write does, because it has found the feature ready.
        if section.has_horizons() {
            // Making columns null cannot fail, because the row only gets shorter.
            let incomplete = section.incomplete_columns(reads.at);
            _ = write.value.edit(&enricher.schema, 0, |editor| editor.unset(incomplete));
        }
    }
    if !is_complete && !id.only_announces {
        reads.missed.push(id.section);
    }

    // The read has used the row's rank at its window state, so that need not be skipped later.
    let answered = reads.open.remove(index);
    ranks.retain(|batch_rank| !answered.takes(batch_rank));
    !reads.awaits_answer()
}
