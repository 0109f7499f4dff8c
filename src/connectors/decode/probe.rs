//! The public entry point through which the fuzz tests in `tests/fuzz` reach the decoders, which are private
//! to this crate. Files, Kafka and PostgreSQL add their methods in their own `probe.rs`.

use embergrid_base::row::Schema;
use embergrid_core::partition::RecordOp;
use embergrid_types::{Error, Key, Result};

use super::{Decoder, Metadata, ProtobufReader, Reader};
use crate::{definition::SourceDefinition, source::Decoded};

/// A source connector that decodes the bytes that it is given, without a cluster or another system.
pub struct Probe(pub(crate) SourceDefinition);

impl Probe {
    /// The metadata of every probed record: only a topic, whose name does not matter.
    pub(crate) const METADATA: Metadata<'static> = Metadata::of("t");

    /// Takes the bodies of the TOML tables of a map and its source, and panics if either is invalid.
    pub fn new(map: &str, source: &str) -> Self {
        Probe(SourceDefinition::from_toml(map, source))
    }

    /// The schema of the map.
    pub fn schema(&self) -> Option<&Schema> {
        self.0.map.map.schema().map(|schema| &**schema)
    }

    /// Decodes one record in the source's encoding.
    pub fn record(&self, record: &[u8]) -> Result<(Key, RecordOp)> {
        Decoder::new(&self.0)?.writes(&Self::METADATA, record).single().and_then(Self::parts)
    }

    /// Decodes the key of a tombstone.
    pub fn tombstone(&self, key: &[u8]) -> Result<(Key, RecordOp)> {
        Decoder::new(&self.0)?.tombstone(&Metadata { key: Some(key), ..Self::METADATA }).and_then(Self::parts)
    }

    /// Decodes a Protobuf message of the type `name`.
    pub fn protobuf(&self, descriptor_set: &[u8], name: &str, record: &[u8]) -> Result<(Key, RecordOp)> {
        let mapping = self.0.mapping()?;
        let reader = Reader::Protobuf(ProtobufReader::new(&mapping, descriptor_set, name)?);
        Decoder { mapping, reader, debezium: None }.decode(&Self::METADATA, record).and_then(Self::parts)
    }

    /// The key and the operation of a decoded record. A dropped record is an error here.
    pub(crate) fn parts(decoded: Option<Decoded>) -> Result<(Key, RecordOp)> {
        match decoded {
            Some(Decoded { key, op, .. }) => Ok((key, op)),
            None => Err(Error::invalid("`where` drops the record")),
        }
    }
}
