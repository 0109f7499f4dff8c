//! Rolling features on the write path: a write that creates a row is admitted as an event, and gets the
//! features of its entity's window state (protocol rules 27 to 29 and 31).

use embergrid_base::{
    mutant::Mutant,
    row::{Editor, RowRef, Scalar, with_known, with_scores},
};
use embergrid_definitions::{
    enrich::Incident,
    expr::{Source, StepBudget},
    rolling::{Event, Plan, Untimely},
};
use embergrid_types::Result;

use super::{
    admission_time::admission_time,
    expired_events::remove_incomplete,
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

/// The largest window state that is folded while it is read. The result stays in memory until the commit, so
/// larger ones wait for that.
const MAX_EARLY_FOLD_BYTES: usize = 4 << 10;

/// Computes the rolling features of one map.
pub(super) struct Events<'a, 'b> {
    log: &'a mut LogWriter<'b>,
    view: &'a MapView,
    plan: &'a Plan,
}

impl<'a, 'b> Events<'a, 'b> {
    /// None for a map without rolling features.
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
        if !self.view.counts_events() {
            // Features that are added later will need the time of its admission.
            let plan = self.plan;
            let admitted_us =
                admission_time(op, self.log, plan, RowRef::trusted(&plan.schema, &write.value)?)?;
            let known = [(plan.admitted, Scalar::I64(admitted_us))];
            write.value = with_known(&plan.schema, &write.value, plan.columns(), &known)?.into();
            return Ok(());
        }
        self.admit(op, write, false, effects)
    }

    /// Reads the features again that a dry run over a stored event renews: `unseen`, if the run tries another
    /// value.
    pub(super) fn renew(&self, op: &Operation, write: &mut Write, refresh: &Refresh) -> Result<()> {
        let plan = self.plan;
        if !plan.columns().any(|column| refresh.renews(column)) {
            return Ok(());
        }

        let Request { map, key, .. } = &*op.request;
        let record = committed(&self.log.state.store, *map, entity_of(key)?.packed());
        let row = RowRef::trusted(&plan.schema, &write.value)?;
        let steps = StepBudget::for_row();
        let source = Source::row(row, key.payload(), &steps);
        let ready = self.log.head.ready_series(*map);
        let features =
            plan.features(window_state_in(record.as_ref()), ready, plan.stated_time(row), Some(&source));

        let mut editor = Editor::new(&plan.schema, &write.value)?;
        for (column, value) in features.iter().filter(|(column, _)| refresh.renews(*column)) {
            editor.set(column, value)?;
        }
        let renewed = editor.finish()?;
        drop(features);
        write.value = renewed.into();
        Ok(())
    }

    /// Reads the features of a new row, and admits its event. `is_replaced` says that the row's time was in
    /// the future, and is the present by now.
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
        let store = &self.log.state.store;
        let record = match op.policy.stores {
            // The reply to a dry run does not wait for events that may yet be lost, so it must not count
            // them.
            false => committed(store, map, entity.packed()),
            true => self.log.head.entities.latest(store, map, entity.packed()),
        };
        let window_state = window_state_in(record.as_ref());
        let row = RowRef::trusted(&plan.schema, &write.value)?;
        let stated = plan.stated_time(row);
        // Without features of its own entity, an event is late for nothing here.
        let untimely = plan
            .untimely(window_state, stated, now)
            .filter(|how| *how == Untimely::Future || !plan.is_retired());
        if let Some(how) = untimely.filter(|_| op.policy.is_counted) {
            effects.push(Effect::Untimely(self.view.map.clone(), how));
        }
        let time = plan.event_time(stated, now)?;
        if time != stated {
            write.value =
                with_scores(&plan.schema, &write.value, &[(plan.time, Scalar::Timestamp(time))])?.into();
            return self.admit(op, write, true, effects);
        }
        let steps = StepBudget::for_row();
        let source = Source::row(row, request.key.payload(), &steps);
        let failed = &mut report_window_error(self.view, op, effects);
        let event = Record::of(entity.packed(), &plan.event(&source, time, is_replaced, failed)?);
        let ready = if Mutant::ReadsBeforeBackfill.is_on() { usize::MAX } else { definition.ready };
        let (mut features, after) = if op.policy.stores && window_state.0.len() <= MAX_EARLY_FOLD_BYTES {
            let (features, folded) =
                plan.read_and_fold((window_state, &definition.layout), ready, Event(event.value()), &source);
            (features, Some(folded))
        } else {
            (plan.features(window_state, ready, time, Some(&source)), None)
        };
        remove_incomplete(self.log, self.view, plan, time, &mut features);
        let values = features.values();
        let admitted_us = admission_time(op, self.log, plan, row)?;
        write.value.edit(&plan.schema, text_bytes(&values), |editor| {
            editor.set(plan.admitted, Scalar::I64(admitted_us))?;
            editor.set_known(plan.columns(), &values)
        })?;
        drop(values);
        drop(features);
        write.is_late = untimely == Some(Untimely::Late);
        write.is_too_late = untimely == Some(Untimely::TooLate);
        if op.policy.stores {
            // History is expected to lie far behind the live events.
            let overtakes_outliers = !op.policy.defers_context && window_state.overtakes_outliers(time.0);
            let change = WindowChange::Event(event.clone());
            self.log.head.entities.admit(map, Fold { before: record, change, definition, after });
            write.event = Some(AdmittedEvent { entity, event, is_queued: false, overtakes_outliers });
        }
        Ok(())
    }
}

/// A callback that counts the failed `where` of the feature in a column.
pub(super) fn report_window_error(
    view: &MapView,
    op: &Operation,
    effects: &mut Vec<Effect>,
) -> impl FnMut(usize) {
    move |column| {
        if let Some(schema) = view.map.schema().filter(|_| op.policy.is_counted) {
            effects.push(Effect::Incident(view.map.clone(), Incident::window_error(schema, column)));
        }
    }
}
