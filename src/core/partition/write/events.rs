//! Rolling features on the write path (protocol rules 27 to 29 and 31).
//!
//! A *rolling feature* aggregates the earlier events of a row's entity, such as the number of a card's
//! payments in the last hour. It is read from the entity's *window state*, a summary of those events. The
//! stage `Prepare` calls [`Events::add_features`] for every new row. That writes the features into the row,
//! and then *admits* the row as an event: from then on, later events count it, even before it is committed.
//! If a feature reads scores or decisions, the event is admitted first, and gets its features in `feedback`.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`. A `Mutant` is a deliberate fault that only
//! the simulator can switch on.

use embergrid_base::{
    mutant::Mutant,
    row::{Editor, RowRef, Scalar, with_known, with_scores},
};
use embergrid_definitions::{
    enrich::Incident,
    expr::{RowInput, StepBudget},
    rolling::{Event, Plan, Untimely, WindowState},
};
use embergrid_types::{Result, Timestamp};

use super::{
    admission_time::admission_time,
    expired_events::remove_incomplete,
    feedback::admit_deferred,
    operation::{Operation, Write},
    refresh::Refresh,
};
use crate::{
    partition::{
        commit::{
            entities::{AdmittedEvent, committed},
            log_writer::LogWriter,
        },
        draft::text_bytes,
        messages::effect::Effect,
        replica::window_states::{Fold, WindowChange, entity_of, window_state_in},
        request::Request,
        view::MapView,
    },
    store::Record,
};

/// The largest window state into which an event is folded at once, in the same pass that reads its features.
/// The result stays in memory until the commit, so larger states are only folded then.
const MAX_EARLY_FOLD_BYTES: usize = 4 << 10;

/// Computes the rolling features of one map.
pub(super) struct Events<'a, 'b> {
    log: &'a mut LogWriter<'b>,
    view: &'a MapView,
    plan: &'a Plan,
}

impl<'a, 'b> Events<'a, 'b> {
    /// Returns `None` for a map without rolling features.
    pub(super) fn of(log: &'a mut LogWriter<'b>, view: &'a MapView) -> Option<Self> {
        Some(Events { log, view, plan: view.rolling.as_ref()? })
    }

    /// Puts the features into a new row. Unless it is a dry run, its event is admitted, and the write must be
    /// committed from here on.
    pub(super) fn add_features(
        &mut self,
        op: &Operation,
        write: &mut Write,
        effects: &mut Vec<Effect>,
    ) -> Result<()> {
        // An event behind a deferred one is deferred too, although the features over scores may have been
        // retired since. The window state would lack its predecessor.
        let Request { map, key, .. } = &*op.request;
        let is_deferred = self.plan.has_feedback() || self.log.head.entities.has_deferred(*map, key);
        if is_deferred && op.policy.stores {
            return admit_deferred(self.log, self.plan, op, write, effects);
        }

        if self.view.counts_events() {
            // The row's time is still the one that it stated, so `is_replaced` is false.
            return self.admit(op, write, false, effects);
        }

        // The map has no active feature, so the row is no event now. It still records its admission time,
        // which the backfill of features that are added later will need.
        let plan = self.plan;
        let row = RowRef::trusted(&plan.schema, &write.value)?;
        let admitted_us = admission_time(op, self.log, plan, row)?;
        let known = [(plan.admitted, Scalar::I64(admitted_us))];
        write.value = with_known(&plan.schema, &write.value, plan.columns(), &known)?.into();
        Ok(())
    }

    /// Reads those features of a stored event again that `refresh` renews.
    ///
    /// That happens in a dry run that tries another value for the event. A feature of the kind `unseen`,
    /// which says whether the row's value is new for its entity, must then describe that value.
    pub(super) fn renew(&self, op: &Operation, write: &mut Write, refresh: &Refresh) -> Result<()> {
        let plan = self.plan;
        if !plan.columns().any(|column| refresh.renews(column)) {
            return Ok(());
        }

        let Request { map, key, .. } = &*op.request;
        let record = committed(&self.log.state.store, *map, entity_of(key)?.packed());
        let row = RowRef::trusted(&plan.schema, &write.value)?;
        let steps = StepBudget::for_row();
        let row_input = RowInput::row(row, key.payload(), &steps);
        let ready = self.log.head.ready_series(*map);
        let features =
            plan.features(window_state_in(record.as_ref()), ready, plan.stated_time(row), Some(&row_input));

        let mut editor = Editor::new(&plan.schema, &write.value)?;
        for (column, value) in features.iter().filter(|(column, _)| refresh.renews(*column)) {
            editor.set(column, value)?;
        }
        let renewed = editor.finish()?;
        drop(features);
        write.value = renewed.into();
        Ok(())
    }

    /// Reads the features of a new row, and admits its event. `is_replaced` says that the row stated a time
    /// in the future, which has been replaced by the present.
    fn admit(
        &mut self,
        op: &Operation,
        write: &mut Write,
        is_replaced: bool,
        effects: &mut Vec<Effect>,
    ) -> Result<()> {
        let request = &*op.request;
        let plan = self.plan;
        let map = request.map;
        let now = self.log.partition_time();
        let entity = entity_of(&request.key)?;
        let definition = self.log.head.definition(map)?;

        // A write counts all admitted events. A dry run counts only the committed ones, because its reply
        // does not wait for events that a failover may still lose.
        let store = &self.log.state.store;
        let record = if op.policy.stores {
            self.log.head.entities.latest(store, map, entity.packed())
        } else {
            committed(store, map, entity.packed())
        };
        let window_state = window_state_in(record.as_ref());

        let row = RowRef::trusted(&plan.schema, &write.value)?;
        let stated_time = plan.stated_time(row);
        let untimely = check_event_time(self.view, window_state, stated_time, now, op, effects);

        // A time in the future is rejected, unless the map has `future = "now"`. Then the row gets the
        // present time, and starts over.
        let time = plan.event_time(stated_time, now)?;
        if time != stated_time {
            write.value =
                with_scores(&plan.schema, &write.value, &[(plan.time, Scalar::Timestamp(time))])?.into();
            return self.admit(op, write, true, effects);
        }

        // Pack the event: the values that the row contributes to the window state.
        let steps = StepBudget::for_row();
        let row_input = RowInput::row(row, request.key.payload(), &steps);
        let on_failure = &mut report_window_error(self.view, op, effects);
        let event = Record::of(entity.packed(), &plan.event(&row_input, time, is_replaced, on_failure)?);

        // The features come from the state before the event, because an event never counts itself.
        let ready = if Mutant::ReadsBeforeBackfill.is_on() { usize::MAX } else { definition.ready };
        let folds_early = op.policy.stores && window_state.0.len() <= MAX_EARLY_FOLD_BYTES;
        let (mut features, after) = if folds_early {
            let (features, folded) = plan.read_and_fold(
                (window_state, &definition.layout),
                ready,
                Event(event.value()),
                &row_input,
            );
            (features, Some(folded))
        } else {
            (plan.features(window_state, ready, time, Some(&row_input)), None)
        };
        remove_incomplete(self.log, self.view, plan, time, &mut features);

        let values = features.values();
        let admitted_us = admission_time(op, self.log, plan, row)?;
        write.value.edit(&plan.schema, text_bytes(&values), |editor| {
            editor.set(plan.admitted, Scalar::I64(admitted_us))?;
            editor.set_known(plan.columns(), &values)
        })?;
        write.is_late = untimely == Some(Untimely::Late);
        write.is_too_late = untimely == Some(Untimely::TooLate);

        // These borrow from the window state, which moves into the `Fold`.
        drop(values);
        drop(features);

        // Nothing can reject the write any more, so later events may count it.
        if op.policy.stores {
            let overtakes_outliers = overtakes_outliers(op, window_state, time);
            let change = WindowChange::Event(event.clone());
            self.log.head.entities.admit(map, Fold { before: record, change, definition, after });
            write.event = Some(AdmittedEvent {
                entity,
                event,
                is_queued: false,
                is_deferred: false,
                overtakes_outliers,
            });
        }
        Ok(())
    }
}

/// Finds out whether an event is in the future, late, or too late to get features, and reports that to the
/// metrics. `now` is the partition time.
#[inline]
pub(super) fn check_event_time(
    view: &MapView,
    window_state: WindowState<'_>,
    time: Timestamp,
    now: Timestamp,
    op: &Operation,
    effects: &mut Vec<Effect>,
) -> Option<Untimely> {
    let plan = view.rolling.as_ref()?;
    let how = plan.untimely(window_state, time, now)?;

    // If the features of its own entity are all retired, there is nothing here to be late for.
    if how != Untimely::Future && plan.is_retired() {
        return None;
    }

    if op.policy.is_counted {
        effects.push(Effect::Untimely(view.map.clone(), how));
    }
    Some(how)
}

/// Whether an event is evidence that the newest times in its window state are wrongly far ahead. Loaded
/// history never is, because it is expected to lie far behind the live events.
#[inline]
pub(super) fn overtakes_outliers(op: &Operation, window_state: WindowState<'_>, time: Timestamp) -> bool {
    !op.policy.defers_context && window_state.overtakes_outliers(time.0)
}

/// A callback that reports to the metrics that the `where` condition of a feature has failed on the row. Its
/// argument is the feature's column.
pub(super) fn report_window_error(
    view: &MapView,
    op: &Operation,
    effects: &mut Vec<Effect>,
) -> impl FnMut(usize) {
    move |column| {
        if op.policy.is_counted
            && let Some(schema) = view.map.schema()
        {
            effects.push(Effect::Incident(view.map.clone(), Incident::window_error(schema, column)));
        }
    }
}
