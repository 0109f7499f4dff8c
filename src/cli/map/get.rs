//! `embergrid map get`: reads one row by its key, and prints it.

use clap::Args;
use embergrid_base::row::enrichment::recall_hint;
use embergrid_types::{Error, Key};

use crate::{command_env::CommandEnv, failure::Result, row_text};

/// Print one row, with the model version behind each score.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  embergrid map get screening 842302")]
pub(super) struct Get {
    /// The map's name.
    map: String,
    /// The row's key.
    #[arg(allow_hyphen_values = true)]
    key: String,
    /// The row's partition key, such as a card id, if it has one.
    #[arg(long)]
    affinity: Option<String>,
}

impl Get {
    pub(super) async fn run(self, env: &CommandEnv) -> Result {
        let map = env.map(&self.map).await?;
        let key = Key::parse(&self.key, map.description().key_kind, self.affinity.as_deref())?;
        let row = map.get_raw(&key).await?.ok_or_else(|| {
            let error = Error::not_found(format!("the map {} has no row {key}", self.map));
            let mut hints = Vec::new();
            if self.affinity.is_none() {
                hints.push(
                    "if it was written with an affinity, give `--affinity`: it is part of the key".to_owned(),
                );
            }
            if map.description().has_archive {
                hints.push(recall_hint(&self.map));
            }
            if hints.is_empty() { error } else { error.hint(hints.join("; ")) }
        })?;
        row_text::print(env.output, &key, &row)
    }
}
