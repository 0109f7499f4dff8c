//! `embergrid map forget`: discards the summaries of past events from which an entity's rolling features
//! (time-window aggregates) are computed.

use std::time::Duration;

use clap::Args;
use embergrid_base::row::Expiry;
use serde_json::json;

use crate::{command_env::CommandEnv, confirm::confirm, failure::Result, figures::count};

/// Reset the rolling features of one entity, such as a card, or of all idle entities. Rows are not removed,
/// and other entities keep their values: to erase a person, use `map erase`.
///
/// The next event of a forgotten entity counts as its first. With `--idle` the command asks for confirmation;
/// if it is interrupted, run it again.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  embergrid map forget payments card-17")]
pub(super) struct Forget {
    /// The map's name.
    map: String,
    /// The entity: a value of the map's affinity column, or of `--entity`.
    #[arg(allow_hyphen_values = true, required_unless_present = "idle", conflicts_with = "idle")]
    value: Option<String>,
    /// Another `entity` in the schema, such as `merchant` [default: the affinity column].
    #[arg(long, value_name = "ENTITY", conflicts_with = "idle")]
    entity: Option<String>,
    /// Forget all entities whose newest event is at least this old, such as `30d`, those of the context
    /// included.
    #[arg(long, value_name = "TIME", value_parser = parse_age)]
    idle: Option<Duration>,
    /// Do not ask for confirmation before resetting the rolling features of idle entities.
    #[arg(long)]
    yes: bool,
}

fn parse_age(text: &str) -> embergrid_types::Result<Duration> {
    Expiry::parse_age_ms(text).map(Duration::from_millis)
}

impl Forget {
    pub(super) async fn run(self, env: &CommandEnv) -> Result {
        let map = env.map(&self.map).await?;
        let value = self.value.unwrap_or_default();
        let forgotten = match (self.idle, &self.entity) {
            (Some(idle), _) => {
                let loss =
                    format!("this resets the rolling features of the idle entities of the map {}", self.map);
                confirm(env.output, self.yes, &loss)?;
                map.forget_idle(idle).await?
            }
            (None, Some(entity)) => map.forget_of(entity, value).await?.into(),
            (None, None) => map.forget(value).await?.into(),
        };

        super::erase::note_other_windows(env, &map);
        let text = format!("entities of {} that were forgotten: {}", self.map, count(forgotten));
        Ok(env.output.answer(&json!({ "map": self.map, "forgotten": forgotten }), text)?)
    }
}
