//! A feed's use of its row filter: it follows the catalog, and turns changes of rows into events.

use embergrid_base::mutant::Mutant;
use embergrid_definitions::expr::StepBudget;
use embergrid_types::{Error, Position, Result, RowVersion};

use super::{Event, EventKind, Source, is_readable};
use crate::{
    filter::RowFilter,
    partition::{Change, Cutover, View},
    store::Record,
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
        if !is_readable(source.log, source.view) {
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

    /// Evaluates the condition within the budget of one row, and charges the steps to the turn.
    fn select(&self, row: Option<&Record>, turn: &StepBudget) -> Result<Result<bool>> {
        let steps = StepBudget::for_row();
        let selected = row.map_or(Ok(Ok(false)), |row| self.evaluate(row, &steps));
        turn.spend(steps.spent());
        selected
    }

    /// The row as part of a snapshot.
    pub(super) fn snapshot(&self, row: &Record, turn: &StepBudget) -> Result<Option<Event>> {
        Ok(match self.select(Some(row), turn)? {
            Ok(false) => None,
            selected => {
                Some(Event { failure: selected.err().map(Box::new), ..event(EventKind::Snapshot, row, None) })
            }
        })
    }

    /// Emits the events of a change in the entry at `at`. A row on which the condition begins to fail leaves
    /// the selection.
    pub(super) fn events(
        &self,
        change: &Change,
        at: Position,
        turn: &StepBudget,
        mut emit: impl FnMut(Event),
    ) -> Result<()> {
        // A change of the lifetime alone is no event.
        if matches!(change, Change::Ttl { .. }) {
            return Ok(());
        }
        let Some((_, old, new)) = change.row().filter(|(map, _, _)| *map == self.map()) else {
            return Ok(());
        };
        let was_in = self.select(old, turn)?;
        let is_in = self.select(new, turn)?;
        match (old.filter(|_| was_in == Ok(true)), new) {
            (old, Some(new)) if is_in == Ok(true) => {
                let kind = if old.is_some() { EventKind::Updated } else { EventKind::Added };
                emit(Event { old: old.cloned(), ..event(kind, new, Some(at)) });
            }
            (Some(_), Some(_)) if Mutant::HidesLeaving.is_on() => {}
            (Some(old), new) => emit(Event {
                old: Some(old.clone()),
                version: new.map_or(RowVersion(at.seq.0), Record::row_version),
                cause: change.cause(),
                ..event(EventKind::Removed, old, Some(at))
            }),
            (None, _) => {}
        }
        if let (Some(new), Err(error)) = (new, is_in) {
            emit(Event { failure: Some(Box::new(error)), ..event(EventKind::Added, new, Some(at)) });
        }
        Ok(())
    }
}

fn event(kind: EventKind, row: &Record, at: Option<Position>) -> Event {
    Event { kind, row: row.clone(), old: None, version: row.row_version(), at, cause: None, failure: None }
}
