//! The first records of a source as a dry run shows them, each above its write.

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

/// The most characters of a line.
const MAX_CHARS: usize = 2000;

/// The line of a record, and that of its outcome.
pub(crate) fn lines(map: &Map, item: Item) -> [String; 2] {
    let outcome = item.decoded.and_then(|decoded| match decoded {
        Some(decoded) if decoded.is_filtered && decoded.op.row().is_some() => {
            Ok("dropped by `where`; a stored event of its key takes its labels".to_owned())
        }
        Some(decoded) => describe(map, &decoded),
        None => Ok("dropped by `where`".to_owned()),
    });
    let outcome = outcome.unwrap_or_else(|error| format!("dead letter: {error}"));
    let value = if item.payload.is_empty() { "without a value".to_owned() } else { text(&item.payload) };
    [format!("record {value}{}", metadata(&item.context)), format!("    -> {outcome}")]
        .map(|line| one_line(&line))
}

/// The warnings that the status would have after these records.
pub(crate) fn warnings(source: &SourceDefinition, items: &[Item]) -> Vec<String> {
    let mut observed = Observed::default();
    observed.watch = source.watch.clone();
    observed.has_time_in_1970 =
        items.iter().any(|item| matches!(item.decoded, Ok(Some(Decoded { has_time_in_1970: true, .. }))));
    observed.all_warnings().into_iter().map(|warning| warning.text).collect()
}

/// The key or the topic of a message, and its headers.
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

fn text(bytes: &[u8]) -> String {
    str::from_utf8(bytes)
        .map_or_else(|_| bytes[..bytes.len().min(MAX_CHARS)].escape_ascii().to_string(), str::to_owned)
}

/// Cuts a text short, and escapes its control characters: those of a record could command the terminal.
fn one_line(text: &str) -> String {
    let mut line = String::new();
    let mut chars = text.chars();
    for char in chars.by_ref().take(MAX_CHARS) {
        if char.is_control() { line.extend(char.escape_default()) } else { line.push(char) }
    }
    line + chars.next().map_or("", |_| "...")
}

fn describe(map: &Map, Decoded { key, op, .. }: &Decoded) -> Result<String> {
    let key = serde_json::json!(keyed(key, serde_json::Map::new()));
    Ok(match (op, map.schema()) {
        (op, Some(schema)) if let Some(row) = op.event_row() => {
            format!("row {key}: {}", Value::Object(to_json(RowRef::trusted(schema, row)?)))
        }
        (RecordOp::Put(value), _) => format!("row {key}: {:?}", String::from_utf8_lossy(value)),
        (RecordOp::Replace(new), Some(schema)) => {
            let is_changed = |at: usize| !new.unchanged.contains(&(at as u16));
            format!("changed row {key}: {}", columns(RowRef::trusted(schema, &new.row)?, is_changed))
        }
        (RecordOp::Update(patch), Some(schema)) => {
            format!(
                "update {key}: {}",
                columns(RowRef::trusted(schema, &patch.values)?, |at| patch.assigns(schema, at))
            )
        }
        (RecordOp::Replace(_) | RecordOp::Update(_), None) => format!("update {key}"),
        (RecordOp::Remove, _) => format!("removal {key}"),
        (RecordOp::Keep | RecordOp::Sweep, _) => "no change".to_owned(),
    })
}

/// Some of the columns that clients write, as a JSON object.
fn columns(row: RowRef<'_>, is_shown: impl Fn(usize) -> bool) -> Value {
    let shown = (0..row.schema().data_columns()).filter(|at| is_shown(*at));
    shown.map(|at| (row.schema().columns()[at].name.clone(), scalar_to_json(row.value(at)))).collect()
}
