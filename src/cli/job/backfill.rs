//! `embergrid job backfill`

use clap::Args;

use super::progress::watch;
use crate::{context::Context, failure::Result, interrupt::Interrupt};

/// Compute the rolling features that were added to a map, from the rows that it has, while writes go on.
///
/// `map create` starts this job when its schema adds features. This command follows it, or starts it again if it is over.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  embergrid job backfill payments")]
pub(super) struct Backfill {
    /// The map's name.
    map: String,
    /// Start the job and leave it to itself.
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
