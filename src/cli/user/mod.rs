//! `embergrid user`: users and their grants.

use clap::{Args, Subcommand};
use serde_json::json;

use super::{context::Context, failure::Result};
use embergrid_client::AccessToken;

mod add;
mod list;
mod recover;
mod remove;
mod rotate;

/// Manage the users of the cluster and their access tokens.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  embergrid user add checkout --can write:payments")]
pub(super) struct User {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    Add(add::Add),
    List(list::List),
    Rotate(rotate::Rotate),
    Remove(remove::Remove),
    Recover(recover::Recover),
}

impl User {
    pub(super) async fn run(self, context: &Context) -> Result {
        match self.command {
            Command::Add(command) => command.run(context).await,
            Command::List(command) => command.run(context).await,
            Command::Rotate(command) => command.run(context).await,
            Command::Remove(command) => command.run(context).await,
            Command::Recover(command) => command.run(context).await,
        }
    }
}

/// Prints a new token, alone on stdout: `TOKEN=$(embergrid user add ..)`.
fn show(context: &Context, user: &str, token: &AccessToken) -> Result {
    context.output.answer(&json!({ "user": user, "token": token.reveal() }), token.reveal())?;
    context.output.note(format_args!(
        "This is the access token of `{user}`. It is shown once; clients take it from EMBERGRID_TOKEN."
    ));
    Ok(())
}
