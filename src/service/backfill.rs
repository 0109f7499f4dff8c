//! Backfills: jobs that compute added rolling features for the stored rows of a map.

use super::{access::Caller, service::Service, size, trial};
use embergrid_base::{
    resource::{Spec, map::MapSpec},
    types::{JobId, Result},
};
use embergrid_core::catalog::{Catalog, ChangeSet, Map};

impl Service {
    /// Makes the set start a backfill in every map to which it adds rolling features.
    pub(super) fn request_backfills(&self, set: &mut ChangeSet) {
        let maps = set.definitions.iter().filter(|definition| definition.kind == MapSpec::KIND);
        set.backfills = maps.map(|map| (map.name.clone(), 0)).collect();
        set.at = self.grid.time_of_day();
    }

    /// Tries the set's rolling features on stored rows, and counts the rows for its backfills. `after` is the catalog with the set.
    pub(super) async fn prepare_backfills(
        &self,
        caller: &Caller,
        set: &mut ChangeSet,
        before: &Catalog,
        after: &Catalog,
    ) -> Result<()> {
        for (name, rows) in &mut set.backfills {
            let (before, after) = (before.map(name).ok().map(|map| &**map), after.map(name)?);
            let tried = trial::check(&self.grid, caller, before, after).await;
            tried.map_err(|error| error.within(format_args!("map `{name}`")))?;
            if !after.features_added(before).is_empty() {
                *rows = size::size(&self.grid, after.id).await?;
            }
        }
        Ok(())
    }

    /// Starts a job that computes these features for the rows that the map has now.
    pub(super) async fn start_backfill(&self, map: &Map, features: Vec<String>) -> Result<JobId> {
        self.grid.start_backfill(&map.name, features, size::size(&self.grid, map.id).await?).await
    }
}
