//! The stage `Assemble`: builds the stored row from the write, the scores that have come and those that it
//! keeps.

use std::mem;

use embergrid_base::{
    mutant::Mutant,
    row::{Editor, RowRef, Scalar},
};
use embergrid_definitions::rolling::RowId;
use embergrid_types::{Error, Result};
use smallvec::SmallVec;

use super::{
    Next, WritePath,
    append::{Completion, applied_outcome},
    operation::{Operation, Write},
};
use crate::{
    partition::{
        commit::log_writer::LogWriter,
        delivery::outbox::outbox_puts,
        draft::Draft,
        messages::effect::Effect,
        replica::{entry::Change, window_states::WindowChange},
        request::{Op, Outcome},
        scores::{canary::Served, requests::ScoreSet},
    },
    store::{Lineage, Parts, Record},
};

impl WritePath<'_> {
    #[inline]
    pub(super) fn assemble(
        &mut self,
        op: &mut Operation,
        mut write: Box<Write>,
        effects: &mut Vec<Effect>,
    ) -> Next {
        let mut row = mem::replace(&mut write.value, Vec::new().into());
        let mut scores = mem::take(&mut write.scores);
        // A missing score of the old row may have arrived while the write waited.
        if write.old.is_some() {
            scores.remove(|binding| write.kept.contains(binding));
        }
        let completion =
            Assembly { log: &self.log, op, write: &write }.complete(&mut row, &mut scores, effects);
        self.append(op, completion, effects)
    }
}

/// The inputs of a stored row, besides its values and its new scores. Assembling changes no state.
struct Assembly<'a> {
    log: &'a LogWriter<'a>,
    op: &'a Operation,
    write: &'a Write,
}

impl Assembly<'_> {
    /// The answer and the changes of the write, or its refusal if a required score is missing.
    fn complete(&self, row: &mut Draft, scores: &mut ScoreSet, effects: &mut Vec<Effect>) -> Completion {
        let Assembly { op, write, .. } = *self;
        let assignment = write.assignment.as_ref().filter(|_| op.policy.is_sampled && !write.is_pending);
        let served = assignment.and_then(|assignment| {
            Some((&assignment.stable, assignment.outcome(&write.map, &write.kept, scores)?))
        });
        let sample = |record: &Record| {
            let (stable, by) = served?;
            Some(Effect::Served(Served { map: stable.clone(), record: record.clone(), by }))
        };
        if let Err(error) = self.check_required(scores) {
            effects.extend(sample(&Record::of(op.request.key.packed(), row)));
            return Completion::refusal(error);
        }
        match self.record(row, scores, effects) {
            Ok(new) if let Some(stored) = self.unchanged_event(&new) => self.repeat(stored),
            Ok(new) if op.policy.stores => {
                effects.extend(sample(&new));
                if op.policy.is_sampled && !write.is_pending && !write.map.map.enrichment.labels.is_empty() {
                    effects.extend(write.map.new_labels(write.old.as_ref(), &new).map(Effect::Labelled));
                }
                self.put(new)
            }
            Ok(record) => Completion::answer(Ok(Outcome { record: Some(record), ..Outcome::default() })),
            Err(error) => Completion::refusal(error),
        }
    }

    fn check_required(&self, scores: &ScoreSet) -> Result<()> {
        let requires_all = Mutant::RefusesAdmittedEvents.is_on() && self.write.event.is_some();
        let Some(late) =
            scores.missing().find(|binding| !self.op.may_lack(self.write, binding) || requires_all)
        else {
            return Ok(());
        };
        Err(Error::deadline(format!("the score of the binding `{}` did not come in time", late.name))
            .hint("retry, or give the binding a longer deadline or `on_deadline = \"store_unscored\"`"))
    }

    /// The row with its scores, decisions and lineage. That of a dry run has no version.
    fn record(&self, row: &mut Draft, scores: &mut ScoreSet, effects: &mut Vec<Effect>) -> Result<Record> {
        let Assembly { log, op, write } = *self;
        let map = &*write.map;
        let key = op.request.key.packed();
        // A row that no window counts yet needs its place too, for the features that are added later.
        let is_new = write.event.is_some() || (write.old.is_none() && op.policy.stores);
        if is_new && let Some(plan) = &map.rolling {
            scores.fill_row_or_refuse(map, row, &[(plan.created, Scalar::I64(log.next_seq().0 as i64))]);
        } else {
            write.kept.fill_row(map, row, write.old.as_ref())?;
            scores.fill_row(map, row, &[])?;
        }
        self.add_decisions(row, effects)?;
        let mut parts = Parts::of(key, row);
        if write.old.is_some() {
            parts.lineage = write.kept.lineage(write.old.as_ref());
        }
        scores.marked_lineage(map, key, row).for_each(|from| parts.lineage.push(from));
        self.flag_decisive(&mut parts.lineage);
        if op.policy.stores {
            let settled = write.kept.bindings.len() + scores.lineage().count();
            parts.unscored = match &write.old {
                // The scores that a stored event is still owed come in the background.
                Some(stored) if op.meets_stored_event(write) => stored.unscored(),
                _ => settled < map.bindings.len() && !write.is_pending && !Mutant::StoresUnmarked.is_on(),
            };
            write.lifetime.stamp(&mut parts, log);
        }
        Ok(Record::new(&parts))
    }

    /// Flags the scores that the new decisions have read, because later revisions may read others.
    fn flag_decisive(&self, lineage: &mut [Lineage<'_>]) {
        let Write { map, kept, .. } = self.write;
        let new = || {
            map.deciders
                .iter()
                .filter(|decider| self.op.policy.gets_decisions && !kept.decided.contains(&decider.binding))
        };
        for from in lineage.iter_mut().filter(|from| !from.is_refused()) {
            from.is_decisive = (from.is_decisive && kept.has_decision)
                || new().any(|decider| {
                    map.owner(from.binding).is_some_and(|binding| decider.reads_scores_of(binding))
                });
        }
    }

    /// Adds the decisions that the scored row does not keep.
    fn add_decisions(&self, row: &mut Draft, effects: &mut Vec<Effect>) -> Result<()> {
        let Assembly { op, write, .. } = *self;
        if !op.policy.gets_decisions || write.map.deciders.len() == write.kept.decided.len() {
            return Ok(());
        }
        let mixed = write.assignment.as_ref().filter(|_| Mutant::MixesRevisions.is_on());
        let map = mixed.map_or(&write.map, |assignment| &assignment.stable);
        let deciders = map.deciders.iter().filter(|decider| !write.kept.decided.contains(&decider.binding));
        match map.decide(deciders, op.request.key.payload(), row) {
            Ok(decided) => {
                effects.extend(decided.into_iter().filter(|_| op.policy.is_counted).map(Effect::Decided));
                Ok(())
            }
            // An admitted event is stored in any case (rule 29).
            Err(_) if write.event.is_some() => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// The stored event, if the `new` row has nothing to add to it.
    #[inline]
    fn unchanged_event(&self, new: &Record) -> Option<&Record> {
        let Assembly { op, write, .. } = *self;
        if !op.meets_stored_event(write) {
            return None;
        }

        // The new version tells a dead letter of the same source that a later record has confirmed the labels
        // (rule 100).
        if op.policy.is_batched && matches!(op.request.op, Op::Patch(_)) {
            return None;
        }

        // The stored row may be packed by an older schema.
        let stored = write.old.as_ref()?;
        let repacked = Editor::new(write.map.map.schema()?, stored.value()).ok()?.finish().ok()?;
        (repacked == new.value()).then_some(stored)
    }

    /// The stored answer. Nothing is appended, so subscribers and sinks do not get the event a second time.
    fn repeat(&self, stored: &Record) -> Completion {
        let change = Change::Put { map: self.op.request.map, old: Some(stored.clone()), new: stored.clone() };
        let outcome = self.outcome(&change, stored.clone());
        Completion { differing_column: self.write.differing_column, ..Completion::answer(Ok(outcome)) }
    }

    /// The reply to the write, which makes this change and leaves this row.
    #[inline]
    fn outcome(&self, change: &Change, record: Record) -> Outcome {
        let Assembly { op, write, .. } = *self;
        let overwrote = op.meets_stored_event(write) && matches!(op.request.op, Op::Put { .. });

        Outcome {
            record: Some(record),
            too_late: write.is_too_late || (overwrote && self.old_was_too_late()),
            overwrote,
            unordered: write.is_unordered,
            uncounted: write.uncounted.clone(),
            ignored: (!write.ignored.is_empty()).then(|| write.ignored.clone().into()),
            ..applied_outcome(&op.request.op, change)
        }
    }

    /// The put of the row, with its own event and those for other partitions. They commit together, or not at
    /// all.
    fn put(&self, new: Record) -> Completion {
        let Assembly { log, op, write, .. } = *self;
        let map = op.request.map;
        let old = write.old.clone();
        let latest = write.event.as_ref().and_then(|event| log.advance_latest(map, &new, event));
        let put = Change::Put { map, old, new: new.clone() };
        let outcome = self.outcome(&put, new);

        let mut changes =
            SmallVec::with_capacity(1 + usize::from(write.event.is_some()) + write.outgoing.events.len());
        changes.push(put);
        if let Some(admitted) = &write.event {
            changes.push(Change::Window { map, change: WindowChange::Event(admitted.event.clone()) });
            changes.extend(latest);
        }
        let events = write.outgoing.events.iter().map(|event| (RowId::of(op.request.key.packed()), event));
        outbox_puts(log.next_position(), map, events).for_each(|put| changes.push(put));
        Completion {
            answer: Ok(outcome),
            changes,
            delivery_wait_us: write.outgoing.wait_us,
            is_late: write.is_late,
            differing_column: write.differing_column,
        }
    }

    /// Whether the replaced row came too late to get its rolling features.
    fn old_was_too_late(&self) -> bool {
        self.write.map.rolling.as_ref().zip(self.write.old.as_ref()).is_some_and(|(plan, old)| {
            let ready = self.log.head.ready_series(self.op.request.map);
            RowRef::trusted(&plan.schema, old.value()).is_ok_and(|row| plan.was_too_late(row, ready))
        })
    }
}
