//! `embergrid model list`: prints a table of the models that are deployed in the cluster.

use std::collections::BTreeMap;

use clap::Args;

use crate::{command_env::CommandEnv, failure::Result, table::Table};

/// List the models with their versions and aliases.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  embergrid model list")]
pub(super) struct List {}

impl List {
    pub(super) async fn run(self, env: &CommandEnv) -> Result {
        let mut table = Table::new(["MODEL", "VERSIONS", "ALIASES"]);
        let models = env.connect().await?.models().await?;
        for model in &models {
            let versions: Vec<String> =
                model.status.versions.iter().map(|one| one.version.to_string()).collect();
            table.row([model.name.clone(), versions.join(", "), super::aliases(&model.spec).join(", ")]);
        }
        Ok(env.output.answer(&BTreeMap::from([("models", models)]), table)?)
    }
}
