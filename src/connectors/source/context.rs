//! The part of a record that its dead letter keeps beside its bytes, so that it can be decoded again.
//!
//! Every record carries it until its commit, so it is moved or shared wherever the reader has it already.
//! Only a letter encodes it.

use std::sync::Arc;

use bytes::Bytes;
use embergrid_core::ingest::Payload;
use embergrid_types::{Offset, Timestamp};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use crate::{decode::Headers, files::Object};

/// The metadata of a record. All builds have all variants, so they agree on the encoding.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) enum Context {
    /// The record was not read in full, or cannot become a letter.
    #[default]
    None,
    Kafka {
        split: Arc<str>,
        offset: u64,
        time: Option<Timestamp>,
        key: Option<Box<[u8]>>,
        headers: Headers,
        is_tombstone: bool,
    },
    Mqtt(Arrival),
    /// The record of a text file that ends at this byte.
    Line {
        file: Arc<TextFile>,
        end: u64,
    },
    /// The row with this number, from 1. It is read from its file again, since a mended source may read other
    /// columns.
    Parquet {
        file: Arc<(Object, String)>,
        number: u64,
    },
    /// The change of a row, with the text of those columns that a retry needs.
    Postgres {
        operation: Operation,
        columns: Headers,
        time: Option<Timestamp>,
        /// None for the row of a snapshot.
        offset: Option<Offset>,
    },
}

/// The metadata of an MQTT message.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Arrival {
    pub(crate) topic: Bytes,
    pub(crate) properties: Headers,
    pub(crate) time: Timestamp,
    /// `@id`. It is random, because a message has nothing that would identify its redelivery.
    pub(crate) id: [u64; 2],
}

/// The metadata that the records of a text file share.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct TextFile {
    pub(crate) path: String,
    /// Stands for the file in `@id`.
    pub(crate) seed: u64,
    pub(crate) header: Option<Bytes>,
}

/// The statement that has changed a row of a table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Operation {
    Insert,
    Update,
    Delete,
}

impl Context {
    /// The bytes that it does not share with other records.
    pub(super) fn size(&self) -> usize {
        match self {
            Context::Kafka { key, headers, .. } => key.as_ref().map_or(0, |key| key.len()) + headers.0.len(),
            Context::Mqtt(arrival) => arrival.topic.len() + arrival.properties.0.len(),
            Context::Postgres { columns, .. } => columns.0.len(),
            Context::None | Context::Line { .. } | Context::Parquet { .. } => 0,
        }
    }

    /// Whether a retry decodes the letter's `record`. Otherwise that only shows the row.
    pub(super) fn needs_record(&self) -> bool {
        !matches!(self, Context::Parquet { .. } | Context::Postgres { .. })
    }
}

/// A record as it was read.
#[derive(Debug, Default)]
pub(super) struct Original {
    pub(super) record: Bytes,
    pub(super) context: Context,
}

impl Original {
    /// The id for the letter of a snapshot's row. It depends on the row alone, so that each resync does not
    /// store it again.
    pub(super) fn snapshot_id(&self) -> Option<String> {
        let Context::Postgres { columns, offset: None, .. } = &self.context else { return None };
        Some(format!("{:016x}{:016x}", xxh3_64(&columns.0), xxh3_64(&self.record)))
    }
}

impl Payload for Original {
    fn size(&self) -> usize {
        self.record.len() + self.context.size()
    }
}
