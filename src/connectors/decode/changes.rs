//! The writes of a record, which is a row, a row in Kafka Connect's wrapper, or a change from Debezium or
//! from a sink.

use std::sync::LazyLock;

use embergrid_core::mapping::json_object;
use embergrid_types::{Error, Result};

use super::{
    Change, Decoder, Fields, Input, Metadata, Old, Reader, Writes, check_size, debezium,
    tree::{Datum, Row, connect},
};

/// The headers of a Kafka sink. Other producers have an `op` too.
static SINK_OP: LazyLock<Input> = LazyLock::new(|| Input::named("op"));
static SINK_POSITION: LazyLock<Input> = LazyLock::new(|| Input::named("position"));
/// The header of a delete and its tombstone by which Debezium announces another primary key.
#[cfg(feature = "kafka")]
static NEW_KEY: LazyLock<Input> = LazyLock::new(|| Input::named("__debezium.newkey"));

impl Decoder {
    /// Decodes one record, without its line break.
    pub(crate) fn writes(&mut self, metadata: &Metadata<'_>, record: &[u8]) -> Writes {
        match self.parsed_writes(metadata, record) {
            Writes { removal: None, write: Some(Err(error)) } => self.mapping.undecodable(metadata, error),
            writes => writes,
        }
    }

    #[inline]
    fn parsed_writes(&mut self, metadata: &Metadata<'_>, record: &[u8]) -> Writes {
        let Reader::Json(reader) = &self.reader else {
            return Writes::of_write(self.decode(metadata, record));
        };
        if self.mapping.is_plain() || check_size(record).is_err() {
            return Writes::of_write(self.decode(metadata, record));
        }
        let text = json_object(record).unwrap_or(record);
        if self.debezium.is_some() {
            return self.tree_writes(metadata, connect::parse(text));
        }
        if let Some(payload) = connect::parse_wrapped(text) {
            return self.tree_writes(metadata, payload.map(|payload| self.as_addressed(payload)));
        }
        if metadata.header(&SINK_OP) == Some(&b"update"[..]) && metadata.header(&SINK_POSITION).is_some() {
            let update = |new: &dyn Fields| {
                Ok(self.mapping.change(metadata, Change::Update { old: Old::Unknown, new }))
            };
            return reader.read(record, &update).unwrap_or_else(Writes::from);
        }
        Writes::of_write(self.decode(metadata, record).map_err(|error| match connect::parse(text) {
            Ok(value) => debezium::explain(error, &value),
            Err(_) => error,
        }))
    }

    /// Like [`writes`](Self::writes), for a record that is parsed already.
    pub(crate) fn tree_writes(&self, metadata: &Metadata<'_>, value: Result<Datum<'_>>) -> Writes {
        let writes = value.and_then(|value| match &self.debezium {
            Some(debezium) => debezium.writes(&self.mapping, metadata, &value),
            None => self.row_writes(metadata, &value).map_err(|error| debezium::explain(error, &value)),
        });
        writes.unwrap_or_else(|error| self.mapping.undecodable(metadata, error))
    }

    /// Whether a record deletes a row only for a new primary key that leaves its key in the map. It must be
    /// skipped, since the insert may be in another partition of the topic, and come first.
    #[cfg(feature = "kafka")]
    pub(crate) fn is_void_delete(&self, metadata: &Metadata<'_>) -> bool {
        let header = self.debezium.as_ref().and_then(|_| metadata.header(&NEW_KEY));
        let Some(Ok(new_key)) = header.map(connect::parse) else { return false };
        let old = |input: &Input| metadata.in_key(input).ok()?.map(super::Field::into_json);
        let new = |input: &Input| new_key.member(&input.name)?.to_json().ok();
        self.mapping.is_key_a_field()
            && self.mapping.id_inputs().all(|input| new(input).is_some())
            && self.mapping.key_inputs().all(|input| old(input) == new(input))
    }

    fn row_writes(&self, metadata: &Metadata<'_>, datum: &Datum<'_>) -> Result<Writes> {
        if !matches!(datum, Datum::Record(_)) {
            return Err(Error::invalid("the record is a single value or null, and has no fields"));
        }
        if let Some(deleted) = datum.member(debezium::DELETED)
            && debezium::overlooks_deletes(&self.mapping)
        {
            debezium::refuse_delete(&deleted.field()?)?;
        }
        let write = self.mapping.write_record(metadata, &Row { datum, mapping: &self.mapping }, &[])?;
        Ok(Writes::of_write(Ok(write)))
    }

    /// Puts Connect's payload back under its name, if the source reads `payload.FIELD` as it stands in the
    /// record.
    fn as_addressed<'a>(&self, payload: Datum<'a>) -> Datum<'a> {
        let is_named = self.mapping.inputs().iter().any(|input| input.name.starts_with("payload."));
        match is_named && payload.member("payload").is_none() {
            true => Datum::Record(vec![("payload".into(), payload)]),
            false => payload,
        }
    }
}
