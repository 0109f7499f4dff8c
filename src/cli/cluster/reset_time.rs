//! `embergrid cluster reset-time`: moves the partitions' time back to the present after clocks ran ahead.
//! Each partition keeps the latest time that its writes have recorded, which never moves back by itself.

use clap::Args;
use embergrid_api::admin;

use crate::{command_env::CommandEnv, confirm::confirm, failure::Result};

/// Set the time used for expiry and rolling features back to the present, after clocks ran ahead.
///
/// Partition time drives row expiry and rolling windows, and never moves back on its own. Correct the clocks
/// first. If no majority of clocks agrees, the clock of the contacted node is used, unless it is ahead of a
/// known cluster time. This also recovers a node that does not know the time because the other nodes are
/// gone. Rows and events keep the timestamps that they were given meanwhile.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  embergrid cluster reset-time --yes")]
pub(super) struct ResetTime {
    /// Confirm that the clock of the contacted node is correct.
    #[arg(long)]
    yes: bool,
}

impl ResetTime {
    pub(super) async fn run(self, env: &CommandEnv) -> Result {
        confirm(env.output, self.yes, "rows will expire by the clock of the contacted node")?;
        let reset = env.connect().await?.call(admin::ResetTime {}).await?;
        Ok(env.output.answer(&reset, format!("partition time was reset to {}", reset.time))?)
    }
}
