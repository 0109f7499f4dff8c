//! `embergrid job show`

use clap::Args;

use super::answer;
use crate::{command_env::CommandEnv, failure::Result};

/// Show the state and progress of a job.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  embergrid job show 1")]
pub(super) struct Show {
    /// The job's id.
    job: u32,
}

impl Show {
    pub(super) async fn run(self, env: &CommandEnv) -> Result {
        let job = env.connect().await?.job(self.job).await?;
        answer(env, &job)
    }
}
