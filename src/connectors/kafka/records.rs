//! Decodes Kafka records into the items of a source: writes to its map, or errors that become dead letters.
//!
//! The formats themselves are handled by [`Decoder`], which all sources share. This module adds the parts
//! that are special to Kafka: keys with an encoding of their own, Avro schemas from a registry, and
//! tombstones (records without a value), which may or may not stand for deletes.
//!
//! A *dead letter* is a record that the source gives up, and stores for a later retry. A source with an
//! `envelope` reads change events in Debezium's format.

use std::{
    collections::HashMap,
    mem,
    sync::{Arc, atomic::Ordering},
};

use bytes::Bytes;
use embergrid_api::resource::{
    connection::KafkaConnection,
    source::{Encoding, Tombstones, WriteMode},
};
use embergrid_catalog::DeleteEffect;
use embergrid_types::{Error, Offset, Result};
use futures_util::future::BoxFuture;
use xxhash_rust::xxh3::xxh3_128;

use super::{
    key::KeyDecoder,
    key_check::KeyCheck,
    reader::Record,
    registry::{Registry, SchemaId},
};
use crate::{
    decode::{Change, Decoder, FieldWatch, Fields, Metadata, Old, Writes},
    definition::SourceDefinition,
    source::{
        Context, Item, push_writes,
        retry::{RetryDecoder, incomplete},
    },
};

/// The header that has the schema id of a value without a prefix.
const SCHEMA_HEADER: &str = "__value_schema_id";

/// Decodes the records of one source.
pub(super) struct RecordDecoder {
    topic: String,
    decoder: Decoder,
    keys: KeyDecoder,
    /// Whether the keys of records with values are decoded.
    reads_keys: bool,
    /// The registry of the values, if they are Avro.
    registry: Option<Registry>,
    /// The registry's subject whose later schemas supply defaults for the fields that old values lack. It is
    /// `None` for a source that updates rows, since an update sets only the fields that its record has.
    subject: Option<String>,
    tombstones: TombstoneRule,
    /// Guards against tombstones that would hit the wrong row. Present only if tombstones change rows, and
    /// the keys of rows come from the values.
    pub(super) key_check: Option<KeyCheck>,
    watch: Arc<FieldWatch>,
}

/// Decides which tombstones are deletes.
enum TombstoneRule {
    Never,
    Always,
    /// All except a tombstone that directly follows the delete of its key. Debezium sends such a pair for
    /// each delete, but compaction may leave only the tombstone. For each partition whose last record has
    /// written no row, the `HashMap` has the hash of that record's key.
    UnlessDeleted(HashMap<i32, u128>),
}

impl RecordDecoder {
    pub(super) fn new(source: &SourceDefinition, connection: &KafkaConnection) -> Result<Self> {
        let spec = &source.entry.spec;
        let decoder = Decoder::new(source)?;

        let registry = match spec.encoding {
            Some(Encoding::Avro) => {
                let Some(registry) = Registry::new(&source.options, connection)? else {
                    return Err(Error::invalid("Avro records need a schema registry")
                        .hint("set `schema_registry` in the connection"));
                };
                Some(registry)
            }
            _ => None,
        };

        let tombstones = match (spec.envelope, spec.tombstones) {
            (Some(_), _) => TombstoneRule::UnlessDeleted(HashMap::new()),
            (None, Tombstones::Remove) => TombstoneRule::Always,
            (None, Tombstones::Ignore) => TombstoneRule::Never,
        };

        let mapping = decoder.mapping();
        let checks_keys =
            spec.has_deletes() && mapping.deletes != DeleteEffect::Ignored && mapping.is_key_a_field();
        Ok(RecordDecoder {
            key_check: checks_keys.then(KeyCheck::default),
            topic: spec.location().to_owned(),
            keys: KeyDecoder::new(source, connection)?,
            reads_keys: spec.envelope.is_some() || decoder.mapping().reads_key(),
            decoder,
            watch: source.watch.clone(),
            registry,
            subject: (spec.write == WriteMode::Put).then(|| format!("{}-value", spec.location())),
            tombstones,
        })
    }

    /// Decodes records of the topic partition whose identity is `split`. The key, headers and value of each
    /// record are moved into its items. This fails only if the schema registry does.
    pub(super) async fn decode(&mut self, split: &Arc<str>, records: &mut [Record]) -> Result<Vec<Item>> {
        let mut items = Vec::with_capacity(records.len());
        for record in records {
            if record.value.is_none() && !self.tombstones.removes(record) {
                continue;
            }
            let writes = self.writes(split, record).await?;
            self.tombstones.note(record, &writes);

            // An item's offset is the one after its record. But a record may yield both a removal and a
            // write. The removal then gets the offset `within`, so that a reader that resumes there reads the
            // record again.
            let within = Offset { major: record.offset, minor: 1 };
            let context = Context::Kafka {
                split: split.clone(),
                offset: record.offset,
                time: record.time,
                key: record.key.take(),
                headers: mem::take(&mut record.headers),
                is_tombstone: record.value.is_none(),
            };
            let payload = record.value.take().unwrap_or_default();
            push_writes(&mut items, writes, within, Offset::new(record.offset + 1), payload, context);
        }
        Ok(items)
    }

    /// Replaces a binary payload with its JSON, for a dry run. It extends [`Decoder::make_readable`] to Avro.
    pub(super) async fn make_readable(&mut self, item: &mut Item) -> Result<()> {
        let Context::Kafka { headers, is_tombstone: false, .. } = &item.context else { return Ok(()) };
        let Some(registry) = &mut self.registry else {
            self.decoder.make_readable(item);
            return Ok(());
        };

        let tree = registry.decode(headers.last(SCHEMA_HEADER).flatten(), &item.payload, None).await?;
        if let Ok(json) = tree.and_then(|tree| tree.to_json()) {
            item.payload = json.to_string().into();
        }
        Ok(())
    }

    /// Decodes one record into its writes. A bad record is an error within the result; `Err` is the
    /// registry's.
    async fn writes(&mut self, split: &str, record: &Record) -> Result<Writes> {
        let value = record.value.as_deref();
        let header = record.headers.last(SCHEMA_HEADER).flatten();

        // The key is decoded only if something needs it: the source's columns, the key check, or a tombstone.
        let checks_key = value.is_some() && self.key_check.as_mut().is_some_and(KeyCheck::samples_next);
        let key = if self.reads_keys || checks_key || value.is_none() {
            self.keys.decode(record).await?
        } else {
            None
        };
        let avro = match (&mut self.registry, value) {
            (Some(registry), Some(value)) => {
                Some(registry.decode(header, value, self.subject.as_deref()).await?)
            }
            _ => None,
        };

        let id = format_args!("{split}/{}", record.offset);
        let metadata = Metadata {
            key: record.key.as_deref(),
            decoded_key: key.as_ref().map(|key| key as &dyn Fields),
            headers: (!record.headers.0.is_empty()).then_some(&record.headers as &dyn Fields),
            time: record.time,
            topic: &self.topic,
            id: Some(&id),
        };

        let decoder = &mut self.decoder;
        let writes = match (avro, value) {
            // Debezium reports a change of the primary key as a delete and an insert. If both concern the
            // same row of the map, the delete could remove the new row, and is skipped.
            _ if decoder.is_void_delete(&metadata) => Writes { removal: None, write: None },
            (Some(tree), _) => decoder.tree_writes(&metadata, tree),
            // For Protobuf, the schema id in a header is followed by the indexes of the message's type.
            (None, Some(value)) => match header.and_then(SchemaId::parse) {
                Some((_, indexes)) if let Err(error) = decoder.check_message_indexes(indexes) => {
                    decoder.mapping().undecodable(&metadata, error)
                }
                _ => decoder.writes(&metadata, value),
            },
            (None, None) => decoder.mapping().change(&metadata, Change::Delete(Old::Unknown)),
        };

        if value.is_some() && !checks_key {
            return Ok(writes);
        }
        let Some(check) = &mut self.key_check else { return Ok(writes) };

        // Compare the row that the value writes with the one that a tombstone of the same key would remove.
        if let Some(Ok(Some(written))) = &writes.write
            && let Ok(Some(removal)) = decoder.tombstone(&metadata)
        {
            check.note(written.key == removal.key);
        }

        // After a mismatch, the status warns, and tombstones become dead letters.
        if let Err(error) = check.admit_tombstone() {
            self.watch.has_key_mismatch.store(true, Ordering::Relaxed);
            if value.is_none() && writes.removal.is_some() {
                return Ok(error.into());
            }
        }
        Ok(writes)
    }
}

/// Creates the decoder with which a retry decodes the dead letters of a Kafka source.
pub(crate) fn retry_decoder<'a>(
    source: &'a SourceDefinition,
    connection: &KafkaConnection,
) -> Result<Box<dyn RetryDecoder + 'a>> {
    Ok(Box::new(RecordDecoder::new(source, connection)?))
}

impl RetryDecoder for RecordDecoder {
    fn decode(&mut self, record: Bytes, context: Context) -> BoxFuture<'_, Result<Writes>> {
        Box::pin(async move {
            let Context::Kafka { split, offset, time, key, headers, is_tombstone } = context else {
                return Ok(incomplete());
            };
            let record =
                Record { partition: 0, offset, time, key, value: (!is_tombstone).then_some(record), headers };
            if is_tombstone && !self.tombstones.removes(&record) {
                return Ok(Writes { removal: None, write: None });
            }
            self.writes(&split, &record).await
        })
    }
}

impl TombstoneRule {
    /// Whether a tombstone stands for a delete.
    fn removes(&self, tombstone: &Record) -> bool {
        match self {
            Self::Never => false,
            Self::Always => true,
            Self::UnlessDeleted(deleted) => {
                let Some(key) = tombstone.key.as_deref() else { return false };
                deleted.get(&tombstone.partition) != Some(&xxh3_128(key))
            }
        }
    }

    /// Remembers the key of a partition's latest record if that has written no row, and otherwise forgets it.
    fn note(&mut self, record: &Record, writes: &Writes) {
        let Self::UnlessDeleted(deleted) = self else { return };
        match (&record.key, &writes.write) {
            (Some(key), None | Some(Ok(None))) => deleted.insert(record.partition, xxh3_128(key)),
            _ => deleted.remove(&record.partition),
        };
    }
}
