//! `embergrid job resume`

use clap::Args;

use super::answer;
use crate::{command_env::CommandEnv, failure::Result};
use embergrid_api::admin::ResumeJob;

/// Resume a paused job. Rows that it has already finished are skipped, but a backtest starts over.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  embergrid job resume 1")]
pub(super) struct Resume {
    /// The job's id.
    job: u32,
}

impl Resume {
    pub(super) async fn run(self, env: &CommandEnv) -> Result {
        let job = env.connect().await?.call(ResumeJob { job: self.job }).await?;
        answer(env, &job)
    }
}
