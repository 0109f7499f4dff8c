//! `embergrid map features`: reads the current rolling features of one entity, without writing a row.

use clap::Args;
use embergrid_base::row::{Scalar, features_to_json, scalar_to_json};
use embergrid_types::Timestamp;
use serde_json::json;

use crate::{command_env::CommandEnv, failure::Result};

/// Show the current rolling features of an entity, such as a card.
///
/// These are the values that the entity's next event would get.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  embergrid map features payments card-17")]
pub(super) struct Features {
    /// The map's name.
    map: String,
    /// The entity, such as a card id.
    #[arg(allow_hyphen_values = true)]
    value: String,
    /// The kind of entity, such as `merchant` [default: the affinity column].
    #[arg(long)]
    entity: Option<String>,
    /// The time at which the windows end, such as `2027-01-31T08:00:00Z`. A date means midnight UTC [default:
    /// now].
    #[arg(long, value_name = "TIME", value_parser = Timestamp::from_time_or_date)]
    at: Option<Timestamp>,
}

impl Features {
    pub(super) async fn run(self, env: &CommandEnv) -> Result {
        let map = env.map(&self.map).await?;
        let description = map.description();

        // The map's own entity is its affinity column, by which rows are partitioned. The features of any
        // other, such as a merchant, live in other partitions (they are the map's *context*), and are read by
        // another call.
        let own =
            description.schema.as_ref().and_then(|schema| Some(&schema.columns()[schema.affinity()?].name));
        let is_context = |name: &&String| {
            Some(*name) != own || description.context_entities().any(|known| known == name.as_str())
        };
        let row = match self.entity.as_ref().filter(is_context) {
            Some(entity) => map.get_features_of(entity, &self.value, self.at).await?,
            None => map.get_features_at(&self.value, self.at).await?,
        };

        let row = row.columns()?;
        if self.at.is_some() && row.features().all(|(_, value)| value.is_null()) {
            env.output.note(
                "features are null if `--at` precedes the entity's newest event by more than the map's \
                 lateness",
            );
        }

        let features = features_to_json(row);
        let lines = Vec::from_iter(row.features().map(|(name, value)| match value {
            Scalar::Vector(_) | Scalar::List(_) => format!("{name} = {}", scalar_to_json(value)),
            _ => format!("{name} = {value}"),
        }));
        Ok(env.output.answer(&json!({ "entity": self.value, "features": features }), lines.join("\n"))?)
    }
}
