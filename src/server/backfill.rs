//! Defines a map, and starts the backfill of the rolling features that this adds to it.

use super::{access::Caller, service::Service, size, trial};
use embergrid_base::types::{JobId, Result};
use embergrid_core::catalog::{Catalog, Command, Map, MapFile};

impl Service {
    /// Creates a map, or brings it to what its file says.
    pub(super) async fn define_map(&self, caller: &Caller, file: MapFile) -> Result<()> {
        let (name, catalog) = (file.map.clone(), self.grid.catalog());
        let before = catalog.map(&name).ok().map(|map| &**map);
        if file.rolling.is_some() {
            let mut after = Catalog::clone(&catalog);
            after.apply(&Command::CreateMap(file.clone()))?;
            trial::check(&self.grid, caller, before, after.map(&name)?).await?;
        }
        self.grid.propose(Command::CreateMap(file)).await?;
        let map = self.grid.catalog().map(&name)?.clone();
        let features = map.features_added(before);
        if !features.is_empty() {
            let hint = format!("the features were added, and are null until `embergrid job backfill {name}`");
            self.start_backfill(&map, features).await.map_err(|error| error.hint(hint))?;
        }
        Ok(())
    }

    /// Starts a job that computes these features for the rows that the map has now.
    pub(super) async fn start_backfill(&self, map: &Map, features: Vec<String>) -> Result<JobId> {
        self.grid.start_backfill(&map.name, features, size::size(&self.grid, map.id).await?).await
    }
}
