//! `embergrid cluster reset-time`

use clap::Args;
use serde_json::json;

use crate::{confirm::confirm, context::Context, failure::Result};

/// Set partition time back to the present, after clocks were ahead.
///
/// Rows expire and windows end by partition time, which never goes back by itself. Set the clocks right first. Where no
/// majority of clocks decides, the clock of the node that is asked counts, unless it is ahead of a cluster time that is
/// known; that also helps a node which does not know the time because the others are gone. Rows and events keep the times that they were given meanwhile.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  embergrid cluster reset-time --yes")]
pub(super) struct ResetTime {
    /// Confirms that the clock of the node that is asked is right.
    #[arg(long)]
    yes: bool,
}

impl ResetTime {
    pub(super) async fn run(self, context: &Context) -> Result {
        confirm(context.output, self.yes, "rows will expire by the clock of the node that is asked")?;
        let time = context.connect().await?.reset_time().await?.to_string();
        Ok(context.output.answer(&json!({ "time": time }), format!("partition time goes on from {time}"))?)
    }
}
