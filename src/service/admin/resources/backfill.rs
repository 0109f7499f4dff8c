//! The steps of an apply (the request that creates or changes definitions) that concern the stored rows of a
//! map.
//!
//! Added rolling features need a *backfill*, the job that computes them for the existing rows. A change may
//! also convert a state map, whose rows every write replaces, into an event map, whose rows the first write
//! fixes, or the reverse.

use embergrid_api::resource::{Spec, map::MapSpec};
use embergrid_catalog::{Catalog, ChangeSet};
use embergrid_types::{Error, Result};

use super::trial;
use crate::{access::Caller, query::size, service::Service};

impl Service {
    /// Makes the set start a backfill in every map to which it adds rolling features.
    pub(super) fn request_backfills(&self, set: &mut ChangeSet) {
        let maps = set.definitions.iter().filter(|definition| definition.kind == MapSpec::KIND);
        // The 0 stands for the map's number of rows, which `prepare_backfills` fills in.
        set.backfills = maps.map(|map| (map.name.clone(), 0)).collect();
    }

    /// Refuses to turn a state map that has rows into an event map, or the reverse, without `force`. Its
    /// writers rely on one of the two contracts.
    pub(super) async fn check_conversions(
        &self,
        set: &ChangeSet,
        before: &Catalog,
        after: &Catalog,
    ) -> Result<()> {
        if set.force {
            return Ok(());
        }

        for old in before.maps() {
            let Some(new) = after.map_by_id(old.id) else { continue };
            if old.is_event_map() == new.is_event_map() || size::size(&self.grid, old.id).await? == 0 {
                continue;
            }

            let (kind, effect) = if !new.is_event_map() {
                ("a state map", "a write would then replace a stored event, and might decide it again")
            } else if new.rolling.is_some() {
                ("an event map for good", "a write could then change only the labels of a stored row")
            } else {
                ("an event map", "a write could then change only the labels of a stored row")
            };
            return Err(Error::conflict(format!(
                "map `{}` has rows, and would become {kind}: {effect}",
                old.name
            ))
            .hint("if its writers are ready for that, repeat with `--force`; otherwise create another map"));
        }
        Ok(())
    }

    /// Tries the set's rolling features on stored rows, and counts the rows for its backfills. `after` is the
    /// catalog with the set.
    pub(super) async fn prepare_backfills(
        &self,
        caller: &Caller,
        set: &mut ChangeSet,
        before: &Catalog,
        after: &Catalog,
    ) -> Result<()> {
        for (name, rows) in &mut set.backfills {
            let before = before.map(name).ok().map(|map| &**map);
            let map = after.map(name)?;
            let tried = trial::check(&self.grid, caller, before, after, map).await;
            tried.map_err(|error| error.within(format_args!("map `{name}`")))?;
            if !map.features_added(before).is_empty() {
                *rows = size::size(&self.grid, map.id).await?;
            }
        }
        Ok(())
    }
}
