//! Defines a map, and starts the backfill of the rolling features that this adds to it.

use super::{access::Caller, service::Service, size, trial};
use embergrid_base::types::{JobId, Result};
use embergrid_core::catalog::{Catalog, Command, Map, MapFile};

impl Service {
    /// Creates a map, or brings it to what its file says.
    pub(super) async fn define_map(&self, caller: &Caller, file: MapFile) -> Result<()> {
        if file.rolling.is_none() {
            return self.grid.propose(Command::CreateMap(file)).await.map(drop);
        }
        let catalog = self.grid.catalog();
        let mut next = Catalog::clone(&catalog);
        next.apply(&Command::CreateMap(file.clone()))?;
        let (before, after) = (catalog.map(&file.map).ok().map(|map| &**map), next.map(&file.map)?);
        trial::check(&self.grid, caller, before, after).await?;
        let adds_features = !after.features_added(before).is_empty();
        let rows = if adds_features { size::size(&self.grid, after.id).await? } else { 0 };
        self.grid
            .propose(Command::CreateRollingMap { file, rows, at: self.grid.time_of_day() })
            .await
            .map(drop)
    }

    /// Starts a job that computes these features for the rows that the map has now.
    pub(super) async fn start_backfill(&self, map: &Map, features: Vec<String>) -> Result<JobId> {
        self.grid.start_backfill(&map.name, features, size::size(&self.grid, map.id).await?).await
    }
}
