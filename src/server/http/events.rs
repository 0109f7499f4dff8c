//! Subscriptions as server-sent events. The id of an event is the token that resumes after it.

use std::{convert::Infallible, sync::Arc};

use axum::response::{
    IntoResponse, Response,
    sse::{self, KeepAlive, Sse},
};
use futures_util::{
    StreamExt,
    stream::{iter, try_unfold},
};
use serde::Serialize;
use serde_json::json;

use super::{
    Service,
    call::Call,
    encode::{Old, Row, Score, Unscored, keyed},
    error,
};
use crate::server::{rows::event_kinds, stream};
use embergrid_base::types::{Error, Key, PartitionId, Result, RowVersion};
use embergrid_client::wire::event_kind;
use embergrid_core::{
    feed::{Event, EventKind},
    partition::MapView,
};
use embergrid_node::{
    runtime::{Notice, Subscription},
    telemetry::Counter,
};

/// Has nginx pass events on at once.
const UNBUFFERED: [(&str, &str); 1] = [("x-accel-buffering", "no")];

pub(super) async fn subscribe(call: Call) -> Result<Response> {
    let events = stream::until(try_unfold(Feed::open(&call)?, Feed::next), call.caller.ended());
    let last = |error| vec![marker("error", &error::to_json(&error))];
    let events = events.flat_map(move |events| iter(events.unwrap_or_else(last))).map(Ok::<_, Infallible>);
    Ok((UNBUFFERED, Sse::new(events).keep_alive(KeepAlive::default())).into_response())
}

struct Feed {
    service: Arc<Service>,
    map: Arc<MapView>,
    subscription: Subscription,
    events: Arc<Counter>,
}

impl Feed {
    fn open(call: &Call) -> Result<Self> {
        let (service, map) = (call.service.clone(), call.map()?);
        // A client reconnects to the same URL: its header is later than `from`.
        let last_id = call.headers.get("last-event-id").map(|id| String::from_utf8_lossy(id.as_bytes()));
        let from = last_id.as_deref().filter(|id| !id.is_empty()).or(call.text("from"));
        let snapshot = call.parse("snapshot")?.unwrap_or(true);
        let names = call.text("kinds").into_iter().flat_map(|names| names.split(','));
        let kinds: Vec<i32> = names.map(|name| event_kind(name).map(i32::from)).collect::<Result<_>>()?;
        let subscription =
            service.grid.subscribe(&map.map.name, call.condition(), event_kinds(&kinds)?, from, snapshot)?;
        Ok(Feed { events: service.grid.metrics().events(&map.map.name), service, map, subscription })
    }

    /// The events that come together. The last of them has the id, unless a snapshot is under way.
    async fn next(mut self) -> Result<Option<(Vec<sse::Event>, Self)>> {
        let notice = self.subscription.next().await?;
        let mut events = self.encode(notice)?;
        if let Some((last, token)) = events.last_mut().zip(self.subscription.token()) {
            *last = std::mem::take(last).id(token);
        }
        Ok(Some((events, self)))
    }

    fn encode(&self, notice: Notice) -> Result<Vec<sse::Event>> {
        match notice {
            Notice::Events { partition, events, .. } => {
                self.events.add(events.len() as u64);
                let map = self.service.latest(&self.map);
                events.iter().map(|event| change(&map, partition, event)).collect()
            }
            Notice::SnapshotEnd => Ok(vec![marker("snapshot_end", &json!({}))]),
            Notice::Bookmark => Ok(vec![marker("bookmark", &json!({}))]),
            Notice::Overrun { partition } => {
                self.service.grid.metrics().overruns(&self.map.map.name).add(1);
                Ok(vec![marker("overrun", &json!({ "partition": partition }))])
            }
        }
    }
}

fn marker(name: &str, data: &serde_json::Value) -> sse::Event {
    sse::Event::default().event(name).data(data.to_string())
}

#[derive(Serialize)]
struct Change<'a> {
    partition: PartitionId,
    version: RowVersion,
    row: Option<Row<'a>>,
    lineage: Vec<Score<'a>>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    unscored: Vec<Unscored<'a>>,
    #[serde(flatten)]
    old: Old<'a>,
}

fn change(map: &MapView, partition: PartitionId, event: &Event) -> Result<sse::Event> {
    let row = Some(Row(map, &event.row));
    let (name, row) = match event.kind {
        EventKind::Snapshot => ("snapshot", row),
        EventKind::Added => ("added", row),
        EventKind::Updated => ("updated", row),
        EventKind::Removed => ("removed", None),
    };
    let (lineage, unscored) = row.map(|row| (row.lineage(), row.unscored())).unwrap_or_default();
    let old = Old::new(map, event.old.as_ref());
    let change = Change { partition, version: event.version, row, lineage, unscored, old };
    let encoded =
        sse::Event::default().event(name).json_data(keyed(&Key::from_packed(event.row.key())?, change));
    encoded.map_err(|error| Error::internal(format!("an event cannot be written: {error}")))
}
