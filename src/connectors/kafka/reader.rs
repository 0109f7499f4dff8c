//! A `read_committed` consumer that reads assigned partitions of one topic from given offsets.
//!
//! The client's thread polls librdkafka, copies the records into a [`Batch`], and sends that to the async
//! side over a bounded channel, which provides back-pressure. The consumer takes no part in a group's
//! rebalancing, and never resumes from a group's offsets: its caller decides what to read.

use std::time::Duration;

use bytes::Bytes;
use embergrid_types::{Error, Result, Timestamp};
use rdkafka::{
    Message, Offset, TopicPartitionList,
    consumer::{BaseConsumer, CommitMode, Consumer, base_consumer::PartitionQueue},
    error::{KafkaResult, RDKafkaErrorCode as Code},
    message::BorrowedMessage,
};
use tokio::sync::mpsc;

use super::{
    admin::absolute,
    client::{Callbacks, Client, Endpoint, POLL},
    errors::Failure,
    ffi,
};
use crate::decode::Headers;

/// The size at which a batch is full. Three exist at a time: one is filled, one queued, one decoded.
const BATCH_BYTES: usize = 256 << 10;
/// A busy consumer looks up its positions once in this many batches. An idle one does so after each poll.
const POSITIONS_EVERY: u32 = 64;

const SETTINGS: &[(&str, &str)] = &[
    ("isolation.level", "read_committed"),
    ("auto.offset.reset", "error"),
    ("enable.auto.commit", "false"),
    ("enable.auto.offset.store", "false"),
    // The prefetch queue holds 2 MiB, and one more response of each broker, decompressed. No setting bounds
    // that further: a broker sends its first batch whole, whatever `fetch.max.bytes` says.
    ("queued.max.messages.kbytes", "2048"),
    ("queued.min.messages", "8192"),
    ("message.max.bytes", "1000000"),
    ("fetch.max.bytes", "1048576"),
    // By default a full queue stops fetching for a second, although it is drained in milliseconds.
    ("fetch.queue.backoff.ms", "2"),
];

/// A record, copied out of librdkafka's buffers.
pub(super) struct Record {
    pub(super) partition: i32,
    pub(super) offset: u64,
    pub(super) time: Option<Timestamp>,
    pub(super) key: Option<Box<[u8]>>,
    /// None for a tombstone.
    pub(super) value: Option<Bytes>,
    pub(super) headers: Headers,
}

impl Record {
    pub(super) fn copy(message: &BorrowedMessage<'_>) -> Self {
        let mut headers = Headers::default();
        ffi::for_each_header(message, |name, value| headers.push(name, value));
        Record {
            partition: message.partition(),
            offset: message.offset().cast_unsigned(),
            time: message.timestamp().to_millis().map(Timestamp).filter(|time| time.is_in_range()),
            key: message.key().map(Box::from),
            value: message.payload().map(Bytes::copy_from_slice),
            headers,
        }
    }

    /// The memory that the record takes, in bytes.
    pub(super) fn size(&self) -> usize {
        let parts = [self.key.as_deref(), self.value.as_deref(), Some(&self.headers.0[..])];
        size_of::<Self>() + parts.iter().flatten().map(|part| part.len()).sum::<usize>()
    }
}

/// The result of some polls.
#[derive(Default)]
pub(super) struct Batch {
    pub(super) records: Vec<Record>,
    /// For each partition, its next offset after these records, which counts transaction markers and aborted
    /// records. It is empty in most batches: see [`POSITIONS_EVERY`].
    pub(super) positions: Vec<(i32, u64)>,
    /// The failure that followed the records.
    pub(super) failure: Option<Failure>,
}

/// The receiving end of a [`Reader`].
pub(super) struct Batches(mpsc::Receiver<Batch>);

impl Batches {
    pub(super) async fn next(&mut self) -> Result<Batch> {
        self.0.recv().await.ok_or_else(|| Error::internal("the thread of a Kafka consumer has ended"))
    }
}

/// A consumer of one topic. It never joins its group.
pub(super) struct Reader {
    client: Client<BaseConsumer<Callbacks>>,
    topic: String,
}

impl Reader {
    /// Reads partitions, each from an offset.
    pub(super) async fn start(
        endpoint: &Endpoint,
        group: &str,
        topic: &str,
        offsets: Vec<(i32, u64)>,
    ) -> Result<(Self, Batches)> {
        let (reader, batches) = Self::new(endpoint, group, topic, &[])?;
        reader.assign(offsets).await?;
        Ok((reader, batches))
    }

    /// Creates a consumer that has no partitions assigned yet. `overrides` take precedence over [`SETTINGS`].
    pub(super) fn new(
        endpoint: &Endpoint,
        group: &str,
        topic: &str,
        overrides: &[(&str, String)],
    ) -> Result<(Self, Batches)> {
        let (sender, receiver) = mpsc::channel(1);
        let mut poller = Poller { sender, positions: Vec::new(), batches: 0 };

        let mut settings = [SETTINGS, &[("group.id", group)]].concat();
        settings.extend(overrides.iter().map(|(name, value)| (*name, value.as_str())));
        let client = endpoint.client(&settings, move |consumer| poller.poll(consumer), |_| {})?;
        Ok((Reader { client, topic: topic.to_owned() }, Batches(receiver)))
    }

    /// Begins to fetch partitions, each from an offset.
    pub(super) async fn assign(&self, offsets: Vec<(i32, u64)>) -> Result<()> {
        let name = self.topic.clone();
        self.client
            .call("assign Kafka partitions", move |consumer| Ok(consumer.assign(&list(&name, &offsets)?)?))
            .await
    }

    /// Diverts the records of a partition from the batches to a queue, which must be dropped before the
    /// reader.
    pub(super) fn split_queue(&self, partition: i32) -> Result<PartitionQueue<Callbacks>> {
        let queue = self.client.native.split_partition_queue(&self.topic, partition);
        queue.ok_or_else(|| self.explain(Code::UnknownPartition.into()))
    }

    /// The consumer's next offset in a partition; `None` before it has polled anything.
    pub(super) fn position(&self, partition: i32) -> Option<u64> {
        ffi::position(&self.client.native, &self.topic, partition)
    }

    /// The error for the failure of a batch.
    pub(super) fn explain(&self, failure: Failure) -> Error {
        self.client.events.explain(failure, &format!("read the Kafka topic `{}`", self.topic))
    }

    /// The end of a partition as of the last fetch; `None` before the first.
    pub(super) fn high_watermark(&self, partition: i32) -> Option<u64> {
        ffi::cached_high_watermark(&self.client.native, &self.topic, partition)
    }

    /// Commits offsets to the consumer group, without waiting. Only external lag monitors read them.
    pub(super) fn publish(&self, offsets: &[(i32, u64)]) {
        let sent =
            list(&self.topic, offsets).and_then(|list| self.client.native.commit(&list, CommitMode::Async));
        if let Err(error) = sent {
            tracing::debug!(%error, "failed to commit offsets to the consumer group");
        }
    }
}

fn list(topic: &str, offsets: &[(i32, u64)]) -> KafkaResult<TopicPartitionList> {
    let mut list = TopicPartitionList::new();
    for (partition, offset) in offsets {
        list.add_partition_offset(topic, *partition, Offset::Offset(offset.cast_signed()))?;
    }
    Ok(list)
}

/// The state of the consumer's thread, which collects records into batches.
struct Poller {
    sender: mpsc::Sender<Batch>,
    /// The positions that were last passed on.
    positions: Vec<(i32, u64)>,
    /// The number of polls so far, for [`POSITIONS_EVERY`].
    batches: u32,
}

impl Poller {
    /// Waits for one record, takes those that are ready after it, and sends them on as a batch.
    fn poll(&mut self, consumer: &BaseConsumer<Callbacks>) {
        let mut batch = Batch::default();
        let mut bytes = 0;
        let mut wait = POLL;
        while bytes < BATCH_BYTES
            && batch.failure.is_none()
            && let Some(polled) = consumer.poll(std::mem::replace(&mut wait, Duration::ZERO))
        {
            match polled {
                Ok(message) => {
                    let record = Record::copy(&message);
                    bytes += record.size();
                    batch.records.push(record);
                }
                Err(error) => {
                    // A user who may not access the consumer group can still read, since only `publish` needs
                    // it.
                    let failure = Failure::from(error);
                    if failure.code != Code::GroupAuthorizationFailed {
                        batch.failure = Some(failure);
                    }
                }
            }
        }

        self.batches = self.batches.wrapping_add(1);
        if batch.records.is_empty() || self.batches.is_multiple_of(POSITIONS_EVERY) {
            batch.positions = self.changed_positions(consumer);
        }

        if !batch.records.is_empty() || !batch.positions.is_empty() || batch.failure.is_some() {
            // This fails only while the reader is being dropped.
            drop(self.sender.blocking_send(batch));
        }
    }

    /// The consumer's next offset in each partition. Empty if none has changed since the last call.
    fn changed_positions(&mut self, consumer: &BaseConsumer<Callbacks>) -> Vec<(i32, u64)> {
        let Ok(list) = consumer.position() else { return Vec::new() };
        let positions: Vec<_> = list
            .elements()
            .iter()
            .filter_map(|element| Some((element.partition(), absolute(element.offset())?)))
            .collect();

        if positions == self.positions {
            return Vec::new();
        }
        self.positions.clone_from(&positions);
        positions
    }
}
