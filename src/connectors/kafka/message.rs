//! The Kafka record of a change.

use std::sync::Arc;

use rdkafka::message::{Header, OwnedHeaders};

use crate::{
    definition::SinkDefinition,
    sink::{Change, Op},
};
use embergrid_api::resource::sink::Removals;
use embergrid_base::{
    row::{RowRef, Scalar},
    types::{Error, Key, KeyRef, Result},
};
use embergrid_core::partition::MapView;

/// An upper bound of the bytes that the headers and the framing of a batch add to one record.
const OVERHEAD_BYTES: usize = 200;

/// Encodes changes into buffers that it reuses.
pub(super) struct Encoder {
    map: Arc<MapView>,
    /// Whether the key of a record identifies its row, as compaction needs. With an affinity, it is a JSON object of both.
    is_mirror: bool,
    /// The start of each value: `{"KEY_NAME":`.
    opening: String,
    /// The index of each written column, and its `,"NAME":`.
    members: Vec<(usize, String)>,
    key: Vec<u8>,
    value: Vec<u8>,
}

/// An encoded change.
pub(super) struct Message<'a> {
    pub(super) key: &'a [u8],
    /// None for a tombstone.
    pub(super) value: Option<&'a [u8]>,
    pub(super) headers: OwnedHeaders,
}

impl Message<'_> {
    /// An upper bound of the size of a batch that has only this record.
    pub(super) fn size(&self) -> usize {
        OVERHEAD_BYTES + self.key.len() + self.value.map_or(0, <[u8]>::len)
    }
}

impl Encoder {
    pub(super) fn new(sink: &SinkDefinition) -> Self {
        let (map, quoted) = (&sink.map.map, |name: &str| serde_json::Value::from(name).to_string());
        let columns = map.schema().into_iter().flat_map(|schema| schema.columns().iter().enumerate());
        Encoder {
            map: sink.map.clone(),
            is_mirror: sink.entry.spec.removals == Removals::Delete,
            opening: format!("{{{}:", quoted(map.key_name.as_deref().unwrap_or("__key"))),
            members: columns
                .filter(|(_, column)| !column.is_internal())
                .map(|(index, column)| (index, format!(",{}:", quoted(&column.name))))
                .collect(),
            key: Vec::new(),
            value: Vec::new(),
        }
    }

    pub(super) fn encode(&mut self, change: &Change) -> Result<Message<'_>> {
        let key = Key::from_packed(change.row.key())?;
        self.key.clear();
        match (key.affinity(), key.payload()) {
            (Some(_), key) if self.is_mirror => self.write_compound_key(key, change.row.value())?,
            (Some(bytes), _) | (None, KeyRef::Bytes(bytes)) => self.key.extend_from_slice(bytes),
            (None, KeyRef::Str(text)) => self.key.extend_from_slice(text.as_bytes()),
            (None, KeyRef::I64(number)) => append(&mut self.key, &number)?,
        }
        let has_value = change.op != Op::Delete;
        if has_value {
            self.write_value(key.payload(), change.row.value())?;
        }
        let mut headers =
            OwnedHeaders::new_with_capacity(2).insert(Header { key: "op", value: Some(change.op.name()) });
        if let Some(position) = change.shown_position() {
            headers = headers.insert(Header { key: "position", value: Some(&position) });
        }
        Ok(Message { key: &self.key, value: has_value.then_some(&self.value[..]), headers })
    }

    fn write_compound_key(&mut self, key: KeyRef<'_>, packed: &[u8]) -> Result<()> {
        self.key.extend_from_slice(self.opening.as_bytes());
        append(&mut self.key, &key)?;
        if let Some(schema) = self.map.map.schema()
            && let Some((index, name)) =
                self.members.iter().find(|(index, _)| Some(*index) == schema.affinity())
        {
            self.key.extend_from_slice(name.as_bytes());
            append(&mut self.key, &RowRef::trusted(schema, packed)?.value(*index))?;
        }
        self.key.push(b'}');
        Ok(())
    }

    fn write_value(&mut self, key: KeyRef<'_>, packed: &[u8]) -> Result<()> {
        self.value.clear();
        self.value.extend_from_slice(self.opening.as_bytes());
        append(&mut self.value, &key)?;
        if let Some(schema) = self.map.map.schema() {
            let row = RowRef::trusted(schema, packed)?;
            for (index, name) in &self.members {
                self.value.extend_from_slice(name.as_bytes());
                append(&mut self.value, &row.value(*index))?;
            }
        } else {
            self.value.extend_from_slice(br#","value":"#);
            append(&mut self.value, &Scalar::Bytes(packed))?;
        }
        self.value.push(b'}');
        Ok(())
    }
}

fn append(json: &mut Vec<u8>, value: &impl serde::Serialize) -> Result<()> {
    serde_json::to_writer(json, value)
        .map_err(|error| Error::internal(format!("failed to write JSON: {error}")))
}
