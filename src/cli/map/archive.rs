//! `embergrid map archive`: flushes the archive of a map, and prints its status.

use clap::Args;
use embergrid_api::{admin::FlushArchive, resource::archive::ArchiveStatus};
use embergrid_types::count;

use crate::{command_env::CommandEnv, failure::Result, figures};

/// Wait until a map's archive has all writes so far, and show what it has.
///
/// The cluster archives new events by itself. Use this command before another program reads the files, after
/// a restore, and to give up a damaged file.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  embergrid map archive payments")]
pub(super) struct Archive {
    /// The map's name.
    map: String,
    /// Take the archive over, as a restored cluster must. A cluster that has written it until now stops doing
    /// so.
    #[arg(long = "continue")]
    continues: bool,
    /// Give up the rows of a damaged or missing file. Features whose windows reach back to them are null in
    /// later backfills.
    #[arg(long, value_name = "FILE")]
    discard: Option<String>,
}

impl Archive {
    pub(super) async fn run(self, env: &CommandEnv) -> Result {
        let Archive { map, continues, discard } = self;
        let status = env.connect().await?.call(FlushArchive { map, continues, discard }).await?;
        Ok(env.output.answer(&status, describe(&status))?)
    }
}

fn describe(status: &ArchiveStatus) -> String {
    let ArchiveStatus { events, changes, files, bytes, oldest, newest, warning, .. } = status;
    let mut lines = vec![
        format!("events   {}", count(*events)),
        format!("changes  {}", count(*changes)),
        format!("files    {} ({})", count(*files), figures::bytes(*bytes)),
    ];
    lines.extend(oldest.iter().map(|time| format!("oldest   {time}")));
    lines.extend(newest.iter().map(|time| format!("newest   {time}")));
    if status.waiting_labels > 0 || status.failed_labels > 0 {
        lines.push(format!(
            "labels   {} waiting, {} failed",
            count(status.waiting_labels),
            count(status.failed_labels)
        ));
    }
    lines.extend(warning.iter().map(|warning| format!("warning  {warning}")));
    lines.join("\n")
}
