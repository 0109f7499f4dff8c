//! The calls of an analyst: setting the label of a row, and drafting the rules by which a binding (which ties
//! a model to a map) turns scores into decisions.
//!
//! A label is a column whose value becomes known after the row was scored, such as whether a payment was
//! fraud. Several analysts may review one row, so a label is set by compare-and-set: a SQL update whose
//! condition names the value that the caller has seen.

use embergrid_api::admin::{DraftRules, Labelled, RulesDraft, SetLabel};
use embergrid_base::row::{Builder, Kind, Parameter, Parameters, RowRef, Scalar, Schema, set_json};
use embergrid_catalog::{Action, Map};
use embergrid_core::{binding::draft_rules, filter::RowFilter, store::Record};
use embergrid_definitions::expr::{StepBudget, bind};
use embergrid_types::{Class, Digest, Error, Key, Result, shown_name};
use futures_util::FutureExt;
use serde_json::json;

use crate::{
    access::{Caller, Context, Handle},
    flow_control::offload::always_offload,
    models::rollouts::check_stable,
    pipeline::WriteOptions,
    service::Service,
};

/// The longest value of a label. Three of them, escaped, must fit into the text of an update.
const MAX_VALUE_BYTES: usize = 2_048;
const BY_UPDATE: &str = "write it with `embergrid map update`";

impl Handle<SetLabel> for Service {
    async fn handle(&self, cx: &mut Context, request: SetLabel) -> Result<Labelled> {
        let SetLabel { map, key, affinity, label, value, previous } = request;
        let map = self.map(&map)?;
        let key = Key::parse(&key, map.map.key_kind, affinity.as_deref())?;
        // The audit log must not contain keys, so it names the row by a hash.
        let row_hash = Digest::of(key.text().as_bytes()).to_string()[..16].to_owned();
        let change = LabelChange::new(&map.map, label, value, previous.unwrap_or(Parameter::Null))?;
        cx.act.add_details([format!("row {row_hash}: {}", change.describe())]);

        // The grant `label` allows no operation on rows, so the node makes the update with all grants.
        let node = cx.caller.elevated();
        let update = change.update()?;
        match self.execute(&node, &map, &key, update, WriteOptions::default()).boxed().await {
            Ok(_) => return Ok(Labelled { changed: true, row_hash }),
            Err(error) if error.class == Class::Conflict => {}
            Err(error) => return Err(error),
        }

        // The condition has failed. The row's present label tells why.
        let row = self.get(&node, &map, &key).boxed().await?;
        let map = self.latest(&map);
        if change.has(&map.map, &row, "value")? {
            cx.act.end_rate_limited(None);
            Ok(Labelled { changed: false, row_hash })
        } else if change.has(&map.map, &row, "previous")? {
            Err(Error::conflict("the label was set and taken back meanwhile").hint("try again"))
        } else {
            Err(change.conflict(&cx.caller, &map.map, &row))
        }
    }
}

/// A compare-and-set of one label, as SQL.
struct LabelChange {
    label: String,
    /// The label as an identifier.
    column: String,
    /// `value` and `previous`.
    parameters: Parameters,
    /// The value as the audit log shows it: `null`, `true` or `false`, and `?` for any other.
    shown: &'static str,
}

impl LabelChange {
    fn new(map: &Map, label: String, value: Parameter, previous: Parameter) -> Result<Self> {
        if !map.enrichment.labels.contains(&label) {
            let hint = match &map.enrichment.labels[..] {
                [] => "it has none: add a column with `label = true`".to_owned(),
                labels => format!("its labels are `{}`", labels.join("`, `")),
            };
            return Err(Error::invalid(format!(
                "the map `{}` has no label `{}`",
                map.name,
                shown_name(&label)
            ))
            .hint(hint));
        }

        let schema = map.schema().ok_or_else(|| Error::internal("a plain map has a label"))?;
        let at = schema.require(&label)?;
        if matches!(schema.columns()[at].kind, Kind::Vector(_) | Kind::List(_)) {
            return Err(
                Error::invalid("a label that is a vector or a list cannot be compared").hint(BY_UPDATE)
            );
        }

        let value = as_stored(schema, at, &value)?;
        if matches!(value, Parameter::Float(number) if number.is_nan()) {
            return Err(Error::invalid("a label cannot be NaN").hint("null takes a label back"));
        }
        let previous = as_stored(schema, at, &previous).map_err(|error| error.within("previous"))?;

        let shown = match value {
            Parameter::Null => "null",
            Parameter::Bool(true) => "true",
            Parameter::Bool(false) => "false",
            _ => "?",
        };
        let column = format!("\"{}\"", label.replace('"', "\"\""));
        let parameters = [("value", value), ("previous", previous)];
        Ok(LabelChange { label, column, parameters: Parameters::from_iter(parameters), shown })
    }

    fn describe(&self) -> String {
        format!("{} = {}", self.label, self.shown)
    }

    /// The SQL of the update. Of several racing calls, only one satisfies its condition.
    fn update(&self) -> Result<String> {
        let label = &self.column;
        self.sql(&format!(
            "SET {label} = :value WHERE {label} IS NOT DISTINCT FROM :previous \
             AND {label} IS DISTINCT FROM :value"
        ))
    }

    fn sql(&self, text: &str) -> Result<String> {
        Ok(bind(text, &self.parameters)?.into_owned())
    }

    /// Whether a row's label equals the parameter of this name.
    fn has(&self, map: &Map, row: &Record, parameter: &str) -> Result<bool> {
        let condition = self.sql(&format!("{} IS NOT DISTINCT FROM :{parameter}", self.column))?;
        RowFilter::compile(map, Some(&condition))?.matches(row, &StepBudget::for_row())
    }

    /// The rejection for a row with another value. It names that value only to a caller who may read the map.
    fn conflict(&self, caller: &Caller, map: &Map, row: &Record) -> Error {
        let schema = if caller.may(Action::Read(&map.name)) { map.schema() } else { None };
        let present = schema.and_then(|schema| {
            Some(RowRef::trusted(schema, row.value()).ok()?.value(schema.column(&self.label)?).to_string())
        });
        let present =
            present.map_or("another value".to_owned(), |value| format!("the value {}", shown_name(&value)));
        Error::new(Class::Conflict, format!("the label `{}` of this row now has {present}", self.label)).hint(
            "nothing was changed; to correct the label, give its present value with the option `previous`",
        )
    }
}

/// Converts a value as a put does for the column `at`, so that it compares equal to the stored one.
fn as_stored(schema: &Schema, at: usize, value: &Parameter) -> Result<Parameter> {
    let mut builder = Builder::new(schema);
    match value {
        Parameter::Float(number) => builder.set(at, Scalar::F64(*number)),
        Parameter::Bytes(bytes) => builder.set(at, Scalar::Bytes(bytes)),
        Parameter::Timestamp(time) => builder.set(at, Scalar::Timestamp(*time)),
        plain => set_json(&mut builder, at, &json!(plain)),
    }?;
    let row = builder.finish_partial()?;
    let stored = RowRef::trusted(schema, &row)?.value(at);

    let bytes = match stored {
        Scalar::Str(text) => text.len(),
        Scalar::Bytes(bytes) => bytes.len(),
        _ => 0,
    };
    if bytes > MAX_VALUE_BYTES {
        let message = format!("the value has {bytes} bytes, but this call takes at most {MAX_VALUE_BYTES}");
        return Err(Error::invalid(message).hint(BY_UPDATE));
    }
    Ok(stored.into())
}

impl Handle<DraftRules> for Service {
    async fn handle(&self, cx: &mut Context, request: DraftRules) -> Result<RulesDraft> {
        let catalog = cx.catalog.clone();
        let stable = cx.catalog.binding(&request.binding)?.clone();
        check_stable(&stable, request.revision)?;
        always_offload(move || draft_rules(&catalog, &stable, request)).await
    }
}
