//! `embergrid job pause`

use clap::Args;

use super::answer;
use crate::{command_env::CommandEnv, failure::Result};
use embergrid_api::admin::PauseJob;

/// Pause a job.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  embergrid job pause 1")]
pub(super) struct Pause {
    /// The job's id.
    job: u32,
}

impl Pause {
    pub(super) async fn run(self, env: &CommandEnv) -> Result {
        let job = env.connect().await?.call(PauseJob { job: self.job }).await?;
        answer(env, &job)
    }
}
