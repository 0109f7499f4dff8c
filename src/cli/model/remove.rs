//! `embergrid model remove`

use clap::Args;
use serde_json::json;

use crate::{
    context::Context,
    failure::{Failure, Result},
};
use embergrid_base::types::Error;

/// Remove a version of a model, or the whole model: every node frees its memory and its file. Stored scores stay.
///
/// Refused while a binding uses it, or an alias names that one version.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  embergrid model remove breast-cancer@1")]
pub(super) struct Remove {
    /// One version, or without `@` all versions and aliases.
    #[arg(value_name = "NAME[@VERSION]")]
    model: String,
}

impl Remove {
    pub(super) async fn run(self, context: &Context) -> Result {
        let (name, version) = match self.model.split_once('@') {
            Some((name, version)) => (name, Some(number(version)?)),
            None => (self.model.as_str(), None),
        };
        context.connect().await?.remove_model(name, version).await?;
        let object = json!({ "name": name, "version": version });
        Ok(context.output.answer(&object, format_args!("removed the model {}", self.model))?)
    }
}

fn number(version: &str) -> Result<u32> {
    version.parse().map_err(|_| {
        let error = Error::invalid(format!("`{version}` is not a version number"));
        Failure::Usage(error.hint("`embergrid model list` shows the versions"))
    })
}
