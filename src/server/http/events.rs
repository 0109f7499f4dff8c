//! Subscriptions as server-sent events.
//!
//! A subscription is a continuous query: a snapshot of the matching rows, and then every change. The id of an
//! event is a token that holds the position in every partition. A client that reconnects sends it back as
//! `Last-Event-ID`, and resumes after that event.

use std::convert::Infallible;

use axum::response::{
    IntoResponse, Response,
    sse::{self, KeepAlive, Sse},
};
use embergrid_client::wire::event_kind;
use embergrid_core::{
    fan_in::Notice,
    feed::{Event, EventKind},
    partition::MapView,
};
use embergrid_node::runtime::Subscription;
use embergrid_service::{
    Subscribe,
    row_json::{Change, Keyed, Old, Stored, keyed},
    rows::event_kinds,
};
use embergrid_types::{Error, Key, PartitionId, Result};
use futures_util::{StreamExt, stream::iter};
use schemars::JsonSchema;
use serde_json::json;

use super::{call::Call, error, parameter};

/// Disables nginx's response buffering.
const UNBUFFERED: [(&str, &str); 1] = [("x-accel-buffering", "no")];

/// A stream without end. This is the data of the events `snapshot`, `added`, `updated` and `removed`.
/// `snapshot_end`, `bookmark`, `overrun` and `unavailable` are markers; `error` is the last.
#[derive(JsonSchema)]
#[schemars(with = "Keyed<'static, Change<'static>>")]
pub(super) enum Events {}

pub(super) async fn subscribe(call: Call) -> Result<Response> {
    let map = call.map()?;
    // A client reconnects to the same URL, so its header takes precedence over `from`.
    let last_id = call.headers.get("last-event-id").map(|id| String::from_utf8_lossy(id.as_bytes()));
    let from = last_id.as_deref().filter(|id| !id.is_empty()).or(call.text(parameter::FROM));
    let snapshot = call.parse(parameter::SNAPSHOT)?.unwrap_or(true);

    let names = call.text(parameter::KINDS).into_iter().flat_map(|names| names.split(','));
    let kinds: Vec<i32> = names.map(|name| event_kind(name).map(i32::from)).collect::<Result<_>>()?;
    let condition = call.condition()?;
    let kinds = event_kinds(&kinds)?;

    let request = Subscribe { map, condition: condition.as_deref(), kinds, from, snapshot };
    let events = call.service.subscribe(&call.caller, request, encode).await?;
    // The status has been sent by now, so an error becomes the last event.
    let last = |error| vec![marker("error", &json!(error::to_json(&error)))];
    let events = events.flat_map(move |events| iter(events.unwrap_or_else(last))).map(Ok::<_, Infallible>);
    Ok((UNBUFFERED, Sse::new(events).keep_alive(KeepAlive::default())).into_response())
}

/// Encodes a group of events. The last one carries the id, except during a snapshot.
fn encode(notice: Notice, map: &MapView, subscription: &mut Subscription) -> Result<Vec<sse::Event>> {
    let mut events = match notice {
        Notice::Events { partition, events, .. } => {
            events.iter().map(|event| change(map, partition, event)).collect::<Result<_>>()?
        }
        Notice::SnapshotEnd => vec![marker("snapshot_end", &json!({}))],
        // A bookmark only advances the id. An overrun says that the client has fallen behind the retained
        // log, and gets a fresh snapshot of the partition.
        Notice::Bookmark => vec![marker("bookmark", &json!({}))],
        Notice::Overrun { partition } => vec![marker("overrun", &json!({ "partition": partition }))],
        Notice::Unavailable { partition } => vec![marker("unavailable", &json!({ "partition": partition }))],
    };

    let token = subscription.token();
    if let Some(last) = events.last_mut()
        && let Some(token) = token
    {
        *last = std::mem::take(last).id(token);
    }
    Ok(events)
}

fn marker(name: &str, data: &serde_json::Value) -> sse::Event {
    sse::Event::default().event(name).data(data.to_string())
}

fn change(map: &MapView, partition: PartitionId, event: &Event) -> Result<sse::Event> {
    let row = Some(&event.row);
    let (name, row) = match event.kind {
        EventKind::Snapshot => ("snapshot", row),
        EventKind::Added => ("added", row),
        EventKind::Updated => ("updated", row),
        EventKind::Removed => ("removed", None),
    };

    let new = row.map(|row| Stored::of_record(map, row)).transpose()?;
    let change =
        Change::new(partition, event.version, new, Old::of_record(map, event.old.as_ref())?, event.cause);
    let encoded =
        sse::Event::default().event(name).json_data(keyed(&Key::from_packed(event.row.key())?, change));
    encoded.map_err(|error| Error::internal(format!("failed to encode an event: {error}")))
}
