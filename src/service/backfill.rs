//! Defines a map, and starts the backfill of the rolling features that this adds to it.

use super::{access::Caller, service::Service, size, trial};
use embergrid_base::types::{Error, JobId, Result};
use embergrid_core::catalog::{Catalog, Command, Map, MapFile, MapOutcome, Response};

impl Service {
    /// Creates a map, or brings it to what its file says.
    pub(super) async fn define_map(&self, caller: &Caller, file: MapFile) -> Result<MapOutcome> {
        let command = match file.rolling {
            Some(_) => self.try_rolling_map(caller, file).await?,
            None => Command::CreateMap(file),
        };
        match self.grid.propose(command).await? {
            Response::Map { outcome, .. } => Ok(outcome),
            _ => Err(Error::internal("unexpected kind of reply to the definition of a map")),
        }
    }

    /// The command that defines a map with rolling features, once they have passed their trial.
    async fn try_rolling_map(&self, caller: &Caller, file: MapFile) -> Result<Command> {
        let catalog = self.grid.catalog();
        let mut next = Catalog::clone(&catalog);
        next.apply(&Command::CreateMap(file.clone()))?;
        let (before, after) = (catalog.map(&file.map).ok().map(|map| &**map), next.map(&file.map)?);
        trial::check(&self.grid, caller, before, after).await?;
        let adds_features = !after.features_added(before).is_empty();
        let rows = if adds_features { size::size(&self.grid, after.id).await? } else { 0 };
        Ok(Command::CreateRollingMap { file, rows, at: self.grid.time_of_day() })
    }

    /// Starts a job that computes these features for the rows that the map has now.
    pub(super) async fn start_backfill(&self, map: &Map, features: Vec<String>) -> Result<JobId> {
        self.grid.start_backfill(&map.name, features, size::size(&self.grid, map.id).await?).await
    }
}
