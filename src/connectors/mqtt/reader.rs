//! The main loop of an MQTT source, which consists of two concurrent halves.
//!
//! [`receive`] decodes messages and queues them in the [`SplitWriter`], which writes them to the map.
//! [`acknowledge`] sends their PUBACKs in order once they are committed, so that the broker repeats every
//! message that a failure could lose. It also sends the pings, and so keeps the connection alive while
//! `receive` is held up by back-pressure.
//!
//! MQTT has no offsets. A record's offset here is the count of the connection's messages.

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
    /// The offset of the last of them.
    upto: Offset,
    /// Their packet identifiers. A message with QoS 0 has none.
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
    let (received, unacknowledged) = mpsc::channel(usize::from(RECEIVE_MAXIMUM));
    tokio::select! {
        ended = receive(task, client.receiver, decoder, writer, received) => ended,
        ended = acknowledge(task, client.sender, client.ping_interval_us, writer, unacknowledged) => ended,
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
        if let Some(last) = items.last() {
            count = last.offset.major;
        }

        // The records must be queued before `acknowledge` learns of them. `SplitWriter::committed` waits only
        // for queued records, so they could otherwise be acknowledged too early.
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
    mut unacknowledged: mpsc::Receiver<Unacknowledged>,
) -> Result<()> {
    let mut oldest = None::<Unacknowledged>;
    let mut pinged_us = task.mono_us();
    let mut ticks = tokio::time::interval(TICK);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);

    loop {
        let upto = oldest.as_ref().map(|oldest| oldest.upto);
        tokio::select! {
            Some(next) = unacknowledged.recv(), if upto.is_none() => oldest = Some(next),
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

/// Decodes messages into the items of a split, the source's ordered sequence of records. `count` is the
/// offset that the split has reached before them.
pub(super) fn decode(decoder: &mut Decoder, messages: Vec<Message>, count: u64, now: Timestamp) -> Vec<Item> {
    let mut items = Vec::with_capacity(messages.len());
    for Message { topic, properties, payload, is_truncated, .. } in messages {
        let arrival = Arrival { topic, properties, time: now, id: [fastrand::u64(..), fastrand::u64(..)] };
        let (writes, context) = if is_truncated {
            (Writes::from(too_long()), Context::None)
        } else {
            (writes(decoder, &arrival, &payload), Context::Mqtt(arrival))
        };

        // A message may yield both a removal and a write. The removal then gets the offset `within`, which
        // lies between the previous message's and this one's.
        let previous = items.last().map_or(count, |last: &Item| last.offset.major);
        let within = Offset { major: previous, minor: 1 };
        push_writes(&mut items, writes, within, Offset::new(previous + 1), payload, context);
    }
    items
}

/// Decodes one message into its writes to the map.
fn writes(decoder: &mut Decoder, arrival: &Arrival, payload: &[u8]) -> Writes {
    let Arrival { topic, properties, time, id: [high, low] } = arrival;
    let topic = String::from_utf8_lossy(topic);
    let id = format_args!("{high:016x}{low:016x}");
    let metadata =
        Metadata { headers: Some(properties), time: Some(*time), id: Some(&id), ..Metadata::of(&topic) };
    decoder.writes(&metadata, payload)
}

/// Decodes a dead letter again, with the topic, properties, time and id of its original arrival.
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
