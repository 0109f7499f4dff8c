//! The topic in which an exactly-once sink keeps its checkpoint, the position from which it resumes.
//!
//! The sink writes a checkpoint in each transaction, together with the records that it covers. The topic is
//! compacted, and has one partition and one key. This module creates it, and finds the last committed
//! checkpoint when a task starts.

use std::time::Duration;

use embergrid_api::resource::source::Start;
use embergrid_catalog::Checkpoint;
use embergrid_types::{Error, Result};

use super::{
    admin::{Admin, End},
    client::Endpoint,
    reader::Reader,
};

/// The key of every record.
pub(super) const KEY: &[u8] = b"checkpoint";
/// The number of offsets before the end that are searched first, and the factor by which the search widens.
const WINDOW: u64 = 16;
const READ_TIMEOUT: Duration = Duration::from_secs(30);
/// The hint for a topic that cannot be read to its end. The sink must not end a hanging transaction itself,
/// because it cannot tell which of the transaction's partitions have already got their marker.
const HANGING: &str = "if this lasts, a broker may have left a transaction hanging, there and in the \
    sink's topic: `kafka-transactions.sh find-hanging` shows it";

/// The checkpoint topic of one sink.
pub(super) struct Checkpoints {
    endpoint: Endpoint,
    pub(super) topic: String,
}

impl Checkpoints {
    pub(super) fn new(endpoint: Endpoint, topic: String) -> Self {
        Checkpoints { endpoint, topic }
    }

    /// Checks that the topic exists or can be created.
    pub(super) async fn check(&self) -> Result<()> {
        self.ensure(true).await
    }

    /// Creates the topic unless it exists.
    pub(super) async fn create(&self) -> Result<()> {
        self.ensure(false).await
    }

    async fn ensure(&self, validate_only: bool) -> Result<()> {
        let admin = Admin::new(&self.endpoint, &self.topic, End::HighWatermark)?;
        let ensured = match admin.describe().await {
            Ok(None) => admin.create_compacted(validate_only).await,
            described => described.map(drop),
        };

        ensured.map_err(|error| {
            if error.is_transient() {
                return error;
            }
            error.hint(
                "the sink keeps its position there: grant the user Create, Describe, Read and Write on \
                 topics with the prefix `embergrid_`, or set `delivery = \"at_least_once\"`",
            )
        })
    }

    /// Reads the last committed checkpoint. Call it after fencing the earlier tasks of the sink: Kafka then
    /// commits or aborts their open transactions.
    pub(super) async fn last(&self) -> Result<Option<Checkpoint>> {
        let admin = Admin::new(&self.endpoint, &self.topic, End::HighWatermark)?;
        let start = admin.offsets(1, Start::Earliest).await?[0];
        let end = admin.offsets(1, Start::Latest).await?[0];

        // The last offsets may hold only transaction markers and aborted records, so search backwards from
        // the end in a growing window.
        let mut from = end;
        let mut window = WINDOW;
        while from > start {
            from = end.saturating_sub(window).max(start);
            window = window.saturating_mul(WINDOW);

            let Ok(read) = tokio::time::timeout(READ_TIMEOUT, self.last_between(from, end)).await else {
                let message = format!("failed to read the Kafka topic `{}` to its end in time", self.topic);
                return Err(Error::unavailable(message).hint(HANGING));
            };
            let found = read?;
            if found.is_some() {
                return Ok(found);
            }
        }
        Ok(None)
    }

    /// Reads the topic from the offset `from` until it reaches `end`, and returns the last committed
    /// checkpoint there.
    async fn last_between(&self, from: u64, end: u64) -> Result<Option<Checkpoint>> {
        // The topic's name also serves as the consumer group. The topic has only partition 0.
        let (reader, mut batches) =
            Reader::start(&self.endpoint, &self.topic, &self.topic, vec![(0, from)]).await?;

        let mut last = None;
        let mut position = from;
        while position < end {
            let batch = batches.next().await?;
            if let Some(failure) = batch.failure
                && !failure.is_unreachable()
            {
                return Err(reader.explain(failure));
            }
            if let Some(record) = batch.records.into_iter().rfind(|record| record.key.as_deref() == Some(KEY))
            {
                last = Some(record);
            }
            if let Some((_, reached)) = batch.positions.first() {
                position = *reached;
            }
        }

        let Some(value) = last.and_then(|record| record.value) else { return Ok(None) };
        let checkpoint = serde_json::from_slice(&value).map_err(|_| {
            Error::invalid(format!("the last record of the Kafka topic `{}` is not a checkpoint", self.topic))
                .hint("only the sink may write to that topic: delete the topic, and reset the sink")
        })?;
        Ok(Some(checkpoint))
    }
}
