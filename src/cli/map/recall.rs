//! `embergrid map recall`: brings rows back from a map's archive, and applies, lists, retries or discards the
//! labels that are queued for such rows.

use clap::Args;
use embergrid_api::admin::{self, DiscardFailedLabels, FailedLabels, ListFailedLabels, Recalled, RowKey};
use embergrid_client::Client;
use embergrid_types::{Error, counted};
use serde_json::json;

use crate::{command_env::CommandEnv, failure::Result, figures::count, table::Table};

/// Bring rows back from a map's archive, and apply the queued labels.
///
/// A label for an event that has left memory is queued, and the cluster applies it soon afterwards. Without
/// keys, this command applies all queued labels now, and fails if any could not be applied.
///
/// With keys, it brings those rows back into memory for up to an hour, so that `map get`, `map explain` and
/// `map label` find them.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  embergrid map recall payments 17 --affinity card-4")]
pub(super) struct Recall {
    /// The map's name.
    map: String,
    /// The keys of the rows.
    #[arg(value_name = "KEY", allow_negative_numbers = true)]
    keys: Vec<String>,
    /// The rows' partition key, such as a card id. Without it, the rows are searched by their keys alone.
    #[arg(long, requires = "keys")]
    affinity: Option<String>,
    /// Try the failed labels again: those of the keys, or else all.
    #[arg(long)]
    retry: bool,
    /// Only list the failed labels.
    #[arg(long, conflicts_with_all = ["keys", "retry", "discard"])]
    list: bool,
    /// Only remove the failed labels: those of the keys, or else all.
    #[arg(long, conflicts_with = "retry")]
    discard: bool,
}

impl Recall {
    pub(super) async fn run(self, env: &CommandEnv) -> Result {
        let Recall { map, keys, affinity, retry, list, discard } = self;
        let keys: Vec<_> = keys.into_iter().map(|key| RowKey { key, affinity: affinity.clone() }).collect();
        let client = env.connect().await?;

        if list {
            let failed = client.call(ListFailedLabels { map }).await?;
            Ok(env.output.answer(&failed, list_text(&failed))?)
        } else if discard {
            let reply = client.call(DiscardFailedLabels { map, keys }).await?;
            Ok(env.output.answer(&reply, format!("discarded {}", counted(reply.discarded, "label")))?)
        } else {
            recall(env, &client, admin::Recall { map, keys, retry }).await
        }
    }
}

async fn recall(env: &CommandEnv, client: &Client, request: admin::Recall) -> Result {
    let map = request.map.clone();
    let has_keys = !request.keys.is_empty();
    let reply = client.call(request).await?;
    let Recalled { applied, failed, found, not_found } = &reply;

    if has_keys {
        let mut lines: Vec<_> = found.iter().map(|key| format!("{} is in memory", key_text(key))).collect();
        lines.extend(not_found.iter().map(|key| format!("{} was not found", key_text(key))));
        env.output.answer(&reply, lines.join("\n"))?;
    } else {
        env.output
            .answer(&reply, format!("{} applied, {} failed", counted(*applied, "label"), count(*failed)))?;
    }

    if !not_found.is_empty() {
        let keys = counted(not_found.len() as u64, "key");
        return Err(Error::not_found(format!("neither memory nor the archive has a row for {keys}")).into());
    }
    if !has_keys && *failed > 0 {
        let error = Error::conflict(format!("{} could not be applied", counted(*failed, "queued label")));
        return Err(error.hint(format!("see why with `embergrid map recall {map} --list`")).into());
    }
    Ok(())
}

/// Keys are written by clients, and must not reach the terminal as control characters.
fn key_text(RowKey { key, affinity }: &RowKey) -> String {
    match affinity {
        Some(affinity) => format!("{} of {}", key.escape_debug(), affinity.escape_debug()),
        None => key.escape_debug().to_string(),
    }
}

fn list_text(list: &FailedLabels) -> String {
    let mut summary = format!("{} failed, {} waiting", counted(list.failed, "label"), count(list.waiting));
    if list.labels.is_empty() {
        return summary;
    }
    if (list.labels.len() as u64) < list.failed {
        summary += &format!("; {} are listed", count(list.labels.len() as u64));
    }

    let mut table = Table::new(["KEY", "AFFINITY", "VALUES", "QUEUED", "REASON"]);
    for label in &list.labels {
        table.row([
            label.key.escape_debug().to_string(),
            label.affinity.as_deref().unwrap_or_default().escape_debug().to_string(),
            json!(label.values).to_string(),
            label.queued_at.clone(),
            label.reason.replace(char::is_control, " "),
        ]);
    }
    format!("{table}\n{summary}")
}
