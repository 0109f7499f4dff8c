//! The stage `Prepare`: labels and rolling features. An event is admitted last, when nothing can refuse it
//! any more (protocol rule 29).

use embergrid_base::{mutant::Mutant, row::ignored_warning};
use embergrid_definitions::enrich::Incident;
use embergrid_types::{Error, Result};

use super::{
    Next, Stage, WritePath,
    enrichment::Enrichment,
    events::Events,
    operation::{Operation, Write},
    policy::Issuer,
    reads::Reads,
    refresh::{Refresh, keep_missing_on_repeat},
    stored_event::{keep_fixed_columns, mark_corrected},
};
use crate::partition::{delivery::turns::skip_turns, messages::effect::Effect};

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
        let map = write.map.clone();
        let mut refresh = None;
        if write.old.is_some() {
            refresh = Some(self.compare_with_stored(op, write)?);
        }

        let mut reads = match Enrichment::of(&self.log, &map) {
            Some(enrichment) => enrichment.prepare(op, write, refresh.as_ref(), effects)?,
            None => None,
        };

        if let Some(refresh) = refresh {
            self.check_owned_labels(op, write)?;
            report_ignored(op, write, effects)?;
            if let Some(events) = Events::of(&mut self.log, &map) {
                events.renew(op, write, &refresh)?;
            }
            if let Some(reads) = &mut reads {
                reads.refresh = Some(Box::new(refresh));
            }
        }

        let is_new = write.old.is_none() || Mutant::CountsOverwrites.is_on();
        if is_new && let Some(mut events) = Events::of(&mut self.log, &map) {
            events.add_features(op, write, effects)?;
        }
        Ok(reads)
    }

    /// Gives a write the values that it keeps of the stored row. Returns the treatment of its derived
    /// columns.
    fn compare_with_stored(&self, op: &Operation, write: &mut Write) -> Result<Refresh> {
        let is_event = op.meets_stored_event(write);
        let mut is_correction = false;
        if is_event {
            is_correction = keep_fixed_columns(op, write, &self.log)?;
        } else {
            keep_missing_on_repeat(op, write)?;
        }

        let map = &*write.map;
        if map.enricher.is_none() && !map.map.is_event_map() {
            return Ok(Refresh::KEEP_ALL);
        }
        let refresh = match &write.old {
            Some(old) if is_correction || !is_event => {
                Refresh::of(op, map, old, &write.value, self.log.env.me)?
            }
            _ => Refresh::KEEP_ALL,
        };

        refresh.inherit(write)?;
        if is_correction {
            mark_corrected(write, &self.log)?;
        }
        Ok(refresh)
    }
}

/// Counts a write whose values are ignored for the sake of stored labels. A job has no reply to name them, so
/// it refuses the row.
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
