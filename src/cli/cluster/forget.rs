//! `embergrid cluster forget`

use clap::Args;
use serde_json::json;

use crate::{context::Context, failure::Result};

/// Remove a node that is down and will not come back, so that status and alerts show it no more.
///
/// Refused while the node may have the last copy of a partition. If it is started again all the same, it joins as a new
/// member.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  embergrid cluster forget embergrid-2")]
pub(super) struct Forget {
    /// The node, by its id or its name.
    #[arg(value_name = "NODE")]
    node: String,
    /// Also if the others have restarted without comparing their copies with this node's. If one of them was started from an old
    /// data folder, its newer rows are given up.
    #[arg(long)]
    force: bool,
}

impl Forget {
    pub(super) async fn run(self, context: &Context) -> Result {
        let id = context.connect().await?.forget_node(&self.node, self.force).await?;
        Ok(context.output.answer(&json!({ "id": id }), format!("the node {id} is no member any more"))?)
    }
}
