//! A feed's use of its row filter: it follows the catalog, and turns changes of rows into events.

use super::{Event, EventKind, Source};
use crate::{
    expr::StepBudget,
    filter::RowFilter,
    partition::{Change, Cutover, View},
    store::Record,
};
use embergrid_base::{
    mutant::Mutant,
    types::{Error, Position, Result, RowVersion},
};

impl RowFilter {
    /// The catalog changes. `view` is that catalog or a later one.
    pub(super) fn follow(&mut self, catalog: &Cutover, view: &View) -> Result<()> {
        if catalog.drops(self.map()) {
            return Err(Error::not_found("the map was dropped"));
        }
        self.read_by(view)
    }

    /// The catalog is what it is, whatever changed it: a map that is not there may still be to come.
    pub(super) fn catch_up(&mut self, source: &Source<'_>) -> Result<()> {
        if !source.is_readable() {
            let error = Error::unavailable("this node has not yet received the partition's catalog");
            return Err(error.hint("retry in a moment"));
        }
        source.reader.len(self.map())?;
        self.read_by(source.view)
    }

    fn read_by(&mut self, view: &View) -> Result<()> {
        // A map that this view lacks is dropped later on: an entry to come says so.
        view.maps.get(&self.map()).map_or(Ok(()), |map| self.upgrade(&map.map))
    }

    /// The row as part of a snapshot.
    pub(super) fn snapshot(&self, row: Record, steps: &StepBudget) -> Result<Option<Event>> {
        Ok(self.matches(&row, steps)?.then(|| Event {
            kind: EventKind::Snapshot,
            version: row.row_version(),
            row,
            old: None,
            at: None,
        }))
    }

    /// The event that a change in the entry at `at` causes for the subscription, if any.
    pub(super) fn event(&self, change: &Change, at: Position, steps: &StepBudget) -> Result<Option<Event>> {
        // A change of the expiry alone is no event.
        if matches!(change, Change::Ttl { .. }) {
            return Ok(None);
        }
        let Some((_, old, new)) = change.row().filter(|(map, _, _)| *map == self.map()) else {
            return Ok(None);
        };
        let selected =
            |record: Option<&Record>| record.map_or(Ok(false), |record| self.matches(record, steps));
        let (was_in, is_in) = (selected(old)?, selected(new)?);
        Ok(match (old.filter(|_| was_in), new) {
            (old, Some(new)) if is_in => Some(Event {
                kind: if old.is_some() { EventKind::Updated } else { EventKind::Added },
                row: new.clone(),
                old: old.cloned(),
                version: new.row_version(),
                at: Some(at),
            }),
            (Some(_), Some(_)) if Mutant::HidesLeaving.is_on() => None,
            (Some(old), new) => Some(Event {
                kind: EventKind::Removed,
                row: old.clone(),
                old: Some(old.clone()),
                version: new.map_or(RowVersion(at.seq.0), Record::row_version),
                at: Some(at),
            }),
            (None, _) => None,
        })
    }
}
