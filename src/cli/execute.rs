//! `embergrid execute`

use clap::Args;

use super::{context::Context, failure::Result, keys, row_text};

/// Update rows on their nodes with SQL assignments, each atomically.
///
/// For all rows that satisfy a condition, see `embergrid job update`.
#[derive(Debug, Args)]
#[command(
    after_help = "Example:\n  embergrid execute accounts c-17 \"SET balance = balance + 25, updates = updates + 1\""
)]
pub(super) struct Execute {
    /// The map's name.
    map: String,
    /// The keys of the rows. Write `--` before them if a text begins with a hyphen.
    #[arg(value_name = "KEY", required = true, allow_negative_numbers = true)]
    keys: Vec<String>,
    /// `SET column = expression, ..`
    #[arg(value_name = "UPDATE")]
    update: String,
    /// The affinity that the rows were written with; it is part of each key.
    #[arg(long)]
    affinity: Option<String>,
}

impl Execute {
    pub(super) async fn run(self, context: &Context) -> Result {
        let map = context.map(&self.map).await?;
        let keys = keys::parse(&map, &self.keys, self.affinity.as_deref())?;
        let rows = map.execute_on_keys(&keys, &self.update).await?;
        keys::report(context.output, &keys, rows, |key, row| row_text::print(context.output, key, &row))
    }
}
