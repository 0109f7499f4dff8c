//! `embergrid map update`: sends a file of partial rows, such as labels that arrived later, and reports the
//! keys that matched no row or several.

use clap::Args;
use embergrid_client::{LoadMode, LoadOptions};
use serde_json::json;

use super::{
    input::Input,
    send::{Sending, summary},
};
use crate::{command_env::CommandEnv, failure::Result, interrupt::Interrupt};

/// Update columns of existing rows from a CSV, JSONL or Parquet file.
///
/// Each line has a key and the columns to set. An empty cell sets the column to null. Keys that match no row
/// are reported, and no rows are created.
///
/// If the file lacks the map's affinity column, the command scans the map to find the rows.
///
/// In an event map, you can update only labels. Use `map correct` for other columns. Labels for rows that
/// have left memory for the map's archive are queued: see `map recall`.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  embergrid map update payments labels.csv")]
pub(super) struct Update {
    /// The map's name.
    map: String,
    #[command(flatten)]
    input: Input,
    /// Skip and count invalid or rejected lines instead of stopping.
    #[arg(long)]
    skip_errors: bool,
}

impl Update {
    pub(super) async fn run(self, env: &CommandEnv) -> Result {
        let interrupt = Interrupt::listen()?;
        let skip_errors = Some(self.skip_errors);
        let options = LoadOptions { mode: LoadMode::Update, label_delay: None, skip_errors };
        let map = env.map(&self.map).await?;
        let mut sending = Sending::open(&map, &self.input, options, env.output, &interrupt).await?;
        let (report, ended) = sending.run().await;

        let counts = [
            (report.acknowledged, "updated"),
            (report.absent, "absent"),
            (report.ambiguous, "ambiguous"),
            (report.skipped, "skipped"),
        ];
        let mut object = json!(report);
        object["absent_keys"] = sending.absent_keys.into();
        object["ambiguous_keys"] = sending.ambiguous_keys.into();
        env.output.answer(&object, summary(&report, &counts, ""))?;
        Ok(ended?)
    }
}
