//! `embergrid map label`: sets one label of a row. A label is a column whose value becomes known after the
//! row was scored, such as whether a payment was fraud.

use clap::Args;
use embergrid_api::admin::SetLabel;
use embergrid_base::row::{Kind, Parameter};

use crate::{command_env::CommandEnv, failure::Result};

/// Set a label of one row, unless somebody else has set it. The audit log records who did.
///
/// It takes the grant `label`, or `read` with `write`. To label many rows from a file, use
/// `embergrid map update`.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  embergrid map label payments 17 is_fraud true --affinity card-4")]
pub(super) struct Label {
    /// The map's name.
    map: String,
    /// The row's key.
    #[arg(allow_hyphen_values = true)]
    key: String,
    /// The label's column.
    label: String,
    /// The new value, such as true, 12.5 or a text; null takes the label back.
    #[arg(allow_hyphen_values = true)]
    value: String,
    /// The partition key, such as a card id, that the row was written with; it is part of the key.
    #[arg(long)]
    affinity: Option<String>,
    /// The value that the label has now, to correct it.
    #[arg(long, value_name = "VALUE", allow_hyphen_values = true)]
    previous: Option<String>,
}

/// Reads a value as JSON, or else as a text. For a label of the type `str` or `bytes`, `12` and `true` are
/// texts too.
fn parse_value(text: String, is_text: bool) -> Parameter {
    match serde_json::from_str(&text) {
        Ok(value) if !is_text || matches!(value, Parameter::Null | Parameter::Str(_)) => value,
        _ => Parameter::Str(text),
    }
}

impl Label {
    pub(super) async fn run(self, env: &CommandEnv) -> Result {
        let Label { map, key, label, value, affinity, previous } = self;
        let set = format!("set {label} of {key}");
        let unchanged = format!("{label} of {key} has that value already");

        let client = env.connect().await?;
        let schema = client.map(&map).await?.description().schema.clone();
        let is_text = schema.is_some_and(|schema| {
            schema.named(&label).is_some_and(|column| matches!(column.kind, Kind::Str | Kind::Bytes))
        });
        let value = parse_value(value, is_text);
        let previous = previous.map(|text| parse_value(text, is_text));

        let reply = client.call(SetLabel { map, key, affinity, label, value, previous }).await?;
        Ok(env.output.answer(&reply, if reply.changed { set } else { unchanged })?)
    }
}
