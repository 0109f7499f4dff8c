//! `embergrid job show`

use clap::Args;

use super::answer;
use crate::{context::Context, failure::Result};

/// Show the state and progress of a job.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  embergrid job show 1")]
pub(super) struct Show {
    /// The job's id.
    job: u32,
}

impl Show {
    pub(super) async fn run(self, context: &Context) -> Result {
        let job = context.connect().await?.job(self.job).await?;
        answer(context, &job)
    }
}
