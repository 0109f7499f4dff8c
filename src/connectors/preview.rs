//! Formats the preview that `apply --dry-run` shows for a source: its first records, each followed by the
//! write that it would cause.

use embergrid_base::row::{RowRef, scalar_to_json, to_json};
use embergrid_catalog::Map;
use embergrid_core::partition::RecordOp;
use embergrid_service::row_json::keyed;
use embergrid_types::Result;
use serde_json::Value;

use crate::{
    definition::SourceDefinition,
    source::{Context, Decoded, Item},
    status::Observed,
};

/// Maximum characters of a line.
const MAX_CHARS: usize = 2000;

/// Returns two lines: one shows the record, and the other what the source would do with it.
pub(crate) fn lines(map: &Map, item: Item) -> [String; 2] {
    let outcome = match item.decoded {
        // A record that fails `where` may still update the labels (columns whose values come late) of an
        // event that is already stored.
        Ok(Some(decoded)) if decoded.is_filtered && decoded.op.row().is_some() => {
            Ok("dropped by `where`; a stored event of its key takes its labels".to_owned())
        }
        Ok(Some(decoded)) => describe(map, &decoded),
        Ok(None) => Ok("dropped by `where`".to_owned()),
        Err(error) => Err(error),
    };
    let outcome = outcome.unwrap_or_else(|error| format!("dead letter: {error}"));

    let value = if item.payload.is_empty() { "without a value".to_owned() } else { text(&item.payload) };
    let record = format!("record {value}{}", metadata(&item.context));
    [one_line(&record), one_line(&format!("    -> {outcome}"))]
}

/// The warnings that the status would have after these records.
pub(crate) fn warnings(source: &SourceDefinition, items: &[Item]) -> Vec<String> {
    let mut observed = Observed::default();
    observed.watch = source.watch.clone();
    observed.has_time_in_1970 =
        items.iter().any(|item| matches!(item.decoded, Ok(Some(Decoded { has_time_in_1970: true, .. }))));
    observed.all_warnings().into_iter().map(|warning| warning.text).collect()
}

/// Formats the key of a Kafka record or the topic of an MQTT message, followed by its headers.
fn metadata(context: &Context) -> String {
    let (first, headers) = match context {
        Context::Kafka { key, headers, .. } => {
            (key.as_ref().map(|key| format!(", @key {}", text(key))), headers)
        }
        Context::Mqtt(arrival) => (Some(format!(", @topic {}", text(&arrival.topic))), &arrival.properties),
        _ => return String::new(),
    };
    let headers = headers
        .iter()
        .map(|(name, value)| format!(", @headers.{} {}", text(name), text(value.unwrap_or(b"null"))));
    first.into_iter().chain(headers).collect()
}

/// Shows bytes as they are if they are UTF-8, and otherwise with escapes.
fn text(bytes: &[u8]) -> String {
    match str::from_utf8(bytes) {
        Ok(text) => text.to_owned(),
        Err(_) => bytes[..bytes.len().min(MAX_CHARS)].escape_ascii().to_string(),
    }
}

/// Truncates a text, and escapes its control characters, with which a record could send commands to the
/// user's terminal.
fn one_line(text: &str) -> String {
    let mut line = String::new();
    let mut chars = text.chars();
    for char in chars.by_ref().take(MAX_CHARS) {
        if char.is_control() {
            line.extend(char.escape_default());
        } else {
            line.push(char);
        }
    }

    if chars.next().is_some() {
        line.push_str("...");
    }
    line
}

/// Describes the write that a record was decoded into.
fn describe(map: &Map, Decoded { key, op, .. }: &Decoded) -> Result<String> {
    let key = serde_json::json!(keyed(key, serde_json::Map::new()));
    Ok(match (op, map.schema()) {
        (op, Some(schema)) if let Some(row) = op.event_row() => {
            format!("row {key}: {}", Value::Object(to_json(RowRef::trusted(schema, row)?)))
        }
        (RecordOp::Put(value), _) => format!("row {key}: {:?}", String::from_utf8_lossy(value)),
        (RecordOp::Replace(new), Some(schema)) => {
            let is_changed = |column: usize| !new.unchanged.contains(&(column as u16));
            format!("changed row {key}: {}", columns(RowRef::trusted(schema, &new.row)?, is_changed))
        }
        (RecordOp::Update(patch), Some(schema)) => {
            let row = RowRef::trusted(schema, &patch.values)?;
            format!("update {key}: {}", columns(row, |column| patch.assigns(schema, column)))
        }
        (RecordOp::Replace(_) | RecordOp::Update(_), None) => format!("update {key}"),
        (RecordOp::Remove, _) => format!("removal {key}"),
        (RecordOp::Keep | RecordOp::Sweep, _) => "no change".to_owned(),
    })
}

/// Returns as a JSON object those data columns (the ones that clients write) whose index passes `is_shown`.
fn columns(row: RowRef<'_>, is_shown: impl Fn(usize) -> bool) -> Value {
    let shown = (0..row.schema().data_columns()).filter(|index| is_shown(*index));
    shown
        .map(|index| (row.schema().columns()[index].name.clone(), scalar_to_json(row.value(index))))
        .collect()
}
