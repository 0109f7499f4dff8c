//! `embergrid get`: prints the definitions of resources, such as maps and bindings, as TOML.

use std::collections::BTreeMap;

use clap::Args;
use embergrid_api::resource::toml_file;

use crate::{command_env::CommandEnv, failure::Result};

/// Print resources as a file that `embergrid apply` accepts, each with its status in comments.
///
/// It shows only what the caller may see, and no access token. With `--json`, a resource has `kind`, `name`,
/// `spec` and `status`.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  embergrid get map screening")]
pub(super) struct Get {
    /// The kind, such as `map` or `binding`; without it, all kinds.
    kind: Option<String>,
    /// The name; without it, all resources of the kind.
    name: Option<String>,
}

impl Get {
    pub(super) async fn run(self, env: &CommandEnv) -> Result {
        let client = env.connect().await?;
        if let (Some(kind), Some(name)) = (&self.kind, &self.name) {
            let resource = client.resource(kind, name).await?;
            let text = toml_file(std::slice::from_ref(&resource))?;
            return Ok(env.output.answer(&resource, text.trim_end())?);
        }

        let resources = client.resources(self.kind.as_deref()).await?;
        let text = toml_file(&resources)?;
        Ok(env.output.answer(&BTreeMap::from([("resources", &resources)]), text.trim_end())?)
    }
}
