//! The stage `Feedback`: an event waits until the earlier events of its entity are decided, and only then
//! reads its rolling features (protocol rule 118).
//!
//! Normally an event reads its features and enters the *window state*, the summary of its entity's events, as
//! soon as it is admitted. A *feedback feature*, such as a card's declines in the last hour, needs the scores
//! or decisions of the earlier events, which may not exist yet. So in a map with such a feature, an event is
//! *deferred*, and takes three steps:
//!
//! 1. `Prepare` checks and admits it. That fixes its place among the events of its entity.
//! 2. This stage waits until those before it are appended, and reads its features.
//! 3. `Assemble` packs the event from the complete row, and folds it into the window state.
//!
//! The events of one entity are therefore scored one after the other. Their context is still read in
//! parallel. This adds no cycle of waits, because the stage `Order` would make the event wait for the same
//! writes.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`. A `Mutant` is a deliberate fault that only
//! the simulator can switch on.

use embergrid_base::{
    mutant::Mutant,
    row::{RowRef, Scalar, enrichment::is_future, with_known, with_scores},
};
use embergrid_definitions::{
    expr::{RowInput, StepBudget},
    rolling::{Event, Plan, Untimely},
};
use embergrid_types::{Result, Timestamp};

use super::{
    Next, Stage, WritePath,
    admission_time::admission_time,
    events::{check_event_time, overtakes_outliers, report_window_error},
    expired_events::remove_incomplete,
    operation::{Operation, Write},
};
use crate::{
    partition::{
        commit::{entities::AdmittedEvent, log_writer::LogWriter},
        messages::effect::Effect,
        replica::{
            entry::Change,
            window_states::{Fold, WindowChange, entity_of, window_state_in},
        },
    },
    store::Record,
};

/// Checks a new row, and admits it as a deferred event. Its features are missing until the stage `Feedback`.
#[inline(never)]
pub(super) fn admit_deferred(
    log: &mut LogWriter<'_>,
    plan: &Plan,
    op: &Operation,
    write: &mut Write,
    effects: &mut Vec<Effect>,
) -> Result<()> {
    let request = &*op.request;
    let entity = entity_of(&request.key)?;
    let definition = log.head.definition(request.map)?;

    // A time in the future is rejected, unless the map has `future = "now"`. Then the row gets the present.
    let now = log.partition_time();
    let stated_time = plan.stated_time(RowRef::trusted(&plan.schema, &write.value)?);
    if is_future(stated_time, now) && op.policy.is_counted {
        effects.push(Effect::Untimely(write.map.map.clone(), Untimely::Future));
    }
    let time = plan.event_time(stated_time, now)?;
    let dated = with_scores(&plan.schema, &write.value, &[(plan.time, Scalar::Timestamp(time))])?;
    let row = RowRef::trusted(&plan.schema, &dated)?;

    // This is the last chance to reject a row on which a feature fails. Features that only skip the event are
    // reported when it is packed again.
    let steps = StepBudget::for_row();
    let row_input = RowInput::row(row, request.key.payload(), &steps);
    let packed = plan.event(&row_input, time, time != stated_time, &mut drop)?;

    let admitted = [(plan.admitted, Scalar::I64(admission_time(op, log, plan, row)?))];
    write.value = with_known(&plan.schema, &dated, plan.columns(), &admitted)?.into();

    log.head.entities.defer(&log.state.store, request.map, entity.packed(), definition);
    let event = Record::of(entity.packed(), &packed);
    write.event =
        Some(AdmittedEvent { entity, event, is_queued: false, is_deferred: true, overtakes_outliers: false });
    Ok(())
}

impl Stage {
    /// The stage of a write that has its context, or needs none.
    #[inline]
    pub(super) fn after_context(write: Box<Write>) -> Self {
        if write.is_deferred() { Stage::Feedback(write) } else { Stage::Compute(write) }
    }
}

impl WritePath<'_> {
    /// Gives a deferred event its features, once it is the first in the queue of its entity.
    #[inline(never)]
    pub(super) fn feedback(
        &mut self,
        op: &mut Operation,
        mut write: Box<Write>,
        effects: &mut Vec<Effect>,
    ) -> Next {
        if self.is_behind_event(op, &write) && !Mutant::ReadsBeforeDecisions.is_on() {
            return Next::Wait { stage: Stage::Feedback(write), until_us: None };
        }

        // Features may have been added or retired during the wait, and the window state has the new layout.
        if let Some(map) = self.view.maps.get(&op.request.map) {
            write.map = map.clone();
        }

        // This fails if the features make the row too long. An admitted event is stored in any case (rule
        // 29), so they stay missing then.
        _ = self.add_deferred_features(op, &mut write, effects);

        // The wait does not count against the deadlines of the scores. Otherwise the end of a long burst
        // would get the fallback decision.
        op.score_from_us = self.log.env.now.mono_us;
        Next::Go(Stage::Compute(write))
    }

    /// Reads the features of a deferred event from the window state, which has all earlier events by now.
    fn add_deferred_features(
        &mut self,
        op: &Operation,
        write: &mut Write,
        effects: &mut Vec<Effect>,
    ) -> Result<()> {
        let view = write.map.clone();
        let Some(plan) = &view.rolling else { return Ok(()) };
        let Some(admitted) = &mut write.event else { return Ok(()) };

        let log = &mut self.log;
        let map = op.request.map;
        let time = Timestamp(Event(admitted.event.value()).time());
        let record = log.head.entities.latest(&log.state.store, map, admitted.entity.packed());
        let window_state = window_state_in(record.as_ref());

        let untimely = check_event_time(&view, window_state, time, log.partition_time(), op, effects);
        write.is_late = untimely == Some(Untimely::Late);
        write.is_too_late = untimely == Some(Untimely::TooLate);
        admitted.overtakes_outliers = overtakes_outliers(op, window_state, time);

        let steps = StepBudget::for_row();
        let row = RowRef::trusted(&plan.schema, &write.value)?;
        let row_input = RowInput::row(row, op.request.key.payload(), &steps);
        let mut features = plan.features(window_state, log.head.ready_series(map), time, Some(&row_input));
        remove_incomplete(log, &view, plan, time, &mut features);

        // Nobody has decided the events of history. A count of 0 would claim that all were approved.
        let is_history = op.policy.defers_context;
        if is_history {
            features.remove(plan.feedback_columns());
        }

        let completed = with_known(&plan.schema, &write.value, plan.columns(), &features.values())?;
        write.value = completed.into();
        Ok(())
    }

    /// Completes the deferred event among the `changes` of a write with the scores and decisions of its row,
    /// and lets later events count it.
    #[inline(never)]
    pub(super) fn fold_deferred(
        &mut self,
        op: &Operation,
        write: &Write,
        changes: &mut [Change],
        effects: &mut Vec<Effect>,
    ) {
        let [Change::Put { new: row, .. }, Change::Window { change, .. }, ..] = changes else { return };
        let map = op.request.map;
        let Ok(definition) = self.log.head.definition(map) else { return };

        // Packing fails only if the row's expressions run out of steps, or a feature that was added since its
        // admission cannot take it. The event then counts as it was admitted.
        let admitted = change.record().clone();
        let time = Timestamp(Event(admitted.value()).time());
        let is_replaced = Event(admitted.value()).is_replaced();
        let on_failure = &mut report_window_error(&write.map, op, effects);
        if let Ok(packed) = write.map.event_of(row, &StepBudget::for_row(), time, is_replaced, on_failure)
            && !Mutant::FoldsUndecidedEvents.is_on()
        {
            *change = WindowChange::Event(Record::of(admitted.key(), &packed));
        }

        let log = &mut self.log;
        let before = log.head.entities.latest(&log.state.store, map, admitted.key());
        log.head.entities.fold_deferred(map, Fold::new(before, change.clone(), definition));
    }
}
