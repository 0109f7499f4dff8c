//! A prefetch queue for each partition of a consumer. A source that merges the partitions by event time needs
//! them in order to read each partition at its own pace.
//!
//! librdkafka stops fetching a partition while its queue is full. Pausing it instead would discard the
//! prefetched records.

use std::{sync::Arc, time::Duration};

use embergrid_types::Result;
use rdkafka::{consumer::base_consumer::PartitionQueue, error::KafkaError};
use tokio::sync::Notify;

use super::{
    client::Callbacks,
    errors::Failure,
    reader::{Reader, Record},
    tail::Polled,
};

/// The settings of a consumer that reads `partitions` partitions, each through a queue of its own.
///
/// The queues share 4 MiB, but each holds at least two of the chunks that the merge reads at a time. A queue
/// that a single chunk drains therefore cannot have been full, and its fetches were not stopped.
pub(super) fn settings(partitions: usize) -> Vec<(&'static str, String)> {
    let bytes = ((4 << 20) / partitions.max(1)).clamp(16 << 10, 1 << 20);
    vec![
        ("enable.partition.eof", "true".to_owned()),
        ("queued.max.messages.kbytes", (bytes >> 10).to_string()),
        // Despite its name, this caps the queue's records: fetching stops at either limit.
        ("queued.min.messages", (bytes / 128).to_string()),
        ("max.partition.fetch.bytes", bytes.to_string()),
        // A broker has one fetch in flight. A long poll for its idle partitions would starve those whose
        // queues were full.
        ("fetch.wait.max.ms", "10".to_owned()),
    ]
}

/// The queue of one partition.
pub(super) struct Queue<'a> {
    reader: &'a Reader,
    partition: i32,
    native: PartitionQueue<Callbacks>,
    position: u64,
}

impl<'a> Queue<'a> {
    /// Gives a partition its own queue. The caller then assigns the partition at the offset `start`. `filled`
    /// is notified whenever the queue ceases to be empty.
    pub(super) fn new(reader: &'a Reader, partition: i32, start: u64, filled: Arc<Notify>) -> Result<Self> {
        let mut native = reader.split_queue(partition)?;
        native.set_nonempty_callback(move || filled.notify_one());
        Ok(Queue { reader, partition, native, position: start })
    }

    /// The next offset.
    pub(super) fn position(&self) -> u64 {
        self.position
    }

    /// Takes prefetched records until they have `max_bytes`, without blocking. Returns them, the state of the
    /// partition after them, and the failure that has followed them, if any.
    pub(super) fn poll(&mut self, max_bytes: usize) -> (Vec<Record>, Polled, Option<Failure>) {
        let mut records = Vec::new();
        let mut polled = Polled::default();
        let mut failure = None;
        let mut bytes = 0;
        while bytes < max_bytes && failure.is_none() && !polled.is_drained {
            match self.native.poll(Duration::ZERO) {
                Some(Ok(message)) => {
                    let record = Record::copy(&message);
                    bytes += record.size();
                    self.position = record.offset + 1;
                    polled.has_records = true;
                    polled.has_eof = false;
                    records.push(record);
                }
                Some(Err(KafkaError::PartitionEOF(_))) => polled.has_eof = true,
                Some(Err(error)) => failure = Some(error.into()),
                None => polled.is_drained = true,
            }
        }

        // Transaction markers and aborted records take up offsets, but are not delivered. Only the consumer's
        // own position shows that it has passed them.
        let high_watermark = self.reader.high_watermark(self.partition);
        if high_watermark > Some(self.position) {
            self.position = self.position.max(self.reader.position(self.partition).unwrap_or(0));
        }
        (records, Polled { position: self.position, high_watermark, ..polled }, failure)
    }
}
