//! Passes messages on to their split, and acknowledges them in order once they are committed.

use std::time::Duration;

use bytes::Bytes;
use embergrid_types::{Offset, Result, Timestamp};
use futures_util::future::BoxFuture;
use rumqttc::{Packet, PubAck};
use tokio::{sync::mpsc, time::MissedTickBehavior};

use super::{
    client::{Client, RECEIVE_MAXIMUM, Receiver, Sender},
    frame::Message,
};
use crate::{
    decode::{Decoder, Metadata, Writes, too_long},
    definition::SourceDefinition,
    source::{
        Context, Item, SourceTask, SplitWriter,
        context::Arrival,
        push_writes,
        retry::{RetryDecoder, incomplete},
    },
    status::Lag,
};

/// The interval at which the lag is updated, and a ping is sent if one is due.
const TICK: Duration = Duration::from_millis(500);

/// Messages that arrived together, and are not yet acknowledged.
struct Unacknowledged {
    upto: Offset,
    ids: Vec<u16>,
    received_us: u64,
}

/// Reads until the connection fails.
pub(super) async fn read(
    task: &SourceTask,
    client: Client,
    decoder: Decoder,
    writer: &SplitWriter,
) -> Result<()> {
    let (received, pending) = mpsc::channel(usize::from(RECEIVE_MAXIMUM));
    tokio::select! {
        ended = receive(task, client.receiver, decoder, writer, received) => ended,
        ended = acknowledge(task, client.sender, client.ping_interval_us, writer, pending) => ended,
    }
}

async fn receive(
    task: &SourceTask,
    mut receiver: Receiver,
    mut decoder: Decoder,
    writer: &SplitWriter,
    received: mpsc::Sender<Unacknowledged>,
) -> Result<()> {
    let mut count = writer.start().major;
    loop {
        let messages = receiver.messages().await?;
        let now = task.now();
        let received_us = task.mono_us();
        let ids = messages.iter().filter_map(|message| message.id).collect();
        let items = decode(&mut decoder, messages, count, now);
        count = items.last().map_or(count, |last| last.offset.major);
        // `committed` knows only queued records, so the acknowledgement must not be pending before this
        // returns.
        writer.send(items).await;
        if received.send(Unacknowledged { upto: Offset::new(count), ids, received_us }).await.is_err() {
            return Ok(());
        }
    }
}

async fn acknowledge(
    task: &SourceTask,
    mut sender: Sender,
    ping_interval_us: u64,
    writer: &SplitWriter,
    mut pending: mpsc::Receiver<Unacknowledged>,
) -> Result<()> {
    let mut oldest = None::<Unacknowledged>;
    let mut pinged_us = task.mono_us();
    let mut ticks = tokio::time::interval(TICK);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        let upto = oldest.as_ref().map(|oldest| oldest.upto);
        tokio::select! {
            Some(next) = pending.recv(), if upto.is_none() => oldest = Some(next),
            () = writer.committed(upto.unwrap_or_default()), if upto.is_some() => {
                let ids = oldest.take().into_iter().flat_map(|oldest| oldest.ids);
                let packets = ids.map(|id| Packet::PubAck(PubAck::new(id, None))).collect();
                sender.send(packets).await?;
            }
            _ = ticks.tick() => {
                let now_us = task.mono_us();
                let lag_us = oldest.as_ref().map_or(0, |oldest| now_us.saturating_sub(oldest.received_us));
                task.status.set_lag(Lag { seconds: Some(lag_us as f64 / 1e6), ..Lag::default() });
                if now_us >= pinged_us + ping_interval_us {
                    pinged_us = now_us;
                    sender.send(vec![Packet::PingReq]).await?;
                }
            }
        }
    }
}

/// The records of the messages that follow the first `count` of a split.
pub(super) fn decode(decoder: &mut Decoder, messages: Vec<Message>, count: u64, now: Timestamp) -> Vec<Item> {
    let mut items = Vec::with_capacity(messages.len());
    for Message { topic, properties, payload, is_truncated, .. } in messages {
        let arrival = Arrival { topic, properties, time: now, id: [fastrand::u64(..), fastrand::u64(..)] };
        let (writes, context) = match is_truncated {
            true => (Writes::from(too_long()), Context::None),
            false => (writes(decoder, &arrival, &payload), Context::Mqtt(arrival)),
        };
        let last = items.last().map_or(count, |last: &Item| last.offset.major);
        push_writes(
            &mut items,
            writes,
            Offset { major: last, minor: 1 },
            Offset::new(last + 1),
            payload,
            context,
        );
    }
    items
}

fn writes(
    decoder: &mut Decoder,
    Arrival { topic, properties, time, id: [high, low] }: &Arrival,
    payload: &[u8],
) -> Writes {
    let topic = String::from_utf8_lossy(topic);
    let id = format_args!("{high:016x}{low:016x}");
    decoder.writes(
        &Metadata { headers: Some(properties), time: Some(*time), id: Some(&id), ..Metadata::of(&topic) },
        payload,
    )
}

struct LetterDecoder(Decoder);

pub(crate) fn retry_decoder(source: &SourceDefinition) -> Result<Box<dyn RetryDecoder + '_>> {
    Ok(Box::new(LetterDecoder(Decoder::new(source)?)))
}

impl RetryDecoder for LetterDecoder {
    fn decode(&mut self, record: Bytes, context: Context) -> BoxFuture<'_, Result<Writes>> {
        Box::pin(async move {
            let Context::Mqtt(arrival) = context else { return Ok(incomplete()) };
            Ok(writes(&mut self.0, &arrival, &record))
        })
    }
}
