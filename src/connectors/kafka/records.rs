//! From Kafka records to the items of a source.

use super::{
    reader::Record,
    registry::{Registry, SchemaId},
};
use crate::{
    decode::{Decoder, Mapping, Metadata, check_size},
    definition::SourceDefinition,
    source::{Decoded, Item},
};
use embergrid_base::{
    resource::{
        connection::KafkaConnection,
        source::{Encoding, Tombstones},
    },
    types::{Error, Offset, Result},
};

/// Decodes the records of one source.
pub(super) struct RecordDecoder {
    topic: String,
    tombstones: Tombstones,
    format: Format,
}

enum Format {
    Avro(Box<(Mapping, Registry)>),
    Other(Box<Decoder>, Encoding),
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
            encoding => Format::Other(Box::new(Decoder::new(source)?), encoding),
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
            if let (Format::Avro(avro), Some(value)) = (&mut self.format, &record.value)
                && let Ok((id, _)) = SchemaId::split(record.schema_id.as_deref(), value)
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
            (Format::Other(decoder, encoding), Some(value)) => {
                decoder.decode(&metadata, without_prefix(*encoding, value))
            }
            (Format::Other(decoder, _), None) => decoder.tombstone(&metadata),
            (Format::Avro(avro), Some(value)) => {
                check_size(value)?;
                let (mapping, registry) = &**avro;
                let (id, body) = SchemaId::split(record.schema_id.as_deref(), value)?;
                mapping.write(&metadata, &registry.schema(id)?.decode(body)?)
            }
            (Format::Avro(avro), None) => avro.0.tombstone(&metadata),
        }
    }
}

/// Strips the prefix of Confluent's serializers. Neither JSON nor a Protobuf message can begin with a zero byte.
fn without_prefix(encoding: Encoding, value: &[u8]) -> &[u8] {
    match (encoding, value) {
        (Encoding::Json, [0, _, _, _, _, body @ ..]) => body,
        // The message indexes follow: their number, and each of them, as zigzag varints.
        (Encoding::Protobuf, [0, _, _, _, _, count @ 0..0x80, rest @ ..]) => {
            let indexes = rest.split_inclusive(|byte| *byte < 0x80).take(usize::from(count / 2));
            &rest[indexes.map(<[u8]>::len).sum()..]
        }
        _ => value,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_prefix_of_a_registry_is_stripped() {
        assert_eq!(without_prefix(Encoding::Json, b"\0\0\0\0\x07{}"), b"{}");
        assert_eq!(without_prefix(Encoding::Json, b"{\"a\":1}"), b"{\"a\":1}");
        assert_eq!(without_prefix(Encoding::Protobuf, &[0, 0, 0, 0, 7, 0, 8, 1]), [8, 1]);
        assert_eq!(without_prefix(Encoding::Protobuf, &[0, 0, 0, 0, 7, 4, 2, 0x80, 1, 8, 1]), [8, 1]);
    }
}
