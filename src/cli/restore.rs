//! `embergrid restore`

use std::path::PathBuf;

use clap::Args;
use serde_json::json;

use super::{context::Context, failure::Result, figures::count};

/// Fill a new cluster of any size from a backup.
///
/// Rows keep their versions, scores and expiry times. The cluster refuses writes until the restore is done. If it is
/// interrupted, run it again.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  embergrid restore ./backups/monday")]
pub(super) struct Restore {
    /// A folder that `embergrid backup` has written.
    folder: PathBuf,
}

impl Restore {
    pub(super) async fn run(self, context: &Context) -> Result {
        let client = context.connect().await?;
        let bar = context.output.progress(None, "bytes");
        let restored = client.restore(&self.folder, |bytes| bar.inc(bytes)).await;
        bar.finish_and_clear();
        let rows = restored?;
        Ok(context.output.answer(&json!({ "rows": rows }), format!("{} rows restored", count(rows)))?)
    }
}
