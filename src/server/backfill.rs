//! Defines a map, and starts the backfill of the rolling features that this adds to it.

use super::{service::Service, size};
use embergrid_base::types::{JobId, Result};
use embergrid_core::catalog::{Command, Map, MapFile};

impl Service {
    /// Creates a map, or adds what it lacks.
    pub(super) async fn define_map(&self, file: MapFile) -> Result<()> {
        let name = file.map.clone();
        let before = self.grid.catalog().map(&name).ok().and_then(|map| Some(map.schema()?.id()));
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
