//! The rows of latest maps: every change of one is made here (protocol rule 101).
//!
//! A *latest map* is a read-only map with one row for each entity (such as a card) of its *parent*, a map
//! whose rows are events. That row *shows* the entity's newest event, such as the card's last payment. Both
//! rows are in the same partition, and change in the same log entry.
//!
//! A latest row has the version with which its event was created, which identifies that event among the
//! others of the entity.
//!
//! An entity that has had no event for a while is *silent*. The expiry time of its latest row serves as the
//! timer: it is first the time at which the entity falls silent, and after that the time at which the row is
//! removed.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`. A `Mutant` is a deliberate fault that only
//! the simulator can switch on.

use embergrid_base::{
    mutant::Mutant,
    row::{RowRef, Scalar},
};
use embergrid_types::{Key, KeyRef, MapId, Timestamp, affinity_of};

use super::{entities::AdmittedEvent, log_writer::LogWriter};
use crate::{
    partition::{
        replica::{
            creation::Creation,
            entry::{Change, Changes},
            window_states::created,
        },
        view::{MapView, latest::LatestPlan},
    },
    store::{Parts, Record},
};

impl LogWriter<'_> {
    /// The change that makes a new event its entity's latest row. `row` is the event's row in the parent
    /// `map`.
    ///
    /// Returns `None` if the map has no latest map, or the entity has a newer event.
    pub(crate) fn advance_latest(&self, map: MapId, row: &Record, event: &AdmittedEvent) -> Option<Change> {
        // The write may have begun under an earlier catalog version, so its own view of the map is not used.
        let parent = self.view.maps.get(&map)?;
        let plan = parent.latest.as_ref()?;
        let key = plan.key_of(affinity_of(row.key())?)?;
        let old = self.latest_by_key(plan.map, key.packed());
        let value = project(parent, row, Scalar::Bool(false))?;

        // A late event leaves the row alone. The exception is a row whose time is an outlier, such as a year
        // ahead, which would otherwise hide every real event until then.
        let is_older = old.as_ref().is_some_and(|old| plan.time(&value) < plan.time(old.value()));
        if is_older && !event.overtakes_outliers && !Mutant::LatestTakesOlderEvents.is_on() {
            return None;
        }

        let row_version = row.row_version();
        let expires_at = self.expires_at(plan.first_expiry);
        let new = Record::new(&Parts { row_version, expires_at, ..Parts::of(key.packed(), &value) });
        Some(Change::Put { map: plan.map, old, new })
    }

    /// Completes the changes of an entry: if one of them changes an event that a latest row shows, such as by
    /// a label or a late score, this adds the same change of the latest row.
    #[inline]
    pub(super) fn refresh_latest_rows(&self, changes: &mut Changes) {
        if !self.view.has_latest_maps {
            return;
        }

        let mut refreshed = Vec::new();
        for change in changes.iter() {
            if let Some((map, _, Some(new))) = change.row()
                && !matches!(change, Change::Recall { .. })
                && let Some(parent) = self.view.maps.get(&map)
                && let Some(refresh) = self.refresh_latest(parent, new)
            {
                refreshed.push(refresh);
            }
        }
        changes.extend(refreshed);
    }

    /// The change that copies the new values of a stored event into the latest row that shows it. That
    /// neither begins nor ends a silence.
    fn refresh_latest(&self, parent: &MapView, row: &Record) -> Option<Change> {
        let (plan, old) = self.latest_showing(parent, row)?;
        let value = project(parent, row, plan.silent(old.value()))?;
        if value == old.value() {
            return None;
        }

        let new = Record::new(&Parts { value: &value, ..old.parts() });
        Some(Change::Scored { map: plan.map, old, new })
    }

    /// The change that flags a latest row as silent, when its expiry time has come.
    ///
    /// Returns `None` for any other row, which then expires: a row of an ordinary map, of a latest map
    /// without the column `silent`, or one that is flagged already.
    pub(crate) fn flag_silent(&self, map: MapId, old: &Record) -> Option<Change> {
        let parent_id = self.view.maps.get(&map)?.map.latest_of?;
        let plan = self.view.maps.get(&parent_id)?.latest.as_ref()?;
        let awaits_flag = plan.silent(old.value()) == Scalar::Bool(false) || Mutant::RepeatsSilence.is_on();
        if !awaits_flag {
            return None;
        }

        let value = plan.flagged(old.value())?;
        let expires_at = match (old.expires_at(), plan.kept_silent_ms) {
            (Some(silent_since), Some(kept_ms)) => {
                Some(Timestamp(silent_since.0.saturating_add_unsigned(kept_ms)))
            }
            _ => None,
        };
        let new = Record::new(&Parts { value: &value, expires_at, ..old.parts() });
        Some(Change::Scored { map, old: old.clone(), new })
    }

    /// The change that removes the latest row of an entity, if it has one. `entity` is the key of its window
    /// state.
    pub(crate) fn remove_latest(&self, parent: &MapView, entity: &Key) -> Option<Change> {
        let KeyRef::Bytes(entity) = entity.payload() else { return None };
        let (plan, old) = self.latest_of(parent, entity)?;
        Some(Change::Remove { map: plan.map, old })
    }

    /// The change that removes the latest row that shows this row of the parent. `None` if the latest row
    /// shows another event.
    pub(crate) fn remove_latest_showing(&self, parent: &MapView, row: &Record) -> Option<Change> {
        let (plan, old) = self.latest_showing(parent, row)?;
        Some(Change::Remove { map: plan.map, old })
    }

    /// The latest row of an entity, with the plan of its latest map.
    fn latest_of<'v>(&self, parent: &'v MapView, entity: &[u8]) -> Option<(&'v LatestPlan, Record)> {
        let plan = parent.latest.as_ref()?;
        let key = plan.key_of(entity)?;
        let latest = self.latest_by_key(plan.map, key.packed())?;
        Some((plan, latest))
    }

    /// Like [`latest_of`](Self::latest_of) for the entity of an event's `row`, but only if the latest row
    /// shows that very event.
    fn latest_showing<'v>(&self, parent: &'v MapView, row: &Record) -> Option<(&'v LatestPlan, Record)> {
        let (plan, latest) = self.latest_of(parent, affinity_of(row.key())?)?;
        let creation = Creation::decode(created(parent.rolling.as_ref()?, row));
        creation.is_shown_by(latest.row_version()).then_some((plan, latest))
    }
}

/// Packs the latest row that shows a row of the parent, with `silent` as the value of its column of that
/// name. It is shorter than the parent's row, and so never too long.
fn project(parent: &MapView, row: &Record, silent: Scalar<'_>) -> Option<Vec<u8>> {
    let row = RowRef::trusted(parent.map.schema()?, row.value()).ok()?;
    parent.latest.as_ref()?.project(row, silent).ok()
}
