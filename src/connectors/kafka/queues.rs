//! A prefetch queue for each partition of a consumer, so that a merge reads each at its own pace.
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

/// The settings of a consumer with a queue for each of so many partitions. They share 4 MiB, and each holds
/// at least two chunks of the merge: a queue that one chunk drains was never full.
pub(super) fn settings(partitions: usize) -> Vec<(&'static str, String)> {
    let bytes = ((4 << 20) / partitions.max(1)).clamp(16 << 10, 1 << 20);
    vec![
        ("enable.partition.eof", "true".to_owned()),
        ("queued.max.messages.kbytes", (bytes >> 10).to_string()),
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
    /// Separates a partition that is yet to be assigned at `start`. `filled` is notified whenever its queue
    /// ceases to be empty.
    pub(super) fn new(reader: &'a Reader, partition: i32, start: u64, filled: Arc<Notify>) -> Result<Self> {
        let mut native = reader.split_queue(partition)?;
        native.set_nonempty_callback(move || filled.notify_one());
        Ok(Queue { reader, partition, native, position: start })
    }

    /// The next offset.
    pub(super) fn position(&self) -> u64 {
        self.position
    }

    /// Takes about so many bytes of prefetched records, and the failure that follows them. It does not block.
    pub(super) fn poll(&mut self, most_bytes: usize) -> (Vec<Record>, Polled, Option<Failure>) {
        let mut records = Vec::new();
        let mut polled = Polled::default();
        let mut failure = None;
        let mut bytes = 0;
        while bytes < most_bytes && failure.is_none() && !polled.is_drained {
            match self.native.poll(Duration::ZERO) {
                Some(Ok(message)) => {
                    let record = Record::copy(&message);
                    (bytes, self.position) = (bytes + record.size(), record.offset + 1);
                    (polled.has_records, polled.has_eof) = (true, false);
                    records.push(record);
                }
                Some(Err(KafkaError::PartitionEOF(_))) => polled.has_eof = true,
                Some(Err(error)) => failure = Some(error.into()),
                None => polled.is_drained = true,
            }
        }
        let high_watermark = self.reader.high_watermark(self.partition);
        if high_watermark > Some(self.position) {
            self.position = self.position.max(self.reader.position(self.partition).unwrap_or(0));
        }
        (records, Polled { position: self.position, high_watermark, ..polled }, failure)
    }
}
