//! `embergrid job backfill`

use clap::Args;

use super::progress::watch;
use crate::{context::Context, failure::Result, interrupt::Interrupt};

/// Compute newly added rolling features from the stored rows of a map, without blocking writes.
///
/// `map create` starts this job when a schema adds features. This command follows it, or starts it again if it has ended.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  embergrid job backfill payments")]
pub(super) struct Backfill {
    /// The map's name.
    map: String,
    /// Start the job and return without waiting for it.
    #[arg(long)]
    detach: bool,
}

impl Backfill {
    pub(super) async fn run(self, context: &Context) -> Result {
        let interrupt = Interrupt::listen()?;
        let client = context.connect().await?;
        let job = client.start_backfill(&self.map).await?;
        watch(context, client, job, (!self.detach).then_some(interrupt)).await
    }
}
