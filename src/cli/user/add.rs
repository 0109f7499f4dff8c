//! `embergrid user add`: creates a user with some grants (permissions), and prints its access token.

use clap::Args;

use super::show;
use crate::{command_env::CommandEnv, failure::Result};

/// Add a user, and print its access token.
///
/// The first user must be an administrator (`--can all` or `--can operate`). From then on every client needs
/// a token, and clients without one are disconnected. `embergrid apply` changes the grants of an existing
/// user.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  embergrid user add checkout --can write:payments --can read:customers")]
pub(super) struct Add {
    /// The user's name.
    name: String,
    /// A grant: `read:MAP`, `write:MAP`, `admin:MAP`, `predict:MODEL`, `deploy:MODEL`, `code:PROCESSOR`,
    /// `connect:CONNECTION`, `operate`, `monitor` or `all`; `read:pay*` covers all maps with that prefix. May
    /// be repeated.
    #[arg(long = "can", value_name = "GRANT", required = true)]
    grants: Vec<String>,
}

impl Add {
    pub(super) async fn run(self, env: &CommandEnv) -> Result {
        let token = env.connect().await?.add_user(&self.name, self.grants).await?;
        show(env, &self.name, &token)
    }
}
