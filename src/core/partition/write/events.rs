//! Rolling features on the write path: a write that creates a row is admitted as an event, and gets the features of its
//! entity's history (protocol rules 27 to 29 and 31).

use std::sync::Arc;

use embergrid_base::{
    mutant::Mutant,
    row::{Builder, RowRef, Scalar, Writer, with_scores},
    types::{Error, MapId, Result, Timestamp},
};

use super::operation::Write;
use crate::{
    expr::{Source, StepBudget},
    partition::{
        Definition, Effect, HistoryChange, MapView, Outcome, Request,
        jobs::backfill::created,
        primary::{
            entities::{AdmittedEvent, committed},
            log_writer::LogWriter,
        },
        replica::histories::{entity_of, history_in},
    },
    rolling::{Features, Plan, Untimely},
    store::{Parts, Record},
};

/// Computes the rolling features of one map.
pub(crate) struct Events<'a, 'b> {
    log: &'a mut LogWriter<'b>,
    view: &'a MapView,
    plan: &'a Plan,
}

impl<'a, 'b> Events<'a, 'b> {
    /// None for a map without rolling features.
    pub(crate) fn of(log: &'a mut LogWriter<'b>, view: &'a MapView) -> Option<Self> {
        Some(Events { log, view, plan: view.rolling.as_ref()? })
    }

    /// Puts the features into the row of a write. If it replaces no row and is no dry run, its event is admitted, and the write
    /// must be committed from here on.
    pub(crate) fn add_features(
        &mut self,
        request: &Request,
        write: Write,
        replaced: Option<&Record>,
        effects: &mut Vec<Effect>,
    ) -> Result<Write> {
        match replaced.filter(|_| !Mutant::CountsOverwrites.is_on()) {
            Some(old) => self.inherit(write, old),
            None if self.view.plans().all(|(_, plan)| plan.is_retired()) => Ok(write),
            None => self.admit(request, write, false, effects),
        }
    }

    /// An overwrite keeps the features of the first write. A time that it changes is checked as that of an event; where that
    /// would take the present time, the row keeps its own, so that a repeated write changes nothing.
    fn inherit(&self, write: Write, old: &Record) -> Result<Write> {
        let plan = self.plan;
        let row = RowRef::trusted(&plan.schema, old.value())?;
        let mut features: Features<'_> = plan.columns().map(|column| (column, row.value(column))).collect();
        features.push((plan.created, Scalar::I64(created(plan, old))));
        let (stored, stated) =
            (plan.stated_time(row), plan.stated_time(RowRef::trusted(&plan.schema, &write.value)?));
        if stated != stored && !self.view.plans().all(|(_, plan)| plan.is_retired()) {
            self.log.context.now.wall.known()?;
            if plan.event_time(stated, self.log.partition_time())? != stated {
                features.push((plan.time, Scalar::Timestamp(stored)));
            }
        }
        Ok(Write { value: with_scores(&plan.schema, &write.value, &features)?.into(), ..write })
    }

    /// `is_replaced` says that the row's time was in the future, and is the present by now.
    fn admit(
        &mut self,
        request: &Request,
        write: Write,
        is_replaced: bool,
        effects: &mut Vec<Effect>,
    ) -> Result<Write> {
        let (plan, map, now) = (self.plan, request.map, self.log.partition_time());
        let (entity, definition) = (entity_of(&request.key)?, self.log.definition(map)?);
        let is_dry_run = request.op.is_read();
        let store = &self.log.state.store;
        let record = match is_dry_run {
            // Its reply does not wait for events that may yet be lost, so it must not count them.
            true => committed(store, map, entity.packed()),
            false => self.log.head.entities.latest(store, map, entity.packed()),
        };
        let (history, row) = (history_in(record.as_ref()), RowRef::trusted(&plan.schema, &write.value)?);
        let stated = plan.stated_time(row);
        // Without features of its own entity, an event is late for nothing here.
        let untimely =
            plan.untimely(history, stated, now).filter(|how| *how == Untimely::Future || !plan.is_retired());
        if let Some(how) = untimely.filter(|_| !is_dry_run) {
            effects.push(Effect::Untimely(self.view.map.clone(), how));
        }
        let time = plan.event_time(stated, now)?;
        if time != stated {
            let value =
                with_scores(&plan.schema, &write.value, &[(plan.time, Scalar::Timestamp(time))])?.into();
            return self.admit(request, Write { value, ..write }, true, effects);
        }
        let steps = StepBudget::for_row();
        let source = Source::row(row, request.key.payload(), &steps);
        let event = Record::new(&Parts::of(entity.packed(), &plan.event(&source, time, is_replaced)?));
        let ready = if Mutant::ReadsBeforeBackfill.is_on() { usize::MAX } else { definition.ready };
        let value =
            with_scores(&plan.schema, &write.value, &plan.features(history, ready, time, Some(&source)))?
                .into();
        let is_too_late = untimely == Some(Untimely::TooLate);
        if is_dry_run {
            return Ok(Write { value, is_too_late, ..write });
        }
        self.log.head.entities.admit(map, record, HistoryChange::Event(event.clone()), definition.clone());
        let event = AdmittedEvent { entity, event, definition, is_queued: false, is_too_late };
        Ok(Write { value, event: Some(Box::new(event)), is_too_late, ..write })
    }

    /// The features of an entity's committed events, as a row that has nothing else but their time.
    pub(crate) fn read(&self, request: &Request, at: Option<Timestamp>) -> Result<Outcome> {
        let (plan, now) = (self.plan, self.log.partition_time());
        let record = committed(&self.log.state.store, request.map, entity_of(&request.key)?.packed());
        let history = history_in(record.as_ref());
        let time = at.map_or(Ok(Plan::present(history, now)), |at| plan.event_time(at, now))?;
        let mut row = Builder::of(&plan.schema, Writer::Grid);
        row.set(plan.time, Scalar::Timestamp(time))?;
        for (column, value) in plan.features(history, self.log.definition(request.map)?.ready, time, None) {
            row.set(column, value)?;
        }
        let record = Record::new(&Parts::of(request.key.packed(), &row.finish_partial()?));
        Ok(Outcome { record: Some(record), ..Outcome::default() })
    }
}

impl LogWriter<'_> {
    /// The definition of a map's histories at the end of the log.
    pub(crate) fn definition(&self, map: MapId) -> Result<Arc<Definition>> {
        let missing = || Error::internal(format!("the histories of the map {map} are not defined"));
        self.head.definitions.get(&map).cloned().ok_or_else(missing)
    }

    /// Whether a stored row shows that it came too late to get its features.
    pub(crate) fn was_too_late(&self, map: MapId, plan: &Plan, row: &Record) -> bool {
        let ready = self.head.definitions.get(&map).map_or(0, |definition| definition.ready);
        RowRef::trusted(&plan.schema, row.value()).is_ok_and(|row| plan.was_too_late(row, ready))
    }
}

/// The refusal to read or backfill features that a map does not have.
pub(crate) fn no_features(view: &MapView) -> Error {
    Error::invalid(format!("the map `{}` has no rolling features", view.map.name))
        .hint("declare them under [rolling] in its schema")
}
