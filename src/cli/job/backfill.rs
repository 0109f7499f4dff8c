//! `embergrid job backfill`: starts or follows the background job that computes features for rows that a map
//! already stores. Those are features that were added later, or those of old events that were loaded as
//! history.

use clap::Args;

use super::progress::watch;
use crate::{command_env::CommandEnv, confirm::confirm, failure::Result, interrupt::Interrupt};

/// Compute newly added features for the stored rows of a map.
///
/// The values are point-in-time correct: each row counts only the events and labels that were known when it
/// was written. The job also fills in the context of rows from `map load --history`. Writes continue during
/// the job.
///
/// `apply` and `map load --history` start this job for you. This command shows the job's progress, or starts
/// the job again if it has ended.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  embergrid job backfill payments")]
pub(super) struct Backfill {
    /// The map's name.
    map: String,
    /// Recompute all window features of all rows in event-time order, including lookups of another map's
    /// windows. Rows then count events and labels that arrived after them, so their features can differ from
    /// the values that were served. Scores and lookups of rows do not change.
    #[arg(long)]
    recompute: bool,
    /// Do not ask for confirmation.
    #[arg(long, requires = "recompute")]
    yes: bool,
    /// Start the job and return without waiting for it.
    #[arg(long)]
    detach: bool,
}

impl Backfill {
    pub(super) async fn run(self, env: &CommandEnv) -> Result {
        if self.recompute {
            let loss = format!("this replaces the windows that were served for all rows of {}", self.map);
            confirm(env.output, self.yes, &loss)?;
        }

        let interrupt = Interrupt::listen()?;
        let client = env.connect().await?;
        let map = client.map(&self.map).await?;
        let job = if self.recompute { map.start_recompute().await? } else { map.start_backfill().await? };
        watch(env, client, job, (!self.detach).then_some(interrupt)).await
    }
}
