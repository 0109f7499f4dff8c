//! `embergrid cluster ca`

use clap::Args;
use serde_json::json;

use crate::{context::Context, failure::Result};
use embergrid_base::types::Error;

/// Print the certificate of the cluster's authority, by which clients know its nodes.
///
/// Asked on a node's own machine, or over a connection that is verified already: on any other, somebody else could answer.
/// Commands take the file by `--ca` or EMBERGRID_CA.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  embergrid cluster ca")]
pub(super) struct Ca {
    /// Announces a new authority, and prints its certificate below the present one. Nodes go on as before, so that clients can be
    /// given the new file one after the other. Then comes `--switch`.
    #[arg(long)]
    renew: bool,
    /// Puts the announced authority in force: clients that do not trust it cannot connect any more.
    #[arg(long, conflicts_with = "renew")]
    switch: bool,
}

impl Ca {
    pub(super) async fn run(self, context: &Context) -> Result {
        if !context.is_verified()? {
            return Err(Error::invalid("anybody could answer at that address: it is on another machine")
                .hint("ask on a node's own machine, for example: docker exec NODE embergrid cluster ca")
                .into());
        }
        let client = context.connect().await?;
        let certificates = match self {
            Ca { renew: true, .. } => client.renew_authority().await?,
            Ca { switch: true, .. } => client.switch_authority().await?,
            Ca { .. } => client.authorities().await?,
        };
        Ok(context.output.answer(&json!({ "certificates": certificates }), certificates.trim_end())?)
    }
}
