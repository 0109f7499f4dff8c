//! `embergrid binding list`: prints a table of the bindings, which say which model scores which map.

use std::collections::BTreeMap;

use clap::Args;
use embergrid_api::resource::Resource;

use crate::{command_env::CommandEnv, failure::Result, table::Table};

/// List the bindings.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  embergrid binding list")]
pub(super) struct List {}

impl List {
    pub(super) async fn run(self, env: &CommandEnv) -> Result {
        let mut table =
            Table::new(["BINDING", "REVISION", "MAP", "MODEL", "VERSION", "MODE", "COLUMNS", "CANDIDATE"]);
        let bindings = env.connect().await?.bindings().await?;
        for Resource { name, spec, status, .. } in &bindings {
            table.row([
                name.clone(),
                status.revision.to_string(),
                spec.map.clone(),
                spec.model.as_ref().map_or("-".to_owned(), ToString::to_string),
                status.model_version.map_or("-".to_owned(), |version| version.to_string()),
                spec.mode.name().to_owned(),
                spec.columns().cloned().collect::<Vec<_>>().join(", "),
                status.candidate.as_ref().map_or("-".to_owned(), ToString::to_string),
            ]);
        }
        Ok(env.output.answer(&BTreeMap::from([("bindings", bindings)]), table)?)
    }
}
