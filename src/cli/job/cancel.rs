//! `embergrid job cancel`

use clap::Args;

use super::answer;
use crate::{context::Context, failure::Result};

/// Cancel a job. The scores and updates that it has stored are kept.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  embergrid job cancel 1")]
pub(super) struct Cancel {
    /// The job's id.
    job: u32,
}

impl Cancel {
    pub(super) async fn run(self, context: &Context) -> Result {
        let job = context.connect().await?.cancel_job(self.job).await?;
        answer(context, &job)
    }
}
