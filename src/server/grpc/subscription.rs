//! Subscriptions: a feed's notices as messages.

use std::sync::Arc;

use futures_util::stream::try_unfold;
use tonic::codegen::BoxStream;

use super::streaming;
use crate::server::{access::Caller, pipeline::stored, rows, service::Service};
use embergrid_base::types::{Key, Position, Result};
use embergrid_client::wire::v1::{self, event};
use embergrid_core::{
    feed::{Event, EventKind},
    partition::MapView,
};
use embergrid_node::{
    runtime::{Notice, Subscription},
    telemetry::Counter,
};

/// Opens a subscription. It ends when its stream is dropped.
pub(super) fn open(
    service: &Service,
    caller: Caller,
    request: v1::SubscribeRequest,
) -> Result<BoxStream<v1::SubscribeReply>> {
    let map = service.map(&request.map)?;
    let condition = Some(request.r#where.as_str()).filter(|text| !text.trim().is_empty());
    let kinds = rows::event_kinds(&request.kinds)?;
    let subscription =
        service.grid.subscribe(&request.map, condition, kinds, request.token.as_deref(), request.snapshot)?;
    let metrics = service.grid.metrics();
    let (events, overruns) = (metrics.events(&request.map), metrics.overruns(&request.map));
    let form = Form { map, packed: request.packed, positions: request.positions, events, overruns };
    Ok(streaming(
        try_unfold(Feed { service: service.clone(), subscription, form }, Feed::next),
        caller.ended(),
    ))
}

/// What a subscriber reads.
struct Feed {
    service: Service,
    subscription: Subscription,
    form: Form,
}

impl Feed {
    async fn next(mut self) -> Result<Option<(v1::SubscribeReply, Feed)>> {
        let notice = self.subscription.next().await?;
        // Schema and bindings change while a subscription lasts.
        self.form.map = self.service.latest(&self.form.map);
        let reply = self.form.reply(notice, &self.subscription)?;
        Ok(Some((reply, self)))
    }
}

/// The form of the messages that a subscriber has asked for.
struct Form {
    map: Arc<MapView>,
    packed: bool,
    /// Events come with their position and without a token.
    positions: bool,
    events: Arc<Counter>,
    overruns: Arc<Counter>,
}

impl Form {
    fn reply(&self, notice: Notice, subscription: &Subscription) -> Result<v1::SubscribeReply> {
        let token = || subscription.token().unwrap_or_default();
        Ok(match notice {
            Notice::Events { partition, events, upto } => {
                self.events.add(events.len() as u64);
                v1::SubscribeReply {
                    partition: partition.0.into(),
                    events: events.into_iter().map(|event| self.event(event)).collect::<Result<_>>()?,
                    token: if upto.is_some() && !self.positions { token() } else { String::new() },
                    position: upto.map(position),
                    ..Default::default()
                }
            }
            Notice::SnapshotEnd => {
                v1::SubscribeReply { token: token(), snapshot_end: true, ..Default::default() }
            }
            Notice::Bookmark => v1::SubscribeReply { token: token(), ..Default::default() },
            Notice::Overrun { partition } => {
                self.overruns.add(1);
                v1::SubscribeReply { partition: partition.0.into(), overrun: true, ..Default::default() }
            }
        })
    }

    fn event(&self, event: Event) -> Result<v1::Event> {
        let kind = match event.kind {
            EventKind::Snapshot => v1::EventKind::Snapshot,
            EventKind::Added => v1::EventKind::Added,
            EventKind::Updated => v1::EventKind::Updated,
            EventKind::Removed => v1::EventKind::Removed,
        };
        let mut wire = v1::Event { kind: kind.into(), version: event.version.0, ..Default::default() };
        // The record of a removed row is its last state, which is sent as `old`.
        let row = (event.kind != EventKind::Removed).then_some(&event.row);
        let old = event.old.as_ref();
        if self.packed {
            wire.key = Some(rows::packed_key(&event.row));
            wire.row = row.map(|record| event::Row::Stored(stored(&self.map, record)));
            wire.old = old.map(|record| event::Old::OldStored(stored(&self.map, record)));
            return Ok(wire);
        }
        wire.key = Some(rows::wire_key(&Key::from_packed(event.row.key())?));
        let view = |record| rows::view(&self.map, record);
        wire.row = row.map(view).transpose()?.map(event::Row::View);
        wire.old = old.map(view).transpose()?.map(event::Old::OldView);
        Ok(wire)
    }
}

fn position(at: Position) -> v1::Position {
    v1::Position { generation: at.generation.0, epoch: at.epoch.0, seq: at.seq.0 }
}
