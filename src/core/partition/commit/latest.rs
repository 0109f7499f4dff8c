//! The rows of latest maps (protocol rule 101): every change of one is made here.
//!
//! A latest row has the version with which its event was created, and so knows that event's row among the
//! others of the entity. Its expiry time is the time at which the entity falls silent, and after that the
//! time at which it is forgotten.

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
    /// Replaces an entity's latest row by the `row` of a new event in `map`, unless that is older.
    pub(crate) fn advance_latest(&self, map: MapId, row: &Record, event: &AdmittedEvent) -> Option<Change> {
        // The write may have begun under an earlier view.
        let parent = self.view.maps.get(&map)?;
        let plan = parent.latest.as_ref()?;
        let key = plan.key_of(affinity_of(row.key())?)?;
        let old = self.latest_by_key(plan.map, key.packed());
        let value = project(parent, row, Scalar::Bool(false))?;
        let is_older = old.as_ref().is_some_and(|old| plan.time(&value) < plan.time(old.value()));
        if is_older && !event.overtakes_outliers && !Mutant::LatestTakesOlderEvents.is_on() {
            return None;
        }
        let row_version = row.row_version();
        let expires_at = self.expires_at(plan.first_expiry);
        let new = Record::new(&Parts { row_version, expires_at, ..Parts::of(key.packed(), &value) });
        Some(Change::Put { map: plan.map, old, new })
    }

    /// Adds the changes of the latest rows that show a row which an entry changes.
    #[inline]
    pub(super) fn refresh_latest_rows(&self, changes: &mut Changes) {
        if !self.view.has_latest_maps {
            return;
        }
        let refreshed = changes.iter().filter_map(|change| {
            let (map, _, new) = change.row()?;
            self.refresh_latest(self.view.maps.get(&map)?, new?)
        });
        let refreshed = Vec::from_iter(refreshed);
        changes.extend(refreshed);
    }

    /// Copies the new values of a stored row, if its entity's latest row shows it. That neither begins nor
    /// ends a silence.
    fn refresh_latest(&self, parent: &MapView, row: &Record) -> Option<Change> {
        let (plan, old) = self.latest_showing(parent, row)?;
        let value = project(parent, row, plan.silent(old.value())).filter(|value| value != old.value())?;
        let new = Record::new(&Parts { value: &value, ..old.parts() });
        Some(Change::Scored { map: plan.map, old, new })
    }

    /// Flags a row whose expiry time has come as silent; none unless it is a latest row that awaits this. Any
    /// other row expires.
    pub(crate) fn flag_silent(&self, map: MapId, old: &Record) -> Option<Change> {
        let parent = self.view.maps.get(&self.view.maps.get(&map)?.map.latest_of?)?;
        let plan = parent.latest.as_ref()?;
        let awaits_flag = plan.silent(old.value()) == Scalar::Bool(false) || Mutant::RepeatsSilence.is_on();
        let value = awaits_flag.then(|| plan.flagged(old.value()))??;
        let due = old.expires_at().zip(plan.kept_silent_ms);
        let expires_at = due.map(|(since, ms)| Timestamp(since.0.saturating_add_unsigned(ms)));
        let new = Record::new(&Parts { value: &value, expires_at, ..old.parts() });
        Some(Change::Scored { map, old: old.clone(), new })
    }

    /// Removes the latest row of an entity, which is given by the key of its window state; none if it has no
    /// such row.
    pub(crate) fn remove_latest(&self, parent: &MapView, entity: &Key) -> Option<Change> {
        let KeyRef::Bytes(entity) = entity.payload() else { return None };
        let (plan, old) = self.latest_of(parent, entity)?;
        Some(Change::Remove { map: plan.map, old })
    }

    /// Removes the latest row that shows a row of the parent; none if it shows another event.
    pub(crate) fn remove_latest_showing(&self, parent: &MapView, row: &Record) -> Option<Change> {
        let (plan, old) = self.latest_showing(parent, row)?;
        Some(Change::Remove { map: plan.map, old })
    }

    fn latest_of<'v>(&self, parent: &'v MapView, entity: &[u8]) -> Option<(&'v LatestPlan, Record)> {
        let plan = parent.latest.as_ref()?;
        Some((plan, self.latest_by_key(plan.map, plan.key_of(entity)?.packed())?))
    }

    fn latest_showing<'v>(&self, parent: &'v MapView, row: &Record) -> Option<(&'v LatestPlan, Record)> {
        let (plan, latest) = self.latest_of(parent, affinity_of(row.key())?)?;
        let creation = Creation::decode(created(parent.rolling.as_ref()?, row));
        creation.is_shown_by(latest.row_version()).then_some((plan, latest))
    }
}

/// The packed latest row of a stored row. It is shorter than that, and so always fits.
fn project(parent: &MapView, row: &Record, silent: Scalar<'_>) -> Option<Vec<u8>> {
    let row = RowRef::trusted(parent.map.schema()?, row.value()).ok()?;
    parent.latest.as_ref()?.project(row, silent).ok()
}
