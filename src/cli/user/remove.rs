//! `embergrid user remove`

use clap::Args;
use serde_json::json;

use crate::{command_env::CommandEnv, failure::Result};

/// Remove a user; its sessions and subscriptions end within a second.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  embergrid user remove checkout")]
pub(super) struct Remove {
    /// The user's name.
    name: String,
}

impl Remove {
    pub(super) async fn run(self, env: &CommandEnv) -> Result {
        env.connect().await?.remove_user(&self.name).await?;
        let text = format!("removed the user {}; its access tokens are no longer valid", self.name);
        Ok(env.output.answer(&json!({ "user": self.name }), text)?)
    }
}
