//! `embergrid map label`

use clap::Args;

use crate::{command_env::CommandEnv, failure::Result};
use embergrid_api::admin::SetLabel;
use embergrid_base::row::Parameter;

/// Set a label of one row, unless somebody else has set it. The audit log records who did.
///
/// It takes the grant `label`, or `read` with `write`. To label many rows from a file, use `embergrid map update`.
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
    /// Its value, as JSON: true, 12.5, or null to take it back. Anything else is a text.
    #[arg(allow_hyphen_values = true, value_parser = value)]
    value: Parameter,
    /// The partition key, such as a card id, that the row was written with; it is part of the key.
    #[arg(long)]
    affinity: Option<String>,
    /// The value that the label has now, to correct it.
    #[arg(long, value_name = "VALUE", allow_hyphen_values = true, value_parser = value)]
    previous: Option<Parameter>,
}

fn value(text: &str) -> std::result::Result<Parameter, std::convert::Infallible> {
    Ok(serde_json::from_str(text).unwrap_or_else(|_| Parameter::Str(text.to_owned())))
}

impl Label {
    pub(super) async fn run(self, env: &CommandEnv) -> Result {
        let Label { map, key, label, value, affinity, previous } = self;
        let (set, unchanged) =
            (format!("set {label} of {key}"), format!("{label} of {key} has that value already"));
        let reply =
            env.connect().await?.call(SetLabel { map, key, affinity, label, value, previous }).await?;
        Ok(env.output.answer(&reply, if reply.changed { set } else { unchanged })?)
    }
}
