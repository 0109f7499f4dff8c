//! `embergrid job cancel`

use clap::Args;

use super::answer;
use crate::{command_env::CommandEnv, failure::Result};
use embergrid_api::admin::CancelJob;

/// Cancel a job. The scores and updates that it has stored are kept.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  embergrid job cancel 1")]
pub(super) struct Cancel {
    /// The job's id.
    job: u32,
}

impl Cancel {
    pub(super) async fn run(self, env: &CommandEnv) -> Result {
        let job = env.connect().await?.call(CancelJob { job: self.job }).await?;
        answer(env, &job)
    }
}
