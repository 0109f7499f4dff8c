//! `embergrid backup`

use std::path::PathBuf;

use clap::Args;
use serde_json::json;

use super::{context::Context, failure::Result, figures::bytes};

/// Write the rows, rolling histories, maps, models and bindings of a running cluster into a folder.
///
/// Writes go on meanwhile; each partition is as it was at one moment. Users are not part of it.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  embergrid backup ./backups/monday")]
pub(super) struct Backup {
    /// A new or empty folder on this machine.
    folder: PathBuf,
}

impl Backup {
    pub(super) async fn run(self, context: &Context) -> Result {
        let client = context.connect().await?;
        let bar = context.output.progress(None, "bytes");
        let written = client.backup(&self.folder, |bytes| bar.inc(bytes)).await;
        let total = bar.position();
        bar.finish_and_clear();
        written?;
        let text = format!("{} written to {}", bytes(total), self.folder.display());
        Ok(context
            .output
            .answer(&json!({ "folder": self.folder.to_string_lossy(), "bytes": total }), text)?)
    }
}
