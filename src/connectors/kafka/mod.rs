//! Apache Kafka, through librdkafka.
//!
//! # Source
//!
//! Each partition of the topic is a split (an ordered sequence of records with its own offset), and each node
//! reads its splits with one consumer. A source that merges the splits by event time reads all of them on one
//! node, with a [queue](queues) for each. Records of committed transactions are applied exactly once, in the
//! order of their partition. Partitions that are added later are found within 10 s, and read from their
//! start. The consumer never joins a group; it commits offsets to `embergrid_CLUSTER_ID` for lag monitors
//! only.
//!
//! - While the brokers or the schema registry are unreachable, the source is `retrying`.
//! - If its next offset is out of range, or the topic was deleted or re-created, it fails. `resume --skip`
//!   goes on with the oldest record that is kept.
//! - A record that cannot be decoded, exceeds 4 MiB, or has an unknown schema id is a dead letter. The
//!   letter's offset is the position after the record: its Kafka offset plus one.
//! - Tombstones are no deletes unless `tombstones = "remove"`, or there is an `envelope`. `@id` is
//!   `TOPIC/TOPIC_ID/PARTITION/OFFSET`.
//! - Avro is read by the writer's schema, whose id is in the header `__value_schema_id` or in the record's
//!   prefix. JSON and Protobuf may have that prefix too. Protobuf's message indexes, in the prefix or the
//!   header, must be those of `message`.
//!
//! # Sink
//!
//! A change becomes a JSON object of the row's key and columns, or for a removal a tombstone. The record's
//! key is the row's affinity, the value that chooses its partition of the grid, such as the card of a
//! payment. Without an affinity, or with `removals = "delete"`, it is the row's key; `key` chooses other
//! columns. Keys are partitioned as by the Java client. The header `op` is `insert`, `update`, `delete` or
//! `snapshot`; `position` is `PARTITION:POSITION` in the map, and absent in a snapshot. A record above the
//! topic's `max.message.bytes` is a dead letter. The topic must exist.
//!
//! - `exactly_once`: about every 50 ms, the records commit in one transaction with the checkpoint, the
//!   position from which the sink resumes. The checkpoint goes to the compacted topic `embergrid_CLUSTER_ID`,
//!   which the sink creates, and which stays when the sink is deleted. The transactional id has the same
//!   name, and fences stale tasks.
//! - `at_least_once`: an idempotent producer without a delivery timeout. The checkpoint goes to the catalog
//!   each second, after the acknowledgements.
//!
//! # Connection
//!
//! `options` must be in [`settings::ALLOWED_OPTIONS`]. The schema registry and the OAuth token endpoint are
//! verified against the system's certificates and `ca`. librdkafka's log is at the level `debug`.

mod admin;
mod avro;
mod check;
mod checkpoints;
mod client;
mod compaction;
mod errors;
mod ffi;
mod key;
mod key_check;
mod message;
mod oauth;
mod probe;
mod progress;
mod queues;
mod reader;
mod records;
mod registry;
mod settings;
mod sink;
mod source;
mod splits;
mod tail;

pub(crate) use self::{
    check::{check_connection, check_sink, check_source},
    records::retry_decoder,
    sink::open_target,
    source::run_source,
};
