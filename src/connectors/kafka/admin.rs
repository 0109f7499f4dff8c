//! Kafka's administrative requests about one topic: its metadata, settings and offsets, and its creation.
//!
//! They use a client of their own, since the connections of a reading consumer are busy with long polls.

use std::{ffi::CStr, time::Duration};

use embergrid_api::resource::source::Start;
use embergrid_types::Result;
use rdkafka::{
    Offset, TopicPartitionList,
    consumer::{BaseConsumer, Consumer},
    error::RDKafkaErrorCode as Code,
};

use super::{
    client::{Callbacks, Client, Endpoint, POLL},
    errors::{Failure, missing_topic},
    ffi::{self, Topic},
};

const TIMEOUT: Duration = Duration::from_secs(4);

/// Selects which offset an [`Admin`] reports as the end of a partition.
#[derive(Clone, Copy)]
pub(super) enum End {
    /// The last stable offset: open transactions lie after it.
    Stable,
    /// The high watermark, which includes the records of open transactions.
    HighWatermark,
}

/// A client for the metadata of one topic.
pub(super) struct Admin {
    client: Client<BaseConsumer<Callbacks>>,
    topic: String,
}

/// Checks that a broker accepts the connection and its login.
pub(super) async fn ping(endpoint: &Endpoint) -> Result<()> {
    // The answer about any one topic will do, and is smaller than the list of all.
    let Admin { client, topic } = Admin::new(endpoint, "__consumer_offsets", End::Stable)?;
    client
        .call("connect to Kafka", move |client| Ok(client.fetch_metadata(Some(&topic), TIMEOUT).map(drop)?))
        .await
}

impl Admin {
    pub(super) fn new(endpoint: &Endpoint, topic: &str, end: End) -> Result<Self> {
        let isolation = match end {
            End::Stable => "read_committed",
            End::HighWatermark => "read_uncommitted",
        };
        // This consumer reads nothing. It is polled only so that librdkafka runs its callbacks, and the last
        // argument, which runs when the client closes, has nothing to do.
        let poll = |client: &BaseConsumer<Callbacks>| drop(client.poll(POLL));
        Ok(Admin {
            client: endpoint.client(&[("isolation.level", isolation)], poll, |_| {})?,
            topic: topic.to_owned(),
        })
    }

    /// Makes a blocking call about the topic. `verb` names it in the error: "failed to VERB the Kafka topic".
    async fn call<T: Send + 'static>(
        &self,
        verb: &str,
        call: impl FnOnce(&BaseConsumer<Callbacks>, &str) -> std::result::Result<T, Failure> + Send + 'static,
    ) -> Result<T> {
        let topic = self.topic.clone();
        self.client
            .call(&format!("{verb} the Kafka topic `{topic}`"), move |client| call(client, &topic))
            .await
    }

    /// Describes the topic. Returns `None` if it does not exist.
    pub(super) async fn describe(&self) -> Result<Option<Topic>> {
        self.call("describe", ffi::describe_topic).await
    }

    /// Describes the topic, and fails if it does not exist.
    pub(super) async fn require(&self) -> Result<Topic> {
        self.describe().await?.ok_or_else(|| missing_topic(&self.topic))
    }

    /// Creates the topic as a compacted one. With `validate_only`, the broker only checks that it could.
    pub(super) async fn create_compacted(&self, validate_only: bool) -> Result<()> {
        self.call("create", move |client, topic| ffi::create_compacted_topic(client, topic, validate_only))
            .await
    }

    /// Reads a setting of the topic. Returns `None` if the broker does not reveal it.
    pub(super) async fn setting(&self, name: &'static CStr) -> Result<Option<String>> {
        self.call("read the settings of", move |client, topic| ffi::topic_setting(client, topic, name)).await
    }

    /// Resolves `start` to an offset in each of the first `partitions` partitions.
    pub(super) async fn offsets(&self, partitions: usize, start: Start) -> Result<Vec<u64>> {
        self.call("list the offsets of", move |client, topic| {
            let list = |position| list_offsets(client, topic, partitions, position);
            let found = match start {
                Start::Earliest => list(Offset::Beginning)?,
                Start::Latest => list(Offset::End)?,
                Start::At(time) => {
                    // A partition that has no record at or after the time starts at its end. The ends are
                    // listed first, so that a record that arrives between the two requests is not skipped.
                    let ends = list(Offset::End)?;
                    let by_time = list(Offset::Offset(time.0.max(0)))?;
                    by_time.into_iter().zip(ends).map(|(offset, end)| offset.or(end)).collect()
                }
            };
            found.into_iter().collect::<Option<_>>().ok_or_else(|| Code::LeaderNotAvailable.into())
        })
        .await
    }
}

/// Sends a ListOffsets request. `position` is the beginning, the end, or a timestamp in milliseconds, which
/// librdkafka takes in the place of an offset.
fn list_offsets(
    client: &BaseConsumer<Callbacks>,
    topic: &str,
    partitions: usize,
    position: Offset,
) -> std::result::Result<Vec<Option<u64>>, Failure> {
    let mut list = TopicPartitionList::new();
    for partition in (0..).take(partitions) {
        list.add_partition_offset(topic, partition, position)?;
    }
    let list = client.offsets_for_times(list, TIMEOUT)?;

    let mut offsets = vec![None; partitions];
    for element in list.elements() {
        element.error()?;
        if let Some(offset) = offsets.get_mut(element.partition() as usize) {
            *offset = absolute(element.offset());
        }
    }
    Ok(offsets)
}

/// The number of an offset. `None` for a logical one, such as [`Offset::End`].
pub(super) fn absolute(offset: Offset) -> Option<u64> {
    offset.to_raw().and_then(|offset| u64::try_from(offset).ok())
}
