//! `embergrid map features`: reads the current rolling features of one entity, without writing a row.
//! With `--from`, it is a [retrieval](super::retrieval).

use std::path::PathBuf;

use clap::Args;
use embergrid_base::row::{Scalar, features_to_json, scalar_to_json};
use embergrid_types::Timestamp;
use serde_json::json;

use super::retrieval::RetrievalArgs;
use crate::{command_env::CommandEnv, failure::Result};

/// Show the rolling features of an entity, such as a card, or add them to the rows of a file.
///
/// For one entity, these are the values that its next event would get.
///
/// With `--from`, each row of the file gets the features that its entity had at its time. They are computed
/// from the events and labels that were known strictly before then.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  embergrid map features payments card-17")]
pub(super) struct Features {
    /// The map's name.
    map: String,
    /// The entity, such as a card id.
    #[arg(allow_hyphen_values = true, required_unless_present = "from", conflicts_with = "DialectArgs")]
    value: Option<String>,
    /// The kind of entity, such as `merchant` [default: the affinity column].
    #[arg(long)]
    entity: Option<String>,
    /// The time at which the windows end, such as `2027-01-31T08:00:00Z`. A date means midnight UTC. It must
    /// be later than the entity's newest event [default: now].
    #[arg(long, value_name = "TIME", value_parser = Timestamp::from_time_or_date)]
    at: Option<Timestamp>,
    /// A CSV, JSONL or Parquet file with a column of entities and one of times, or `-` for stdin.
    #[arg(long, value_name = "FILE|-", conflicts_with_all = ["value", "at"])]
    from: Option<PathBuf>,
    #[command(flatten)]
    retrieval: RetrievalArgs,
}

impl Features {
    pub(super) async fn run(self, env: &CommandEnv) -> Result {
        let map = env.map(&self.map).await?;
        if let Some(from) = &self.from {
            return self.retrieval.run(env, map, self.entity, from).await;
        }
        let value = self.value.unwrap_or_default();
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
            Some(entity) => map.get_features_of(entity, &value, self.at).await?,
            None => map.get_features_at(&value, self.at).await?,
        };

        let row = row.columns()?;
        let features = features_to_json(row);
        let lines = Vec::from_iter(row.features().map(|(name, value)| match value {
            Scalar::Vector(_) | Scalar::List(_) => format!("{name} = {}", scalar_to_json(value)),
            _ => format!("{name} = {value}"),
        }));
        Ok(env.output.answer(&json!({ "entity": value, "features": features }), lines.join("\n"))?)
    }
}
