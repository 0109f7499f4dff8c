//! From Kafka records to the items of a source.

use super::{
    avro::Datum,
    reader::Record,
    registry::{Registry, SchemaId},
};
use crate::{
    decode::{Decoder, Mapping, Metadata, check_size},
    definition::SourceDefinition,
    source::{Decoded, Item},
};
use embergrid_api::resource::{
    connection::KafkaConnection,
    source::{Encoding, Tombstones},
};
use embergrid_base::types::{Error, Offset, Result};

/// Decodes the records of one source.
pub(super) struct RecordDecoder {
    topic: String,
    tombstones: Tombstones,
    format: Format,
}

enum Format {
    Avro(Box<(Mapping, Registry)>),
    Other(Box<Decoder>),
}

impl RecordDecoder {
    pub(super) fn new(source: &SourceDefinition, connection: &KafkaConnection) -> Result<Self> {
        let spec = &source.entry.spec;
        let format = match spec.encoding.unwrap_or_default() {
            Encoding::Avro => {
                let registry = Registry::new(&source.options, connection)?.ok_or_else(|| {
                    Error::invalid("Avro records need a schema registry")
                        .hint("set `schema_registry` in the connection")
                })?;
                Format::Avro(Box::new((Mapping::new(source)?, registry)))
            }
            _ => Format::Other(Box::new(Decoder::new(source)?)),
        };
        Ok(RecordDecoder { topic: spec.location().to_owned(), tombstones: spec.tombstones, format })
    }

    /// Decodes records of the split with this identity. It fails only if the schema registry does.
    pub(super) async fn decode(&mut self, split: &str, records: &[Record]) -> Result<Vec<Item>> {
        let mut items = Vec::with_capacity(records.len());
        for record in records {
            if record.value.is_none() && self.tombstones == Tombstones::Ignore {
                continue;
            }
            if let Format::Avro(avro) = &mut self.format
                && let Some(data) = avro_data(&avro.0, record)
                && let Ok((id, _)) = SchemaId::split(record.schema_id.as_deref(), data)
            {
                avro.1.load(id).await?;
            }
            items.push(Item {
                offset: Offset::new(record.offset + 1),
                decoded: self.decode_one(split, record),
                payload: record.value.clone().unwrap_or_default(),
            });
        }
        Ok(items)
    }

    fn decode_one(&mut self, split: &str, record: &Record) -> Result<Decoded> {
        let id = format_args!("{split}/{}", record.offset);
        let metadata =
            Metadata { key: record.key.as_deref(), time: record.time, topic: &self.topic, id: Some(&id) };
        match (&mut self.format, record.value.as_deref()) {
            (Format::Other(decoder), Some(value)) => {
                if let Some((_, indexes)) = record.schema_id.as_deref().and_then(SchemaId::parse) {
                    decoder.check_message_indexes(indexes)?;
                }
                decoder.decode(&metadata, value)
            }
            (Format::Other(decoder), None) => decoder.tombstone(&metadata),
            (Format::Avro(avro), value) => {
                let (mapping, registry) = &**avro;
                let Some(data) = avro_data(mapping, record) else { return mapping.tombstone(&metadata) };
                check_size(data)?;
                let (id, body) = SchemaId::split(record.schema_id.as_deref(), data)?;
                let schema = registry.schema(id)?;
                if value.is_some() {
                    return mapping.write(&metadata, &schema.decode(body)?);
                }
                match schema.decode_any(body)? {
                    fields @ Datum::Record(_) => mapping.remove(&metadata, &fields),
                    key => mapping.remove_key(&metadata, key.field()),
                }
            }
        }
    }
}

/// The part of a record whose Avro fields are read: its value, or the key of a tombstone if that has a schema id.
fn avro_data<'a>(mapping: &Mapping, record: &'a Record) -> Option<&'a [u8]> {
    let has_schema_id = |key: &&[u8]| record.schema_id.is_some() || key.starts_with(&[0]);
    let key = record.key.as_deref().filter(|key| mapping.is_key_a_field() && has_schema_id(key));
    record.value.as_deref().or(key)
}
