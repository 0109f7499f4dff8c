//! Backfills: jobs that compute added rolling features for the stored rows of a map.

use super::{access::Caller, service::Service, size, trial};
use embergrid_api::resource::{Spec, map::MapSpec};
use embergrid_base::types::{JobId, Result};
use embergrid_core::catalog::{Catalog, ChangeSet};

impl Service {
    /// Makes the set start a backfill in every map to which it adds rolling features.
    pub(super) fn request_backfills(&self, set: &mut ChangeSet) {
        let maps = set.definitions.iter().filter(|definition| definition.kind == MapSpec::KIND);
        set.backfills = maps.map(|map| (map.name.clone(), 0)).collect();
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
            let (before, map) = (before.map(name).ok().map(|map| &**map), after.map(name)?);
            let tried = trial::check(&self.grid, caller, before, after, map).await;
            tried.map_err(|error| error.within(format_args!("map `{name}`")))?;
            if !map.features_added(before).is_empty() {
                *rows = size::size(&self.grid, map.id).await?;
            }
        }
        Ok(())
    }

    /// Starts a job that computes the added features for the rows that the map has now, and replays its pending rows. One that
    /// is under way is returned, unless a recompute takes over from it.
    pub(super) async fn start_backfill(&self, caller: &Caller, map: &str, recompute: bool) -> Result<JobId> {
        let catalog = self.grid.catalog();
        let map = catalog.map(map)?;
        let running =
            catalog.jobs().find(|job| job.map == map.id && job.is_backfill() && !job.state.is_over());
        let features = match running.filter(|_| !recompute) {
            Some(job) if job.replay().is_none() && map.enrichment.sections.is_empty() => return Ok(job.id),
            // The catalog makes sure that its replay has the rows that were loaded meanwhile.
            Some(_) => Vec::new(),
            None => map.features_added(None),
        };
        let rows = size::size(&self.grid, map.id).await?;
        self.grid.start_backfill(&map.name, features, recompute, rows, caller.id()).await
    }
}
