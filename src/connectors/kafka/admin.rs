//! Requests for metadata and offsets. They have their own client, since a consumer's connections are busy
//! with long polls.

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

/// The meaning of the end of a partition.
#[derive(Clone, Copy)]
pub(super) enum End {
    /// The last stable offset: open transactions lie after it.
    Stable,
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
        let poll = |client: &BaseConsumer<Callbacks>| drop(client.poll(POLL));
        Ok(Admin {
            client: endpoint.client(&[("isolation.level", isolation)], poll, |_| {})?,
            topic: topic.to_owned(),
        })
    }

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

    /// The topic; none if it does not exist.
    pub(super) async fn describe(&self) -> Result<Option<Topic>> {
        self.call("describe", ffi::describe_topic).await
    }

    /// The topic, which must exist.
    pub(super) async fn require(&self) -> Result<Topic> {
        self.describe().await?.ok_or_else(|| missing_topic(&self.topic))
    }

    pub(super) async fn create_compacted(&self, validate_only: bool) -> Result<()> {
        self.call("create", move |client, topic| ffi::create_compacted_topic(client, topic, validate_only))
            .await
    }

    /// A setting of the topic; none if the broker does not tell it.
    pub(super) async fn setting(&self, name: &'static CStr) -> Result<Option<String>> {
        self.call("read the settings of", move |client, topic| ffi::topic_setting(client, topic, name)).await
    }

    /// The offset of a position in each of the first `partitions` partitions.
    pub(super) async fn offsets(&self, partitions: usize, start: Start) -> Result<Vec<u64>> {
        self.call("list the offsets of", move |client, topic| {
            let list = |at| list_offsets(client, topic, partitions, at);
            let found = match start {
                Start::Earliest => list(Offset::Beginning)?,
                Start::Latest => list(Offset::End)?,
                Start::At(time) => {
                    // The ends come first, so that no record slips in between the two requests.
                    let ends = list(Offset::End)?;
                    list(Offset::Offset(time.0.max(0)))?
                        .into_iter()
                        .zip(ends)
                        .map(|(at, end)| at.or(end))
                        .collect()
                }
            };
            found.into_iter().collect::<Option<_>>().ok_or_else(|| Code::LeaderNotAvailable.into())
        })
        .await
    }
}

/// ListOffsets, in which a timestamp stands in the place of an offset.
fn list_offsets(
    client: &BaseConsumer<Callbacks>,
    topic: &str,
    partitions: usize,
    at: Offset,
) -> std::result::Result<Vec<Option<u64>>, Failure> {
    let mut list = TopicPartitionList::new();
    for partition in (0..).take(partitions) {
        list.add_partition_offset(topic, partition, at)?;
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

/// The number of an offset; none for a logical one.
pub(super) fn absolute(offset: Offset) -> Option<u64> {
    offset.to_raw().and_then(|offset| u64::try_from(offset).ok())
}
