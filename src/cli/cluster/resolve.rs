//! `embergrid cluster resolve`: lets the operator choose between two copies of a partition that each have
//! writes which the other lacks.

use clap::{Args, ValueEnum};
use embergrid_api::admin;

use crate::{command_env::CommandEnv, confirm::confirm, failure::Result};

/// Resolve diverged partitions: keep either their current rows or the copies of a node that has returned.
///
/// A partition diverges if it recovers from a stale disk while the node with the newer copy is unreachable.
/// Each side may then have writes that the other lacks. To keep both, export the maps, resolve with
/// `--keep returned`, and load only the rows that were written since the divergence: the rest of the export
/// is stale, and would overwrite the returned rows.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  embergrid cluster resolve --keep returned --yes")]
pub(super) struct Resolve {
    /// The side to keep.
    #[arg(long, value_enum)]
    keep: Keep,
    /// Confirm the loss of the other side's writes.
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
    pub(super) async fn run(self, env: &CommandEnv) -> Result {
        let (loss, kept) = match self.keep {
            Keep::Current => {
                ("this discards the writes that only the returned copies have", "their current rows")
            }
            Keep::Returned => {
                ("this discards the writes to these partitions since they diverged", "the returned copies")
            }
        };
        confirm(env.output, self.yes, loss)?;

        let keep = if self.keep == Keep::Returned { admin::Keep::Returned } else { admin::Keep::Current };
        let resolved = env.connect().await?.call(admin::Resolve { keep }).await?;
        let text = match resolved.partitions {
            0 => "no partition has diverged".to_owned(),
            partitions => format!("resolved {partitions} diverged partitions, keeping {kept}"),
        };
        Ok(env.output.answer(&resolved, text)?)
    }
}
