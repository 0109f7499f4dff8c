//! `embergrid backup`

use std::path::{Path, PathBuf};

use clap::Args;
use serde_json::{Value, json};

use super::{command_env::CommandEnv, failure::Result, figures::bytes};
use embergrid_client::BackupSummary;

/// Back up the rows, rolling feature state, maps, models and bindings of a running cluster to a directory.
///
/// Writes continue during the backup; each partition is a snapshot of one moment. Users are not backed up.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  embergrid backup ./backups/monday")]
pub(super) struct Backup {
    /// A directory on this machine: new, empty, or left over from a failed backup.
    directory: PathBuf,
    /// Skip the partitions and model files that no running node has, instead of failing.
    #[arg(long)]
    skip_lost: bool,
}

impl Backup {
    pub(super) async fn run(self, env: &CommandEnv) -> Result {
        let client = env.connect().await?;
        let bar = env.output.progress(None, "bytes");
        let written = match self.skip_lost {
            true => client.backup_skipping_lost(&self.directory, |bytes| bar.inc(bytes)).await,
            false => client.backup(&self.directory, |bytes| bar.inc(bytes)).await,
        };
        let total = bar.position();
        bar.finish_and_clear();
        written?;
        let text = format!("{} written to {}", bytes(total), self.directory.display());
        let object = json!({ "directory": self.directory.to_string_lossy(), "bytes": total });
        answer(env, &self.directory, object, text).await
    }
}

/// Prints the result of a backup or a restore, and lists anything missing from the backup.
pub(super) async fn answer(
    env: &CommandEnv,
    directory: &Path,
    mut object: Value,
    mut text: String,
) -> Result {
    let summary = BackupSummary::read(directory).await?;
    if !summary.skipped_partitions.is_empty() {
        text +=
            &format!("\nthe backup is missing the rows of {} partitions", summary.skipped_partitions.len());
    }
    for model in &summary.skipped_models {
        text += &format!(
            "\nthe backup is missing the file of the model {model}: it is unavailable until it is deployed again"
        );
    }
    for map in &summary.awaiting_backfill {
        text += &format!(
            "\nfeatures that were added to {map} are null until `embergrid job backfill {map}` is done"
        );
    }
    for map in &summary.partly_erased {
        text += &format!(
            "\nan erasure in {map} was unfinished: after a restore, run `embergrid map erase` again"
        );
    }
    object["partly_erased"] = json!(summary.partly_erased);
    object["skipped_partitions"] = json!(summary.skipped_partitions);
    object["skipped_models"] = json!(summary.skipped_models);
    object["awaiting_backfill"] = json!(summary.awaiting_backfill);
    Ok(env.output.answer(&object, text)?)
}
