//! `embergrid delete`

use clap::Args;
use serde_json::json;

use crate::{command_env::CommandEnv, confirm::confirm, failure::Result};
use embergrid_core::catalog::kind_named;

/// Delete a resource with the data that it owns, such as the rows of a map. Asks first.
///
/// Refused while another resource refers to it.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  embergrid delete map screening --yes")]
pub(super) struct Delete {
    /// The kind, such as `map` or `binding`.
    kind: String,
    /// The name.
    name: String,
    /// Delete it without asking.
    #[arg(long)]
    yes: bool,
}

impl Delete {
    pub(super) async fn run(self, env: &CommandEnv) -> Result {
        let Delete { kind, name, yes } = self;
        let what = format!("the {kind} {name}{}", kind_named(&kind)?.info().with_owned());
        let client = env.connect().await?;
        // A wrong name fails before the question.
        client.resource(&kind, &name).await?;
        confirm(env.output, yes, &format!("this deletes {what}"))?;
        client.delete(&kind, &name).await?;
        Ok(env.output.answer(&json!({ "kind": kind, "name": name }), format_args!("deleted {what}"))?)
    }
}
