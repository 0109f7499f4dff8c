//! Decodes the records that a source connector reads into writes to its map.
//!
//! The readers of files, Kafka and MQTT pass the bytes of each record to [`Decoder::writes`]. A [`Reader`]
//! for the source's encoding parses them, and finds the fields that the source needs. The source's
//! [`Mapping`], which is the same for all encodings, then builds the write. A record that fails becomes a
//! *dead letter*: the source sets it aside and goes on. Its error may quote its values, so it belongs only in
//! that dead letter, and never in a log.
//!
//! # From fields to a row
//!
//! The source's filter, `where`, comes first. Then the key and each column read the field of their own name,
//! unless the source's setting `columns` gives them an [expression](embergrid_definitions::expr::RecordExpr).
//! A key without a name is called `key` there. Other fields are ignored, and so are those of the columns that
//! the grid fills itself, so a source can read the output of a sink. Values convert as in the command
//! `map load`, and also between types wherever nothing is lost. `@key` is the key of the Kafka record.
//!
//! - A **put** needs the key, every column that cannot be null, and every input of a model, even if only as
//!   an explicit null.
//! - An **update** needs the key and the affinity (the column that chooses the row's partition), and sets the
//!   columns whose fields the record has.
//! - A **plain map**, which has no columns, stores the bytes of the record unchanged. They are parsed only if
//!   the key or `where` reads their fields.
//! - A key is a string or an integer, and never empty. `@key` is decoded, unless its key or column is of type
//!   `bytes`.
//! - A **tombstone** is a delete of the row of `@key`. If the row's key is a field and `@key` is a JSON
//!   object, that object gives the key and the affinity; a binary `@key` is rejected then, unless keys are of
//!   type `bytes`.
//!
//! # Encodings
//!
//! - `json`: one object, after an optional 5-byte prefix of a schema registry. The members of a null object
//!   are null.
//! - `csv`: one record. An empty cell is null, and a list is a JSON array. So is a vector, unless it is the
//!   cells `v_0`, `v_1` and so on. A file's header shows the delimiter (`,`, `;`, `|` or tab); with the
//!   source's `header` it is a comma.
//! - `text`: a line of up to 64 KiB that `pattern` matches. Named groups convert like cells of CSV.
//! - `protobuf`: a message of up to 1 MiB, with or without Confluent's prefix. Enums are their names, a
//!   `Timestamp` is a time, a wrapper is its value, and a repeated field is a vector or a list. An unset
//!   field has its default if it declares one, or has no presence.
//!
//! An optional group that takes no part in the match, an unset Protobuf field with presence, and an empty
//! repeated field are null in a put, and leave their column alone in an update. For a list column, a put
//! takes the empty repeated field as the empty list.

mod changes;
mod csv;
mod debezium;
mod headers;
mod json;
#[cfg(test)]
mod mapping_tests;
mod probe;
mod protobuf;
mod testing;
#[cfg(test)]
mod tests;
mod text;
pub(crate) mod tree;

use embergrid_api::resource::source::{Encoding, Envelope};
pub(crate) use embergrid_core::mapping::{
    Change, Field, FieldWatch, Fields, Input, MAX_RECORD_BYTES, Mapping, Metadata, NoFields, Old, Writes,
    check_size, too_long,
};
pub(crate) use embergrid_definitions::expr::{Part, Step};
use embergrid_types::{Error, Result};

pub(crate) use self::headers::Headers;
pub use self::probe::Probe;
use self::{
    csv::CsvReader,
    debezium::Debezium,
    json::JsonReader,
    protobuf::{MAX_DESCRIPTOR_BYTES, ProtobufReader},
    text::TextReader,
};
use crate::{
    definition::SourceDefinition,
    source::{Decoded, Item},
};

/// The decoder for the records of one source. It parses `json`, `csv`, `text` and `protobuf` itself. Records
/// in `avro` are parsed by the caller, and passed to [`Decoder::tree_writes`].
pub(crate) struct Decoder {
    mapping: Mapping,
    reader: Reader,
    /// Present if the records are Debezium's change events: `envelope = "debezium"`.
    debezium: Option<Debezium>,
}

/// The parser for a source's encoding.
enum Reader {
    /// No field is read from the record's bytes.
    Opaque,
    Json(JsonReader),
    /// CSV with the header of the source's spec.
    Csv(Box<CsvReader>),
    /// CSV with the header of the current file, once that is read.
    CsvFile(Option<Box<CsvReader>>),
    Text(TextReader),
    Protobuf(ProtobufReader),
}

impl Decoder {
    /// Fails if the source's `columns`, `pattern` or `descriptor` cannot work. For `protobuf` it reads a
    /// file.
    pub(crate) fn new(source: &SourceDefinition) -> Result<Self> {
        let spec = &source.entry.spec;

        // Avro and change events arrive as trees of values, so there are no bytes that a plain map could
        // store.
        let needs_columns = spec.envelope.is_some() || spec.encoding == Some(Encoding::Avro);
        let mapping = if needs_columns {
            source.mapping()?
        } else {
            Mapping::of_any_map(spec, &source.map, &source.watch)?
        };
        let debezium = spec.envelope.map(|Envelope::Debezium| Debezium::new(source));

        // A plain map that reads no field needs no parser, except to tell the header of a CSV file from a
        // record.
        let mut reader = Reader::new(source, &mapping)?;
        if mapping.is_plain() && mapping.inputs().is_empty() && !matches!(reader, Reader::CsvFile(_)) {
            reader = Reader::Opaque;
        }

        Ok(Decoder { reader, mapping, debezium })
    }

    pub(crate) fn mapping(&self) -> &Mapping {
        &self.mapping
    }

    /// Whether the first record of each file is a header, which is the case for `csv` if the source has no
    /// `header`.
    pub(crate) fn needs_header(&self) -> bool {
        matches!(self.reader, Reader::CsvFile(_))
    }

    /// Takes the header of a file, for the records that follow. Fails if a required field is neither in it
    /// nor in the path.
    pub(crate) fn read_header(&mut self, path: &str, record: &[u8]) -> Result<()> {
        if let Reader::CsvFile(reader) = &mut self.reader {
            // If this header is rejected, that of the previous file must not stay in effect.
            *reader = None;
            *reader = Some(Box::new(CsvReader::from_header(&self.mapping, path, record)?));
        }
        Ok(())
    }

    /// Decodes a record that is a row, and not a change event. `None` if `where` drops it. The record comes
    /// without its final line break, but one in `csv` may have line breaks within quotes.
    fn decode(&mut self, metadata: &Metadata<'_>, record: &[u8]) -> Result<Option<Decoded>> {
        check_size(record)?;

        let write = |fields: &dyn Fields| self.mapping.write_record(metadata, fields, record);
        match &mut self.reader {
            Reader::Opaque => write(&NoFields),
            Reader::Json(reader) => reader.read(record, &write),
            Reader::Csv(reader) | Reader::CsvFile(Some(reader)) => write(&reader.read(record)?),
            Reader::CsvFile(None) => Err(Error::invalid("the CSV record has no header")
                .hint("name its fields in the source's `header`")),
            Reader::Text(reader) => write(&reader.read(record)?),
            Reader::Protobuf(reader) => write(&reader.read(record)?),
        }
    }

    /// Replaces the payload of a Protobuf message with its JSON, for a dry run.
    pub(crate) fn make_readable(&self, item: &mut Item) {
        if let Reader::Protobuf(reader) = &self.reader
            && let Ok(message) = reader.read(&item.payload)
        {
            item.payload = message.to_json().to_string().into();
        }
    }

    /// Fails if Protobuf's message indexes, which identify a type within its `.proto` file, are not those of
    /// the source's `message`. This is for indexes that come in a Kafka header, and not in the record's
    /// prefix.
    #[cfg(any(test, feature = "kafka"))]
    pub(crate) fn check_message_indexes(&self, indexes: &[u8]) -> Result<()> {
        match &self.reader {
            Reader::Protobuf(reader) => reader.skip_indexes(indexes).map(drop),
            _ => Ok(()),
        }
    }

    /// The removal that a Kafka record without a value stands for.
    pub(crate) fn tombstone(&self, metadata: &Metadata<'_>) -> Result<Option<Decoded>> {
        self.mapping.tombstone(metadata)
    }
}

impl Reader {
    fn new(source: &SourceDefinition, mapping: &Mapping) -> Result<Self> {
        let spec = &source.entry.spec;
        let missing =
            |encoding: &str, keys: &str| Error::invalid(format!("the encoding `{encoding}` needs {keys}"));

        Ok(match spec.encoding.unwrap_or_default() {
            Encoding::Json => Reader::Json(JsonReader::new(mapping)),
            Encoding::Csv => match &spec.header {
                Some(header) => Reader::Csv(Box::new(CsvReader::new(mapping, None, header, b',')?)),
                None => Reader::CsvFile(None),
            },
            Encoding::Text => {
                let pattern = spec.pattern.as_deref().ok_or_else(|| missing("text", "a `pattern`"))?;
                Reader::Text(TextReader::new(mapping, pattern)?)
            }
            Encoding::Protobuf => {
                let (Some(path), Some(message)) = (&spec.descriptor, &spec.message) else {
                    return Err(missing("protobuf", "a `descriptor` and a `message`"));
                };
                let descriptor_set = source
                    .options
                    .read_file(path, MAX_DESCRIPTOR_BYTES)
                    .map_err(|error| error.within("`descriptor`"))?;
                Reader::Protobuf(ProtobufReader::new(mapping, &descriptor_set, message)?)
            }
            Encoding::Avro => Reader::Opaque,
            Encoding::Parquet => {
                return Err(Error::invalid("expected the encoding `json`, `csv`, `text` or `protobuf`"));
            }
        })
    }
}
