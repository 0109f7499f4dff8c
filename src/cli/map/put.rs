//! `embergrid map put`

use clap::Args;

use serde_json::{Value, json};

use crate::{
    context::Context,
    failure::{Failure, Result},
    shape,
};
use embergrid_base::{
    row::{Builder, WideIntegers, from_json, parse_json},
    types::{Error, Key, TimeUnit},
};
use embergrid_client::{Map, Score};
use embergrid_core::store::Lineage;

/// Put one row; prints its version, the old row and the scores.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  embergrid map put profiles c-17 '{\"name\": \"Ada\", \"limit\": 500.0}'")]
pub(super) struct Put {
    /// The map's name.
    map: String,
    /// The row's key.
    #[arg(allow_hyphen_values = true)]
    key: String,
    /// The row as a JSON object; for a plain map, the value as it is.
    #[arg(value_name = "JSON", allow_hyphen_values = true)]
    row: String,
    /// Keep the row in the partition of this affinity; it is part of the key. A map with an affinity column takes it from the row.
    #[arg(long)]
    affinity: Option<String>,
    /// The unit of times that are numbers since 1970: `s`, `ms`, `us` or `ns` [default: `ms`, where that is plausible].
    #[arg(long, value_name = "UNIT")]
    time_unit: Option<TimeUnit>,
    /// Store nothing: print the row with the rolling features and the scores that it would get.
    #[arg(long)]
    dry_run: bool,
}

impl Put {
    pub(super) async fn run(self, context: &Context) -> Result {
        let value: Value = parse_json(self.row.as_bytes()).map_err(|error| {
            Failure::Usage(
                Error::invalid(format!("the row is not JSON: {error}"))
                    .hint("quote it for the shell: '{..}'"),
            )
        })?;
        let map = context.map(&self.map).await?;
        let key = Key::parse(&self.key, map.description().key_kind, self.affinity.as_deref())?;
        let (row, is_plain) = (self.pack(&map, &value)?.into(), map.description().schema.is_none());
        if self.dry_run {
            let row = map.predict_raw(&key, row).await?;
            let object = shape::stored(&key, &row, is_plain)?;
            return Ok(context.output.answer(&object, shape::lines(&object, &row))?);
        }
        let put = map.put_raw(&key, row).await?;
        if put.too_late {
            context
                .output
                .note("the row is too late to get rolling features, and is stored with nulls for them");
        }
        let mut object = json!({
            "key": key.payload(),
            "version": put.version.0,
            "scores": shape::scores(&put.scores),
        });
        if put.too_late {
            object["too_late"] = true.into();
        }
        shape::add_list(&mut object, "unscored", json!(put.unscored));
        shape::add_old(&mut object, put.old.as_ref(), is_plain)?;
        let scores = put.scores.iter().filter(|score| score.model_version != Lineage::REFUSED).map(told);
        let lines = scores.chain(put.unscored.iter().map(shape::no_score));
        let scores: String = lines.flat_map(|line| ["\n  ".to_owned(), line]).collect();
        Ok(context.output.answer(&object, format_args!("{key}: version {}{scores}", put.version))?)
    }

    fn pack(&self, map: &Map, value: &Value) -> Result<Vec<u8>> {
        let description = map.description();
        let Some(schema) = &description.schema else { return Ok(shape::plain_value(value)?) };
        let object = value.as_object().ok_or_else(|| {
            Error::invalid(format!("the row is {value}")).hint("a row is a JSON object: '{\"column\": 1}'")
        })?;
        let wide = WideIntegers::of(self.row.as_bytes());
        object.iter().try_for_each(|(name, value)| wide.check(name, value))?;
        Ok(from_json(Builder::new(schema).with_time_unit(self.time_unit), object)?)
    }
}

/// One line of a binding's scores.
fn told(score: &Score) -> String {
    let values: Vec<String> = score.values().map(|(name, value)| format!("{name} = {value}")).collect();
    let binding = &score.binding;
    format!("{}  ({}, {} version {})", values.join(", "), binding.name, binding.model, score.model_version)
}
