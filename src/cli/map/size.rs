//! `embergrid map size`: prints the number of rows in a map.

use clap::Args;
use serde_json::json;

use crate::{command_env::CommandEnv, failure::Result};

/// Count a map's rows.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  embergrid map size screening")]
pub(super) struct Size {
    /// The map's name.
    map: String,
}

impl Size {
    pub(super) async fn run(self, env: &CommandEnv) -> Result {
        let size = env.map(&self.map).await?.size().await?;
        Ok(env.output.answer(&json!({ "size": size }), size)?)
    }
}
