//! `embergrid restore`

use std::path::PathBuf;

use clap::Args;
use serde_json::json;

use super::{backup::answer, command_env::CommandEnv, failure::Result, figures::count};
use embergrid_client::Restored;

/// Restore a backup into a new cluster of any size.
///
/// Rows keep their versions, scores and expiry times. The cluster refuses reads and writes until the restore
/// is done. If it is interrupted, run it again, or cancel it with `--abort`.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  embergrid restore ./backups/monday")]
pub(super) struct Restore {
    /// A directory written by `embergrid backup`.
    #[arg(required_unless_present = "abort")]
    directory: Option<PathBuf>,
    /// Abort an unfinished restore. This drops everything restored so far and leaves the cluster empty.
    #[arg(long, conflicts_with = "directory")]
    abort: bool,
}

impl Restore {
    pub(super) async fn run(self, env: &CommandEnv) -> Result {
        let client = env.connect().await?;
        let Some(directory) = self.directory else {
            client.call(embergrid_api::admin::AbortRestore {}).await?;
            let text = "the restore was aborted; the cluster is empty";
            return Ok(env.output.answer(&json!({ "aborted": self.abort }), text)?);
        };
        let bar = env.output.progress(None, "bytes");
        let restored = client.restore(&directory, |bytes| bar.inc(bytes)).await;
        bar.finish_and_clear();
        let Restored { rows, expired } = restored?;
        let mut text = format!("{} rows restored", count(rows));
        if expired > 0 {
            text += &format!(", of which {} had expired and are removed at once", count(expired));
        }
        answer(env, &directory, json!({ "rows": rows, "expired": expired }), text).await
    }
}
