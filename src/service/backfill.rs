//! Backfills: jobs that compute added rolling features for the stored rows of a map.

use super::{access::Caller, service::Service, size, trial};
use embergrid_api::resource::{Spec, map::MapSpec};
use embergrid_base::types::Result;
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
}
