//! Turns rows and their changes into the events of one subscription, by evaluating its [`RowFilter`].
//!
//! The kind of an event depends on whether the filter selects the row before and after the change. With
//! `amount > 100`, an update from 50 to 200 is `Added`, one from 200 to 300 is `Updated`, and one from 300 to
//! 50 is `Removed`.
//!
//! A filter is compiled for one schema of its map, so it also has to follow the changes of the catalog.
//!
//! A `Mutant` is a deliberate fault that only the simulator can switch on.

use embergrid_base::mutant::Mutant;
use embergrid_definitions::expr::StepBudget;
use embergrid_types::{Error, Position, Result, RowVersion};

use super::{Event, EventKind, FeedInput, is_readable};
use crate::{
    filter::RowFilter,
    partition::{Change, Cutover, View},
    store::Record,
};

impl RowFilter {
    /// Follows a *cut-over*, the log entry that switches the partition to another version of the catalog.
    /// `view` is the compiled form of that version or of a later one. Fails if the entry drops the map.
    pub(super) fn follow(&mut self, catalog: &Cutover, view: &View) -> Result<()> {
        if catalog.drops(self.map()) {
            return Err(Error::not_found("the map was dropped"));
        }
        self.upgrade_to_view(view)
    }

    /// Adopts the partition's current catalog, for a subscriber that begins or skips to the end of the log.
    /// Fails if this node does not have that catalog yet, or the partition does not have the map.
    pub(super) fn catch_up(&mut self, source: &FeedInput<'_>) -> Result<()> {
        if !is_readable(source.log, source.view) {
            let error = Error::unavailable("this node has not yet received the partition's catalog");
            return Err(error.hint("retry in a moment"));
        }

        // The length is read only for its error, if the partition lacks the map. That does not prove that the
        // map was dropped: the partition may be yet to create it.
        source.reader.len(self.map())?;
        self.upgrade_to_view(source.view)
    }

    /// Compiles the filter again if the view has a later schema of the map.
    fn upgrade_to_view(&mut self, view: &View) -> Result<()> {
        match view.maps.get(&self.map()) {
            Some(map) => self.upgrade(&map.map),
            // The view is ahead of the subscriber. A later entry drops the map, and ends the subscription.
            None => Ok(()),
        }
    }

    /// Evaluates the condition within the step budget of one row, a limit on its work. The steps are charged
    /// to `slice`, the budget of the feed's current time slice. An absent row is not selected.
    ///
    /// The outer error says that the row cannot be read, and ends the subscription. The inner one is a
    /// failure of the condition on this row, which is reported as an event.
    fn select(&self, row: Option<&Record>, slice: &StepBudget) -> Result<Result<bool>> {
        let steps = StepBudget::for_row();
        let selected = match row {
            Some(row) => self.evaluate(row, &steps),
            None => Ok(Ok(false)),
        };
        slice.spend(steps.spent());
        selected
    }

    /// The event for a row of a snapshot, or `None` if the condition is false for it.
    pub(super) fn snapshot(&self, row: &Record, slice: &StepBudget) -> Result<Option<Event>> {
        let failure = match self.select(Some(row), slice)? {
            Ok(false) => return Ok(None),
            Ok(true) => None,
            Err(error) => Some(Box::new(error)),
        };
        Ok(Some(Event { failure, ..event(EventKind::Snapshot, row, None) }))
    }

    /// Emits the events for one change of the entry at `position`.
    pub(super) fn events(
        &self,
        change: &Change,
        position: Position,
        slice: &StepBudget,
        mut emit: impl FnMut(Event),
    ) -> Result<()> {
        // A change of the time to live alone is not an event, and neither is the return of an archived row.
        if matches!(change, Change::Metadata { .. } | Change::Recall { .. }) {
            return Ok(());
        }
        let Some((map, old, new)) = change.row() else { return Ok(()) };
        if map != self.map() {
            return Ok(());
        }

        let was_selected = self.select(old, slice)?;
        let is_selected = self.select(new, slice)?;
        let selected_old = if was_selected == Ok(true) { old } else { None };
        match (selected_old, new) {
            (old, Some(new)) if is_selected == Ok(true) => {
                let kind = if old.is_some() { EventKind::Updated } else { EventKind::Added };
                emit(Event { old: old.cloned(), ..event(kind, new, Some(position)) });
            }
            (Some(_), Some(_)) if Mutant::HidesLeaving.is_on() => {}
            // The row is gone, or the condition has become false or begun to fail.
            (Some(old), new) => emit(Event {
                old: Some(old.clone()),
                version: new.map_or(RowVersion(position.seq.0), Record::row_version),
                cause: change.cause(),
                ..event(EventKind::Removed, old, Some(position))
            }),
            (None, _) => {}
        }

        // A failure of the condition is reported in an event of its own.
        if let Some(new) = new
            && let Err(error) = is_selected
        {
            emit(Event { failure: Some(Box::new(error)), ..event(EventKind::Added, new, Some(position)) });
        }
        Ok(())
    }
}

fn event(kind: EventKind, row: &Record, at: Option<Position>) -> Event {
    Event { kind, row: row.clone(), old: None, version: row.row_version(), at, cause: None, failure: None }
}
