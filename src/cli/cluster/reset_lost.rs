//! `embergrid cluster reset-lost`

use clap::Args;
use serde_json::json;

use crate::{confirm::confirm, context::Context, failure::Result};
use embergrid_base::types::Error;

/// Let lost partitions go on with what is left: the newest copy on the disk of a node that is up, or nothing.
///
/// A partition is lost when every node that had its rows has restarted without them, or with damaged files. Until it is
/// reset it answers every access with an error. A recovery that waits for a node which is down goes on without it.
/// Maps, models and bindings are kept; all maps share the partitions, so each loses the rows that are missing.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  embergrid cluster reset-lost --yes")]
pub(super) struct ResetLost {
    /// Only if this is the only map: partitions are shared, so no map can be reset alone.
    #[arg(long, value_name = "MAP")]
    map: Option<String>,
    /// Also give up partitions whose nodes are silent; what those bring back later is discarded.
    #[arg(long)]
    unavailable: bool,
    /// Confirms that the rows are to be given up.
    #[arg(long)]
    yes: bool,
}

impl ResetLost {
    pub(super) async fn run(self, context: &Context) -> Result {
        confirm(context.output, self.yes, "this gives up the missing rows of lost partitions for good")?;
        let client = context.connect().await?;
        if let Some(map) = &self.map {
            client.map(map).await?;
            let others = client.maps().await?.into_iter().filter(|other| other.name != *map).count();
            if others > 0 {
                return Err(Error::conflict(format!(
                    "the partitions of `{map}` hold the rows of {others} other maps too"
                ))
                .hint("leave --map out to reset them for all maps")
                .into());
            }
        }
        let partitions = client.reset_lost(self.unavailable).await?;
        let text = match partitions {
            0 => "no partition is lost".to_owned(),
            1 => "one partition begins anew, with what is left on disk".to_owned(),
            many => format!("{many} partitions begin anew, with what is left on disk"),
        };
        Ok(context.output.answer(&json!({ "partitions": partitions }), text)?)
    }
}
