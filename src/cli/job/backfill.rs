//! `embergrid job backfill`: starts or follows the background job that computes features for rows that a map
//! already stores. Those are features that were added later, or those of old events that were loaded as
//! history.

use clap::Args;

use super::progress::watch;
use crate::{command_env::CommandEnv, confirm::confirm, failure::Result, interrupt::Interrupt};

/// Compute added features from the stored rows of a map and replay loaded history, without blocking writes.
///
/// `apply` starts this job when a schema adds features, and so does `map load --history`. This command
/// follows it, or starts it again if it has ended.
///
/// A row gets the values that it would have been served: it counts only the events and labels that the grid
/// knew when it was written. The job changes no window that was replayed or served, although it counts those
/// rows as done.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  embergrid job backfill payments")]
pub(super) struct Backfill {
    /// The map's name.
    map: String,
    /// Also replace the windows of all rows, served ones included, with those of a replay in the order of
    /// event times. This is a correction: rows then count events and labels that came after them. Lookups,
    /// scores and live window states stay: `job rebuild` replaces the latter.
    #[arg(long)]
    recompute: bool,
    /// Do not ask for confirmation before replacing served windows.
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
