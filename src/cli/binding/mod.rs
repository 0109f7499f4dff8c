//! `embergrid binding`: which model scores which map.

use clap::{Args, Subcommand};

use super::{context::Context, failure::Result};

mod apply;
mod compare;
mod comparison_text;
mod delete;
mod drift;
mod list;
mod revisions;
mod rollout;

/// Bind models to maps: when a row is written, it is scored.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  embergrid binding apply cluster/screening.binding.toml")]
pub(super) struct Binding {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    Apply(apply::Apply),
    List(list::List),
    Revisions(revisions::Revisions),
    Shadow(rollout::Shadow),
    Compare(compare::Compare),
    Backtest(compare::Backtest),
    Canary(rollout::Canary),
    Promote(rollout::Promote),
    Rollback(rollout::Rollback),
    Drift(drift::Drift),
    Delete(delete::Delete),
}

impl Binding {
    pub(super) async fn run(self, context: &Context) -> Result {
        match self.command {
            Command::Apply(command) => command.run(context).await,
            Command::List(command) => command.run(context).await,
            Command::Revisions(command) => command.run(context).await,
            Command::Shadow(command) => command.run(context).await,
            Command::Compare(command) => command.run(context).await,
            Command::Backtest(command) => command.run(context).await,
            Command::Canary(command) => command.run(context).await,
            Command::Promote(command) => command.run(context).await,
            Command::Rollback(command) => command.run(context).await,
            Command::Drift(command) => command.run(context).await,
            Command::Delete(command) => command.run(context).await,
        }
    }
}
