//! `embergrid map forget`

use std::time::Duration;

use clap::Args;
use serde_json::json;

use crate::{confirm::confirm, context::Context, failure::Result, figures::count};
use embergrid_base::{row::Expiry, types};

/// Delete the rolling history of one entity, or of all idle entities. Rows are not removed.
///
/// The next event of a forgotten entity counts as its first. With `--idle` the command asks for confirmation;
/// if it is interrupted, run it again.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  embergrid map forget payments card-17")]
pub(super) struct Forget {
    /// The map's name.
    map: String,
    /// The entity: a value of the map's affinity column.
    #[arg(allow_hyphen_values = true, required_unless_present = "idle", conflicts_with = "idle")]
    entity: Option<String>,
    /// Forget all entities whose newest event is at least this old, such as `30d`.
    #[arg(long, value_name = "TIME", value_parser = parse_age)]
    idle: Option<Duration>,
    /// Do not ask for confirmation before deleting the histories of idle entities.
    #[arg(long)]
    yes: bool,
}

fn parse_age(text: &str) -> types::Result<Duration> {
    Expiry::parse_age_ms(text).map(Duration::from_millis)
}

impl Forget {
    pub(super) async fn run(self, context: &Context) -> Result {
        let map = context.map(&self.map).await?;
        let forgotten = match self.idle {
            Some(idle) => {
                let loss = format!("this drops the histories of the idle entities of the map {}", self.map);
                confirm(context.output, self.yes, &loss)?;
                map.forget_idle(idle).await?
            }
            None => map.forget(self.entity.unwrap_or_default()).await?.into(),
        };
        let text = format!("entities of {} that were forgotten: {}", self.map, count(forgotten));
        Ok(context.output.answer(&json!({ "map": self.map, "forgotten": forgotten }), text)?)
    }
}
