//! The stage `Prepare`: gives a row the values that this partition can provide at once, and finds the context
//! that it must read from others.
//!
//! 1. A write over a stored row is compared with that row, and inherits the values that it must keep.
//! 2. Its labels (columns that become known later, such as `is_fraud`) are dated, and its context reads and
//!    its events for other entities are found (`enrichment`).
//! 3. A new row gets its rolling features, and is *admitted* as an event, so that the features of later rows
//!    count it (`events`).
//!
//! The admission comes last, after everything that can reject the write, because an event that others may
//! have counted has to be committed (protocol rule 29).
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`. A `Mutant` is a deliberate fault that only
//! the simulator can switch on.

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
    stored_event::{EventChange, keep_fixed_columns, mark_corrected},
};
use crate::partition::{delivery::ranks::skip_ranks, messages::effect::Effect};

impl WritePath<'_> {
    /// Prepares a row, which then goes on to `Context` if it has any reads, and otherwise skips that stage.
    #[inline]
    pub(super) fn prepare(
        &mut self,
        op: &mut Operation,
        mut write: Box<Write>,
        effects: &mut Vec<Effect>,
    ) -> Next {
        let prepared = self.add_labels_and_features(op, &mut write, effects);

        // If the client has chained its puts, the next one may follow now. After a transient rejection it may
        // not, because the client sends this one again (rule 58).
        if !prepared.as_ref().is_err_and(Error::is_transient) {
            self.table.predecessors.resolved(&mut op.precedence);
        }

        // Rows of one batch that count for the same entity read its windows in the order of their *ranks*.
        // This row gives up the ranks for which it sends no read, so that later rows do not wait for them
        // (rule 93).
        let is_needed = |batch_rank: &_| match &prepared {
            Ok(Some(reads)) => reads.open.iter().any(|read| read.takes(batch_rank)),
            Ok(None) | Err(_) => false,
        };
        skip_ranks(&mut op.request.ranks, is_needed, self.log.env, effects);

        Next::Go(match prepared {
            Ok(Some(reads)) => Stage::Context(write, reads),
            Ok(None) => Stage::after_context(write),
            Err(error) => Stage::rejection(error),
        })
    }

    /// Takes the three steps of the stage. Returns the context reads that the row needs, if any.
    fn add_labels_and_features(
        &mut self,
        op: &Operation,
        write: &mut Write,
        effects: &mut Vec<Effect>,
    ) -> Result<Option<Box<Reads>>> {
        let map = write.map.clone();
        let refresh = if write.old.is_some() { Some(self.compare_with_stored(op, write)?) } else { None };

        let mut reads = match Enrichment::of(&self.log, &map) {
            Some(enrichment) => enrichment.prepare(op, write, refresh.as_ref(), effects)?,
            None => None,
        };

        // These steps concern only a write over a stored row, and need its labels to be settled.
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

    /// Gives a write the values that it keeps of the stored row. Returns the treatment of its derived columns
    /// (features and context): which are kept, and which are computed again.
    fn compare_with_stored(&self, op: &Operation, write: &mut Write) -> Result<Refresh> {
        let meets_event = op.meets_stored_event(write);
        let is_correction = if meets_event {
            keep_fixed_columns(op, write, &self.log)? == EventChange::Corrected
        } else {
            keep_missing_on_repeat(op, write)?;
            false
        };

        let map = &*write.map;
        if map.enricher.is_none() && !map.map.is_event_map() {
            return Ok(Refresh::KEEP_ALL);
        }

        // A stored event keeps all its derived columns, unless the write corrects it.
        let refresh = match &write.old {
            Some(old) if is_correction || !meets_event => {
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

/// Counts a write in which some values are ignored, because the row's stored labels outdate or contradict
/// them. A client's reply names those columns. A job has no such reply, so its row is rejected instead.
fn report_ignored(op: &Operation, write: &Write, effects: &mut Vec<Effect>) -> Result<()> {
    let Some(column) = write.ignored.first() else { return Ok(()) };
    if matches!(op.issuer, Issuer::Job(_)) {
        return Err(Error::invalid(ignored_warning(column)));
    }

    if op.policy.is_counted {
        effects.push(Effect::Incident(write.map.map.clone(), Incident::IgnoredReport));
    }
    Ok(())
}
