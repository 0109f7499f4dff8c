//! `embergrid execute`

use clap::Args;

use super::{context::Context, failure::Result, row_text};
use embergrid_base::types::Key;

/// Update a row atomically on its node, with SQL assignments.
#[derive(Debug, Args)]
#[command(
    after_help = "Example:\n  embergrid execute accounts c-17 \"SET balance = balance + 25, updates = updates + 1\""
)]
pub(super) struct Execute {
    /// The map's name.
    map: String,
    /// The row's key.
    #[arg(allow_hyphen_values = true)]
    key: String,
    /// `SET column = expression, ..`
    #[arg(value_name = "UPDATE")]
    update: String,
    /// The affinity that the row was written with; it is part of the key.
    #[arg(long)]
    affinity: Option<String>,
}

impl Execute {
    pub(super) async fn run(self, context: &Context) -> Result {
        let map = context.map(&self.map).await?;
        let key = Key::parse(&self.key, map.description().key_kind, self.affinity.as_deref())?;
        let row = map.execute_on_key(&key, &self.update).await?;
        row_text::print(context.output, &key, &row)
    }
}
