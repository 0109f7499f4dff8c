//! `embergrid map remove`: removes one row by its key or, after a confirmation, all rows that match a
//! condition.

use clap::Args;
use embergrid_base::row::enrichment::recall_hint;
use embergrid_client::{Map, Removal, Sql};
use embergrid_service::row_json::{Old, Removed, keyed};
use embergrid_types::Key;
use serde_json::json;

use crate::{command_env::CommandEnv, confirm::confirm, failure::Result, figures::count, params::Params};

/// Remove one row, or all rows that match a condition.
///
/// With `--where`, the command asks for confirmation, and skips rows that change after they matched. If the
/// command is interrupted, run it again to remove the remaining rows.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  embergrid map remove screening 842302")]
pub(super) struct Remove {
    /// The map's name.
    map: String,
    /// The row's key.
    #[arg(allow_hyphen_values = true, required_unless_present = "predicate", conflicts_with = "predicate")]
    key: Option<String>,
    /// The row's partition key, such as a card id, if it has one.
    #[arg(long, conflicts_with = "predicate")]
    affinity: Option<String>,
    /// Remove the rows that match this SQL condition, such as `time < now() - interval '30 days'`.
    #[arg(long = "where", value_name = "EXPR")]
    predicate: Option<String>,
    #[command(flatten)]
    params: Params,
    /// Do not ask for confirmation.
    #[arg(long)]
    yes: bool,
}

impl Remove {
    pub(super) async fn run(self, env: &CommandEnv) -> Result {
        let predicate = self.params.sql(self.predicate.as_deref().unwrap_or_default())?;
        let map = env.map(&self.map).await?;
        match &self.key {
            Some(key) => self.remove_one(env, &map, key).await,
            None => self.remove_where(env, &map, predicate).await,
        }?;
        super::erase::note_other_windows(env, &map);
        Ok(())
    }

    async fn remove_where(&self, env: &CommandEnv, map: &Map, predicate: Sql) -> Result {
        let goes_on = self.yes || ask(env, map, predicate.clone()).await?;
        let Removal { removed, skipped } =
            if goes_on { map.remove_where(predicate).await? } else { Removal::default() };

        let mut text = format!("removed {} rows of {}", count(removed), self.map);
        if skipped > 0 {
            text += &format!("; skipped {} that changed after they matched", count(skipped));
        }
        Ok(env.output.answer(&json!({ "map": self.map, "removed": removed, "skipped": skipped }), text)?)
    }

    async fn remove_one(&self, env: &CommandEnv, map: &Map, key: &str) -> Result {
        let key = Key::parse(key, map.description().key_kind, self.affinity.as_deref())?;
        let embergrid_client::Removed { applied, old } = map.remove(&key).await?;

        let object = keyed(&key, Removed { removed: applied, old: Old::of_row(old.as_ref())? });
        let text = match &old {
            Some(old) => format!("removed {key}, version {}", old.version),
            None if applied => format!("removed {key}"),
            None if map.description().has_archive => {
                format!("there was no {key} ({})", recall_hint(&self.map))
            }
            None => format!("there was no {key}"),
        };
        Ok(env.output.answer(&object, text)?)
    }
}

/// Counts the matching rows and asks the user to confirm their removal. Returns false if there are none.
async fn ask(env: &CommandEnv, map: &Map, predicate: Sql) -> Result<bool> {
    let mut rows = map.query(predicate, None).await?;
    let mut matching = 0_u64;
    while rows.next().await?.is_some() {
        matching += 1;
    }

    if matching > 0 {
        let loss = format!("this removes {} rows of the map {}", count(matching), map.name());
        confirm(env.output, false, &loss)?;
    }
    Ok(matching > 0)
}
