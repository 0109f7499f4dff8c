//! The stage `Assemble`: builds the row that is stored, and the changes of its log entry.
//!
//! The write arrives with its values, features and context, and has waited for its scores. This stage adds:
//!
//! - The new scores, and those that the write keeps of the row that it replaces.
//! - The columns that are computed from those scores.
//! - The *decisions*, which the rules of a binding (which ties a model to a map) derive from the row and its
//!   scores (protocol rule 78).
//! - The *lineage*, which records the binding and model version behind each score.
//!
//! The stage also removes the values of the columns that are not stored, which only the models were to read.
//!
//! A write that lacks a required score is rejected here, and a dry run is answered. Otherwise the row goes
//! into one entry together with its *events*, its contributions to the rolling features of its own entity and
//! of others.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`. A `Mutant` is a deliberate fault that only
//! the simulator can switch on.

use std::{mem, sync::Arc};

use embergrid_base::{
    mutant::Mutant,
    row::{Editor, RowRef, Scalar},
};
use embergrid_definitions::{expr::Value, rolling::RowId};
use embergrid_types::{BindingId, Error, Result};
use smallvec::SmallVec;

use super::{
    Next, WritePath,
    append::{Completion, applied_outcome},
    operation::{Operation, Write},
    unstored::remove_unstored,
};
use crate::{
    partition::{
        commit::log_writer::LogWriter,
        delivery::outbox::outbox_puts,
        draft::Draft,
        messages::effect::Effect,
        replica::{entry::Change, window_states::WindowChange},
        request::{Op, Outcome},
        scores::{
            canary::{Served, ServedBy},
            requests::ScoreSet,
        },
        view::MapView,
    },
    store::{Lineage, Parts, Record},
};

impl WritePath<'_> {
    /// Builds the stored row, and hands the result to `Append`.
    #[inline]
    pub(super) fn assemble(
        &mut self,
        op: &mut Operation,
        mut write: Box<Write>,
        effects: &mut Vec<Effect>,
    ) -> Next {
        // These two change below, while the rest of the write is only read.
        let mut row = mem::replace(&mut write.value, Vec::new().into());
        let mut scores = mem::take(&mut write.scores);

        // A score that the old row lacked may have been stored while the write waited. If the write keeps
        // that one, it drops its own.
        if write.old.is_some() {
            scores.remove(|binding| write.kept.contains(binding));
        }

        let assembly = Assembly { log: &self.log, op, write: &write };
        let mut completion = assembly.complete(&mut row, &mut scores, effects);
        if write.is_deferred() {
            self.fold_deferred(op, &write, &mut completion.changes, effects);
        }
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
    /// The answer and the changes of the write, or its rejection if a required score is missing.
    fn complete(&self, row: &mut Draft, scores: &mut ScoreSet, effects: &mut Vec<Effect>) -> Completion {
        let Assembly { op, write, .. } = *self;
        let is_live = op.policy.is_sampled && !write.is_pending;
        let served_by = match &write.assignment {
            Some(assignment) if is_live => assignment.outcome(&write.map, &write.kept, scores),
            _ => None,
        };

        // A rollout also counts the writes that are rejected because a score is late.
        if let Err(error) = self.check_required(scores) {
            self.report_served(served_by, None, &Record::of(op.request.key.packed(), row), effects);
            return Completion::rejection(error);
        }

        let new = match self.record(row, scores, effects) {
            Ok(new) => new,
            Err(error) => return Completion::rejection(error),
        };
        if let Some(stored) = self.unchanged_event(&new) {
            return self.repeat(stored);
        }
        // A dry run only shows the row that it would have stored.
        if !op.policy.stores {
            return Completion::answer(Ok(Outcome { record: Some(new), ..Outcome::default() }));
        }

        let label = match &self.stable_view().candidate {
            Some(candidate) if is_live => candidate.arrived_label(write.old.as_ref(), &new),
            _ => None,
        };
        self.report_served(served_by, label, &new, effects);
        if is_live && !write.map.map.enrichment.labels.is_empty() {
            effects.extend(write.map.new_labels(write.old.as_ref(), &new).map(Effect::Labelled));
        }
        self.put(new)
    }

    /// Tells a rollout, which tries a candidate revision of a binding beside the stable one, which of the two
    /// has served the row and which label has arrived for it, so that it can compare them.
    fn report_served(
        &self,
        by: Option<ServedBy>,
        label: Option<Value<'static>>,
        record: &Record,
        effects: &mut Vec<Effect>,
    ) {
        if by.is_some() || label.is_some() {
            let map = self.stable_view().clone();
            effects.push(Effect::Served(Served { map, record: record.clone(), by, label }));
        }
    }

    /// The view of the map that has the candidate, if there is one. The write itself may be under the
    /// candidate's view. A write over a stored event is assigned to neither, and is under the stable one.
    fn stable_view(&self) -> &Arc<MapView> {
        match &self.write.assignment {
            Some(assignment) => &assignment.stable,
            None => &self.write.map,
        }
    }

    /// Rejects a write that lacks a score without which it may not be stored.
    fn check_required(&self, scores: &ScoreSet) -> Result<()> {
        let requires_all = Mutant::RejectsAdmittedEvents.is_on() && self.write.event.is_some();
        let late = scores.missing().find(|binding| !self.op.may_lack(self.write, binding) || requires_all);
        let Some(late) = late else { return Ok(()) };

        let hint = if late.reads_unstored() {
            "retry, or give the binding a longer deadline"
        } else {
            "retry, or give the binding a longer deadline or `on_deadline = \"store_unscored\"`"
        };
        Err(Error::deadline(format!("the score of the binding `{}` did not come in time", late.name))
            .hint(hint))
    }

    /// Packs the row with its scores, decisions and lineage. The row of a dry run gets no version.
    fn record(&self, row: &mut Draft, scores: &mut ScoreSet, effects: &mut Vec<Effect>) -> Result<Record> {
        let Assembly { log, op, write } = *self;
        let map = &*write.map;
        let key = op.request.key.packed();

        // A new row of a map with rolling features stores the seq that creates it, which is its place in the
        // order of admission. A row that no window counts yet needs that too, for the features that are added
        // later.
        let is_new = write.event.is_some() || (write.old.is_none() && op.policy.stores);
        if is_new && let Some(plan) = &map.rolling {
            let created = Scalar::I64(log.next_seq().0 as i64);
            scores.fill_row_or_reject(map, row, &[(plan.created, created)]);
        } else {
            write.kept.fill_row(map, row, write.old.as_ref())?;
            scores.fill_row(map, row, &[])?;
        }

        if map.enricher.as_ref().is_some_and(|enricher| !enricher.computed_from_scores.is_empty()) {
            self.add_computed(row, effects);
        }
        self.add_decisions(row, effects)?;
        remove_unstored(op, map, row)?;

        let mut parts = Parts::of(key, row);
        if write.old.is_some() {
            parts.lineage = write.kept.lineage(write.old.as_ref());
        }
        let kept_entries = parts.lineage.len();
        for entry in scores.lineage() {
            let owed_reasons = map.owed_reasons(&entry, key, row);
            parts.lineage.push(Lineage { owed_reasons, is_late: op.policy.defers_context, ..entry });
        }
        let new_entries = parts.lineage.len() - kept_entries;
        self.flag_decisive(&mut parts.lineage);

        if op.policy.stores {
            // A row that is flagged as unscored gets its missing scores in the background (rule 23). History
            // gets them after its replay instead.
            let settled_bindings = write.kept.bindings.len() + new_entries;
            let lacks_scores = settled_bindings < map.bindings.len() && !write.is_pending;
            parts.unscored = match &write.old {
                // A stored event is still owed the scores that it was owed before.
                Some(stored) if op.meets_stored_event(write) => stored.unscored(),
                _ => lacks_scores && !Mutant::StoresUnmarked.is_on(),
            };
            write.lifetime.stamp(&mut parts, log);
        }
        Ok(Record::new(&parts))
    }

    /// Evaluates the columns that are computed from the row's scores.
    #[inline(never)]
    fn add_computed(&self, row: &mut Draft, effects: &mut Vec<Effect>) {
        let Assembly { op, write, .. } = *self;
        let report = |incident| {
            if op.policy.is_counted {
                effects.push(Effect::Incident(write.map.map.clone(), incident));
            }
        };
        if let Some(computed) = write.map.with_computed_from_scores(op.request.key.packed(), row, report) {
            *row = computed.into();
        }
    }

    /// Flags the scores on which a decision of the row rests. The row has to record that, because the rules
    /// of a later revision may read other scores.
    fn flag_decisive(&self, lineage: &mut [Lineage<'_>]) {
        for score in lineage {
            if score.is_rejected() {
                continue;
            }
            let stays_decisive = score.is_decisive && self.write.kept.has_decision;
            score.is_decisive = stays_decisive || self.is_read_by_new_decision(score.binding);
        }
    }

    /// Whether a decision that this write makes, and does not just keep, reads the scores of a binding.
    fn is_read_by_new_decision(&self, id: BindingId) -> bool {
        if !self.op.policy.gets_decisions {
            return false;
        }

        let Write { map, kept, .. } = self.write;
        let mut deciders = map.deciders.iter().filter(|decider| !kept.decided.contains(&decider.binding));
        deciders.any(|decider| map.owner(id).is_some_and(|binding| decider.reads_scores_of(binding)))
    }

    /// Makes the decisions that the scored row does not keep, and writes them into it.
    fn add_decisions(&self, row: &mut Draft, effects: &mut Vec<Effect>) -> Result<()> {
        let Assembly { op, write, .. } = *self;
        let keeps_all = write.map.deciders.len() == write.kept.decided.len();
        if !op.policy.gets_decisions || keeps_all {
            return Ok(());
        }

        let map = match &write.assignment {
            Some(assignment) if Mutant::MixesRevisions.is_on() => &assignment.stable,
            _ => &write.map,
        };
        let deciders = map.deciders.iter().filter(|decider| !write.kept.decided.contains(&decider.binding));
        let decisions = match map.decide(deciders, op.request.key.payload(), row) {
            Ok(decisions) => decisions,
            // The decisions make the row too long. An admitted event is stored in any case (rule 29).
            Err(_) if write.event.is_some() => return Ok(()),
            Err(error) => return Err(error),
        };

        if op.policy.is_counted {
            for decided in decisions {
                effects.push(Effect::Decided(decided));
            }
        }
        Ok(())
    }

    /// The stored event, if the write goes to one and the `new` row has nothing to add to it.
    #[inline]
    fn unchanged_event(&self, new: &Record) -> Option<&Record> {
        let Assembly { op, write, .. } = *self;
        if !op.meets_stored_event(write) {
            return None;
        }

        // A source's update is stored even if it changes nothing. If an older record that the source had
        // given up (a dead letter) is retried, the row's new version shows that a later record has confirmed
        // the labels (rule 100).
        if op.policy.is_batched && matches!(op.request.op, Op::Patch(_)) {
            return None;
        }

        // The stored row may be packed by an older schema.
        let stored = write.old.as_ref()?;
        let repacked = Editor::new(write.map.map.schema()?, stored.value()).ok()?.finish().ok()?;
        (repacked == new.value()).then_some(stored)
    }

    /// Answers a write that repeats a stored event with that event. The row is not written again, so
    /// subscribers and sinks do not get it a second time.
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
        let ignored = if write.ignored.is_empty() { None } else { Some(write.ignored.clone().into()) };

        Outcome {
            record: Some(record),
            too_late: write.is_too_late || (overwrote && self.old_was_too_late()),
            overwrote,
            unordered: write.is_unordered,
            uncounted: write.uncounted.clone(),
            ignored,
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

        let capacity = 1 + usize::from(write.event.is_some()) + write.outgoing.events.len();
        let mut changes = SmallVec::with_capacity(capacity);
        changes.push(put);

        // Every replica folds the event into the window state of the row's own entity.
        if let Some(admitted) = &write.event {
            changes.push(Change::Window { map, change: WindowChange::Event(admitted.event.clone()) });
        }
        if let Some(latest) = latest {
            changes.push(latest);
        }

        // The events for other entities go into the outbox, and are delivered after the commit (rule 62).
        let events = write.outgoing.events.iter().map(|event| (RowId::of(op.request.key.packed()), event));
        for outbox_put in outbox_puts(log.next_position(), map, events) {
            changes.push(outbox_put);
        }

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
        let Some(plan) = &self.write.map.rolling else { return false };
        let Some(old) = &self.write.old else { return false };
        let ready = self.log.head.ready_series(self.op.request.map);
        RowRef::trusted(&plan.schema, old.value()).is_ok_and(|row| plan.was_too_late(row, ready))
    }
}
