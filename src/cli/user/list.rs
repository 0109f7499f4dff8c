//! `embergrid user list`

use clap::Args;
use serde_json::{Value, json};

use crate::{context::Context, failure::Result, table::Table};
use embergrid_client::Timestamp;

/// List the users and what they may do.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  embergrid user list")]
pub(super) struct List {}

impl List {
    pub(super) async fn run(self, context: &Context) -> Result {
        let mut table = Table::new(["USER", "CAN", "FORMER TOKEN UNTIL"]);
        let mut users: Vec<Value> = Vec::new();
        for user in context.connect().await?.users().await? {
            let expires = user.previous_token_expires_ms.map(|ms| Timestamp(ms).to_string());
            users
                .push(json!({ "user": user.name, "can": user.grants, "previous_token_expires_at": expires }));
            table.row([user.name, user.grants.join(", "), expires.unwrap_or_default()]);
        }
        Ok(context.output.answer(&json!({ "users": users }), table)?)
    }
}
