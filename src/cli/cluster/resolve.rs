//! `embergrid cluster resolve`

use clap::{Args, ValueEnum};
use serde_json::json;

use crate::{confirm::confirm, context::Context, failure::Result};

/// Decide between partitions and the copies of them that have returned with more.
///
/// Partitions have diverged if they went on from a disk that was behind, while the node with the newer copy was silent. Each
/// side may have writes that the other lacks. To keep both, export the maps, resolve with `--keep returned`, and load
/// only the rows that were written since: the rest of the export is old, and would overwrite what has returned.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  embergrid cluster resolve --keep returned --yes")]
pub(super) struct Resolve {
    /// The side to go on with.
    #[arg(long, value_enum)]
    keep: Keep,
    /// Confirms that the writes of the other side are to be given up.
    #[arg(long)]
    yes: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Keep {
    /// The rows that are served now.
    Current,
    /// The copies that have returned.
    Returned,
}

impl Resolve {
    pub(super) async fn run(self, context: &Context) -> Result {
        let (loss, kept) = match self.keep {
            Keep::Current => ("this gives up the writes that only the returned copies have", "as they are"),
            Keep::Returned => (
                "this gives up the writes to these partitions since they diverged",
                "from the returned copies",
            ),
        };
        confirm(context.output, self.yes, loss)?;
        let partitions = context.connect().await?.resolve(self.keep == Keep::Returned).await?;
        let text = match partitions {
            0 => "no partition has diverged".to_owned(),
            _ => format!("{partitions} diverged partitions go on {kept}"),
        };
        Ok(context.output.answer(&json!({ "partitions": partitions }), text)?)
    }
}
