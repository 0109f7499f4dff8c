//! The checkpoint topic of an exactly-once sink: compacted, with one partition and one key.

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
/// The sink must not end such a transaction itself: it cannot tell which of its partitions have got their
/// marker.
const HANGING: &str = "if this lasts, a broker may have left a transaction hanging, there and in the sink's topic: \
    `kafka-transactions.sh find-hanging` shows it";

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
        ensured.map_err(|error| match error.is_transient() {
            true => error,
            false => error.hint(
                "the sink keeps its position there: grant the user Create, Describe, Read and Write on topics with the prefix `embergrid_`, or set `delivery = \"at_least_once\"`",
            ),
        })
    }

    /// The last committed checkpoint. Call it after fencing, which completes the transactions of earlier
    /// tasks.
    pub(super) async fn last(&self) -> Result<Option<Checkpoint>> {
        let admin = Admin::new(&self.endpoint, &self.topic, End::HighWatermark)?;
        let start = admin.offsets(1, Start::Earliest).await?[0];
        let end = admin.offsets(1, Start::Latest).await?[0];
        let mut from = end;
        let mut window = WINDOW;
        while from > start {
            (from, window) = (end.saturating_sub(window).max(start), window.saturating_mul(WINDOW));
            let found =
                tokio::time::timeout(READ_TIMEOUT, self.last_between(from, end)).await.map_err(|_| {
                    Error::unavailable(format!(
                        "failed to read the Kafka topic `{}` to its end in time",
                        self.topic
                    ))
                    .hint(HANGING)
                })??;
            if found.is_some() {
                return Ok(found);
            }
        }
        Ok(None)
    }

    async fn last_between(&self, from: u64, end: u64) -> Result<Option<Checkpoint>> {
        let (reader, mut batches) =
            Reader::start(&self.endpoint, &self.topic, &self.topic, vec![(0, from)]).await?;
        let mut last = None;
        let mut position = from;
        while position < end {
            let batch = batches.next().await?;
            if let Some(failure) = batch.failure.filter(|failure| !failure.is_unreachable()) {
                return Err(reader.explain(failure));
            }
            last = batch.records.into_iter().rfind(|record| record.key.as_deref() == Some(KEY)).or(last);
            position = batch.positions.first().map_or(position, |(_, position)| *position);
        }
        last.and_then(|record| record.value).map(|value| serde_json::from_slice(&value)).transpose().map_err(
            |_| {
                Error::invalid(format!(
                    "the last record of the Kafka topic `{}` is not a checkpoint",
                    self.topic
                ))
                .hint("only the sink may write to that topic: delete the topic, and reset the sink")
            },
        )
    }
}
