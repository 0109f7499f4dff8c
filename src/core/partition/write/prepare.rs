//! The stage `Prepare`: labels and rolling features. An event is admitted last, when nothing can refuse it any more (protocol rule 29).

use embergrid_base::{
    mutant::Mutant,
    row::{RowRef, ignored_warning},
    types::{Error, Result},
};

use super::{
    Next, Stage, WritePath,
    enrichment::Enrichment,
    events::Events,
    novelty::Novelty,
    operation::{Operation, Write},
    policy::Issuer,
    reads::Reads,
    refresh::{Refresh, keep_missing_on_repeat},
};
use crate::{
    enrich::Incident,
    partition::{Effect, Op, delivery::turns::skip_turns},
};

impl WritePath<'_> {
    #[inline]
    pub(super) fn prepare(
        &mut self,
        op: &mut Operation,
        mut write: Box<Write>,
        effects: &mut Vec<Effect>,
    ) -> Next {
        let prepared = self.add_labels_and_features(op, &mut write, effects);
        if !prepared.as_ref().is_err_and(Error::is_transient) {
            self.table.predecessors.resolved(&mut op.precedence);
        }
        let is_needed =
            |turn: &_| matches!(&prepared, Ok(Some(reads)) if reads.open.iter().any(|read| read.takes(turn)));
        skip_turns(&mut op.request.turns, is_needed, self.log.env, effects);
        Next::Go(match prepared {
            Ok(Some(reads)) => Stage::Context(write, reads),
            Ok(None) => Stage::Compute(write),
            Err(error) => Stage::refusal(error),
        })
    }

    /// Returns the context reads that the row needs.
    fn add_labels_and_features(
        &mut self,
        op: &Operation,
        write: &mut Write,
        effects: &mut Vec<Effect>,
    ) -> Result<Option<Box<Reads>>> {
        keep_missing_on_repeat(op, write)?;
        if write.map.enricher.is_none() && write.map.rolling.is_none() {
            return Ok(None);
        }
        let map = write.map.clone();
        if let Some((old, events)) = write.old.as_ref().zip(Events::of(&mut self.log, &map)) {
            write.value = events.inherit(&write.value, old, write.is_restored)?.into();
            Enrichment::of(&self.log, &map)
                .map_or(Ok(()), |enrichment| enrichment.keep_time_before_labels(op, write))?;
        }
        let refresh = write
            .old
            .as_ref()
            .map(|old| Refresh::of(op, &map, old, &write.value, self.log.env.me))
            .transpose()?;
        let mut reads = match Enrichment::of(&self.log, &map) {
            Some(enrichment) => enrichment.prepare(op, write, refresh.as_ref(), effects)?,
            None => None,
        };
        if let Some(refresh) = refresh {
            report_ignored(op, write, effects)?;
            refresh.invalidate(write)?;
            Events::of(&mut self.log, &map).map_or(Ok(()), |mut events| events.renew(op, write, &refresh))?;
            if let Some(reads) = &mut reads {
                reads.refresh = Some(Box::new(refresh));
            }
        }
        let is_event = write.old.is_none() || Mutant::CountsOverwrites.is_on();
        if let Some(mut events) = Events::of(&mut self.log, &map).filter(|_| is_event) {
            events.add_features(op, write, effects)?;
        }
        report_uncounted(op, write, effects)?;
        Ok(reads)
    }
}

/// Counts a write whose values are ignored for the sake of stored labels. A job has no reply to name them, so it refuses the row.
fn report_ignored(op: &Operation, write: &Write, effects: &mut Vec<Effect>) -> Result<()> {
    let Some(column) = write.ignored.first() else { return Ok(()) };
    if matches!(op.issuer, Issuer::Job(_)) {
        return Err(Error::invalid(ignored_warning(column)));
    }
    effects.extend(
        op.policy.is_counted.then(|| Effect::Incident(write.map.map.clone(), Incident::IgnoredReport)),
    );
    Ok(())
}

/// Reports the columns that windows have read, and that an overwrite changes: they may be labels that nobody has declared.
fn report_uncounted(op: &Operation, write: &mut Write, effects: &mut Vec<Effect>) -> Result<()> {
    let view = &write.map;
    let Some((old, plan)) = write.old.as_ref().zip(view.rolling.as_ref()).filter(|_| op.policy.is_counted)
    else {
        return Ok(());
    };
    let (old, new) =
        (RowRef::trusted(&plan.schema, old.value())?, RowRef::trusted(&plan.schema, &write.value)?);
    // A client that retries a put may read its clock again. The time of history or of a replacement is from no clock.
    let is_live_put =
        matches!(op.request.op, Op::Put { .. }) && !op.policy.defers_context && write.novelty == Novelty::New;
    let is_restamped = |at: usize| at == plan.time && is_live_put;
    let changed = view.window_inputs.changed(old, new).filter(|at| !is_restamped(*at));
    let names = Vec::from_iter(changed.map(|at| plan.schema.columns()[at].name.clone()));
    for name in &names {
        effects.push(Effect::Incident(view.map.clone(), Incident::UndeclaredLabel(name.clone())));
    }
    write.uncounted = (!names.is_empty()).then(|| names.into());
    Ok(())
}
