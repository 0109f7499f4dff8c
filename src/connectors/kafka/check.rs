//! Checks a Kafka connection, source or sink when a user applies it, and samples the records of a topic for a
//! dry run. The checks change nothing in Kafka.

use std::{sync::Arc, time::Duration};

use embergrid_api::resource::{connection::KafkaConnection, sink::Delivery, source::Start};
use embergrid_catalog::MAX_SPLITS;
use embergrid_types::{Error, Result};

use super::{
    admin::{self, Admin, End},
    checkpoints::Checkpoints,
    client::Endpoint,
    compaction::Compaction,
    ffi::Topic,
    reader::Reader,
    records::RecordDecoder,
    registry::Registry,
    splits,
};
use crate::{
    Options,
    definition::{SinkDefinition, SourceDefinition},
    source::Item,
};

/// The longest wait for the records of a sample.
const SAMPLE_TIMEOUT: Duration = Duration::from_secs(3);

/// Logs in to a broker, and to the schema registry.
pub(crate) async fn check_connection(options: &Arc<Options>, connection: &KafkaConnection) -> Result<()> {
    admin::ping(&Endpoint::new(options, connection)?).await?;
    match Registry::new(options, connection)? {
        Some(registry) => registry.ping().await,
        None => Ok(()),
    }
}

/// Checks the topic, and returns up to `preview` records from the source's start.
pub(crate) async fn check_source(
    source: &SourceDefinition,
    connection: &KafkaConnection,
    preview: usize,
) -> Result<Vec<Item>> {
    let name = source.entry.spec.location();
    let mut decoder = RecordDecoder::new(source, connection)?;
    let endpoint = Endpoint::new(&source.options, connection)?;
    let admin = Admin::new(&endpoint, name, End::Stable)?;
    let topic = admin.require().await?;
    // Each partition becomes a split, a sequence of records for which the grid keeps an offset.
    if topic.partitions > MAX_SPLITS {
        return Err(Error::invalid(format!(
            "expected a Kafka topic of at most {MAX_SPLITS} partitions, but `{name}` has {}",
            topic.partitions
        )));
    }

    if preview == 0 {
        return Ok(Vec::new());
    }
    let mut items =
        sample(source, &endpoint, &admin, topic, source.entry.spec.start, &mut decoder, preview).await?;
    for item in &mut items {
        decoder.make_readable(item).await?;
    }
    Ok(items)
}

/// Decodes up to `count` records from `start` on, with a consumer of its own.
pub(super) async fn sample(
    source: &SourceDefinition,
    endpoint: &Endpoint,
    admin: &Admin,
    topic: Topic,
    start: Start,
    decoder: &mut RecordDecoder,
    count: usize,
) -> Result<Vec<Item>> {
    let name = source.entry.spec.location();
    let mut items = Vec::new();

    // `unread` has the partitions that have records left before their current end, each with its first
    // offset.
    let starts = admin.offsets(topic.partitions, start).await?;
    let ends = admin.offsets(topic.partitions, Start::Latest).await?;
    let mut unread: Vec<_> =
        (0..).zip(starts).filter(|(partition, start)| *start < ends[*partition as usize]).collect();
    let (reader, mut batches) =
        Reader::start(endpoint, &source.external_name(), name, unread.clone()).await?;

    let read = async {
        while items.len() < count && !unread.is_empty() {
            let mut batch = batches.next().await?;
            for record in batch.records.iter_mut().take(count) {
                let split = splits::identity(name, topic, record.partition as usize).into();
                items.extend(decoder.decode(&split, std::slice::from_mut(record)).await?);
            }

            // librdkafka reconnects by itself to a broker that is unreachable.
            if let Some(failure) = batch.failure
                && !failure.is_unreachable()
            {
                return Err(reader.explain(failure));
            }
            for (partition, position) in batch.positions {
                unread.retain(|(other, _)| *other != partition || position < ends[partition as usize]);
            }
        }
        Ok(())
    };

    // A timeout is no error: the sample then has the records that have arrived.
    tokio::time::timeout(SAMPLE_TIMEOUT, read).await.unwrap_or(Ok(()))?;
    items.truncate(count);
    Ok(items)
}

/// Checks that the topic exists. For exactly-once delivery, it also checks that the topic for the sink's
/// checkpoints, its committed positions, exists or can be created. Returns a warning if the topic's
/// compaction would discard rows.
pub(crate) async fn check_sink(
    sink: &SinkDefinition,
    connection: &KafkaConnection,
) -> Result<Option<String>> {
    let endpoint = Endpoint::new(&sink.options, connection)?;
    let admin = Admin::new(&endpoint, sink.entry.spec.location(), End::Stable)?;
    admin.require().await?;
    if sink.entry.spec.delivery == Delivery::ExactlyOnce {
        Checkpoints::new(endpoint, sink.external_name()).check().await?;
    }

    match Compaction::of(sink) {
        Some(compaction) => compaction.check(&admin).await,
        None => Ok(None),
    }
}
