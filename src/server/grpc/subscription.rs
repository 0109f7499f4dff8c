//! The gRPC call `Subscribe`: a continuous query, which sends a snapshot of a map and then every change.
//!
//! The service yields [`Notice`]s, and this file encodes each as one message. A *token* is the subscriber's
//! position in every partition, from which it can resume after a disconnection.

use embergrid_catalog::Action;
use embergrid_client::wire::v1::{self, event};
use embergrid_core::{
    fan_in::Notice,
    feed::{Event, EventKind},
    partition::MapView,
};
use embergrid_node::runtime::Subscription;
use embergrid_service::{
    Caller, Service, Subscribe, bind_encoded,
    rows::{self, stored},
};
use embergrid_types::{Key, Position, RemovalCause, Result};
use tonic::codegen::BoxStream;

use super::{grid::open_map, streaming};

/// Opens a subscription. It ends when its stream is dropped.
pub(super) async fn open(
    service: &Service,
    caller: &Caller,
    request: v1::SubscribeRequest,
) -> Result<BoxStream<v1::SubscribeReply>> {
    let map = open_map(service, caller, "Grid/Subscribe", Action::Read, &request.map)?;
    let condition = bind_encoded(&request.r#where, request.parameters)?;
    let subscribe = Subscribe {
        map,
        condition: Some(condition.as_str()).filter(|text| !text.trim().is_empty()),
        kinds: rows::event_kinds(&request.kinds)?,
        from: request.token.as_deref(),
        snapshot: request.snapshot,
    };
    service.check_identity(&subscribe.map, request.expected)?;

    let form = Form { packed: request.packed, positions: request.positions };
    service
        .subscribe(caller, subscribe, move |notice, map, subscription| form.reply(notice, map, subscription))
        .await
        .map(streaming)
}

/// The form of the messages that a subscriber has asked for.
#[derive(Clone, Copy)]
struct Form {
    /// Rows are sent in their stored format, and not by column names.
    packed: bool,
    /// Events come with their position and without a token.
    positions: bool,
}

impl Form {
    fn reply(
        self,
        notice: Notice,
        map: &MapView,
        subscription: &mut Subscription,
    ) -> Result<v1::SubscribeReply> {
        let mut token = || subscription.token().unwrap_or_default();
        Ok(match notice {
            Notice::Events { partition, events, upto } => v1::SubscribeReply {
                partition: partition.0.into(),
                events: events.into_iter().map(|event| self.event(map, event)).collect::<Result<_>>()?,
                token: if upto.is_some() && !self.positions { token() } else { String::new() },
                position: upto.map(position),
                ..Default::default()
            },
            Notice::SnapshotEnd => {
                v1::SubscribeReply { token: token(), snapshot_end: true, ..Default::default() }
            }
            // A bookmark advances the subscriber's position without any event.
            Notice::Bookmark => v1::SubscribeReply { token: token(), ..Default::default() },
            // The subscriber has fallen behind the retained log, so a fresh snapshot of the partition
            // follows.
            Notice::Overrun { partition } => {
                v1::SubscribeReply { partition: partition.0.into(), overrun: true, ..Default::default() }
            }
            Notice::Unavailable { partition } => {
                v1::SubscribeReply { partition: partition.0.into(), unavailable: true, ..Default::default() }
            }
        })
    }

    fn event(self, map: &MapView, event: Event) -> Result<v1::Event> {
        let kind = match event.kind {
            EventKind::Snapshot => v1::EventKind::Snapshot,
            EventKind::Added => v1::EventKind::Added,
            EventKind::Updated => v1::EventKind::Updated,
            EventKind::Removed => v1::EventKind::Removed,
        };
        let cause = match event.cause {
            None => v1::RemovalCause::Unspecified,
            Some(RemovalCause::Expired) => v1::RemovalCause::Expired,
            Some(RemovalCause::Evicted) => v1::RemovalCause::Evicted,
        };
        let mut wire = v1::Event {
            kind: kind.into(),
            version: event.version.0,
            cause: cause.into(),
            ..Default::default()
        };

        // The record of a removed row is its last state, which is sent as `old`.
        let row = (event.kind != EventKind::Removed).then_some(&event.row);
        let old = event.old.as_ref();
        if self.packed {
            wire.key = Some(rows::packed_key(&event.row));
            wire.row = row.map(|record| event::Row::Stored(stored(map, record)));
            wire.old = old.map(|record| event::Old::OldStored(stored(map, record)));
            return Ok(wire);
        }

        wire.key = Some(rows::wire_key(&Key::from_packed(event.row.key())?));
        let view = |record| rows::view(map, record);
        wire.row = row.map(view).transpose()?.map(event::Row::View);
        wire.old = old.map(view).transpose()?.map(event::Old::OldView);
        Ok(wire)
    }
}

fn position(at: Position) -> v1::Position {
    v1::Position { generation: at.generation.0, epoch: at.epoch.0, seq: at.seq.0 }
}
