//! `embergrid cluster`: status, maintenance and recovery.

use clap::{Args, Subcommand};

use super::{command_env::CommandEnv, failure::Result};

mod ca;
mod clock;
mod drain;
mod force_new;
mod forget;
mod reset_lost;
mod reset_time;
mod resolve;
mod slow_writes;
mod status;

/// Inspect, maintain and recover the cluster.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  embergrid cluster status --partitions")]
pub(super) struct Cluster {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    Status(status::Status),
    SlowWrites(slow_writes::SlowWrites),
    Drain(drain::Drain),
    Forget(forget::Forget),
    Ca(ca::Ca),
    ResetLost(reset_lost::ResetLost),
    Resolve(resolve::Resolve),
    ForceNew(force_new::ForceNew),
    ResetTime(reset_time::ResetTime),
}

impl Cluster {
    pub(super) async fn run(self, env: &CommandEnv) -> Result {
        match self.command {
            Command::Status(command) => command.run(env).await,
            Command::SlowWrites(command) => command.run(env).await,
            Command::Drain(command) => command.run(env).await,
            Command::Forget(command) => command.run(env).await,
            Command::Ca(command) => command.run(env).await,
            Command::ResetLost(command) => command.run(env).await,
            Command::Resolve(command) => command.run(env).await,
            Command::ForceNew(command) => command.run(env).await,
            Command::ResetTime(command) => command.run(env).await,
        }
    }
}
