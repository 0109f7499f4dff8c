//! `embergrid binding apply`

use std::path::PathBuf;

use clap::Args;

use serde_json::json;

use crate::{
    context::{Context, read_text},
    failure::Result,
    figures::count,
};
use embergrid_base::resource::Resource;

/// Apply a binding file: from now on a write to its map is scored.
///
/// Prints the number of stored rows without a score, and the job command that scores them.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  embergrid binding apply cluster/screening.binding.toml")]
pub(super) struct Apply {
    /// The binding file (TOML).
    file: PathBuf,
}

impl Apply {
    pub(super) async fn run(self, context: &Context) -> Result {
        let definition = read_text(&self.file)?;
        let (binding, unscored) = context.connect().await?.apply_binding(&definition).await?;
        let Resource { name, spec, status, .. } = &binding;
        let job = format!("job score {} --binding {name}", spec.map);
        let object = json!({ "resource": binding, "unscored": unscored, "job": job });
        let text = format!(
            "{name} scores {} with {} version {}; stored rows without its score: {}",
            spec.map,
            spec.model.name,
            status.model_version,
            count(unscored)
        );
        context.output.answer(&object, text)?;
        if unscored > 0 {
            context.output.note(format_args!(
                "this counts rows that were refused, or scored by a former definition, too; `embergrid {job}` scores all of them"
            ));
        }
        Ok(())
    }
}
