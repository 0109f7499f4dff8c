//! The rows of a Parquet file as records.

use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;

use super::{OP, blocking, read_footer};
use crate::{
    decode::{Field, Fields, Input, Mapping, Metadata},
    definition::SourceDefinition,
    files::{Object, Store},
    sink::Op,
    source::Item,
};
use embergrid_api::resource::source::WriteMode;
use embergrid_base::{
    row::{Scalar, scalar_to_json},
    types::{Error, Offset, Result, nearest},
};
use embergrid_service::row_files::parquet::{Batch, Footer, Reader, Value};

/// Longer values are left out of a dead letter.
const MAX_SHOWN_BYTES: usize = 16 << 10;
/// The bytes of the records that are decoded at once. Those of a batch may be far more than its pages: a dictionary repeats values.
const STEP_BYTES: usize = 1 << 20;

/// The rows of one Parquet file, as records of a source. The offset of a row is its number, from 1.
pub(crate) struct ParquetFile {
    shared: Arc<Shared>,
    rows: u64,
    /// The number of rows that were returned or skipped.
    position: u64,
}

/// The state that a blocking thread works on.
struct Shared {
    /// With the batch that it has read last.
    reader: Mutex<(Reader, Option<Batch>)>,
    mapping: Mapping,
    /// The file's field for each input of the mapping.
    fields: Vec<Option<usize>>,
    /// The field `__op` of a sink's file. A source that only sets columns does not own the rows, and ignores it.
    op: Option<usize>,
    path: String,
    id: String,
}

impl ParquetFile {
    /// Reads the footer. Fails with `invalid` if it is not Parquet or lacks a required field; other errors are the store's.
    /// The `@id` of a row is `{id}:{offset}`.
    pub(crate) async fn open(
        source: &SourceDefinition,
        store: &Store,
        object: &Object,
        id: &str,
    ) -> Result<Self> {
        let mapping = Mapping::new(source)?;
        let footer = read_footer(store, object).await?;
        let fields = mapping
            .inputs()
            .iter()
            .map(|input| find(&footer, &mapping, input))
            .collect::<Result<Vec<_>>>()?;
        // With a key such as `@id`, each change is a row of its own, a deletion too.
        let follows_removals = source.entry.spec.write == WriteMode::Put && mapping.is_key_a_field();
        let (rows, op) = (footer.rows(), footer.find(OP).filter(|_| follows_removals));
        let reader = Mutex::new((footer.select(fields.iter().flatten().copied().chain(op))?, None));
        let shared = Shared { reader, mapping, fields, op, path: object.path.clone(), id: id.to_owned() };
        Ok(ParquetFile { shared: Arc::new(shared), rows, position: 0 })
    }

    pub(crate) fn rows(&self) -> u64 {
        self.rows
    }

    /// Skips the first rows.
    pub(crate) fn seek(&mut self, rows: u64) {
        self.position = rows;
    }

    /// Some further rows; none at the end. Errors as in `open`. It is cancel safe.
    pub(crate) async fn next(&mut self) -> Result<Option<Vec<Item>>> {
        let (shared, position) = (self.shared.clone(), self.position);
        let items = blocking(move || shared.read(position)).await?;
        self.position += items.as_ref().map_or(0, Vec::len) as u64;
        Ok(items)
    }
}

fn find(footer: &Footer, mapping: &Mapping, input: &Input) -> Result<Option<usize>> {
    let field = footer.find(&input.name);
    if field.is_some() || !mapping.expects(input) {
        return Ok(field);
    }
    let error = Error::invalid(format!("the file has no column `{}`", input.name));
    Err(match nearest(&input.name, footer.names()) {
        Some(near) => error.hint(format!("did you mean `{near}`? Name it in the source's `columns`")),
        None => error.hint("name the file's column in the source's `columns`"),
    })
}

impl Shared {
    fn read(&self, position: u64) -> Result<Option<Vec<Item>>> {
        let (reader, batch) = &mut *self.reader.lock();
        batch.take_if(|batch| !batch.rows().contains(&position));
        if batch.is_none() {
            reader.seek(position);
            *batch = reader.next_batch()?;
        }
        let Some(batch) = batch else { return Ok(None) };
        let (mut items, mut bytes) = (Vec::new(), 0);
        for row in position..batch.rows().end {
            let item = self.item(batch, row);
            bytes += item.decoded.as_ref().map_or(item.payload.len(), |decoded| decoded.op.size());
            items.push(item);
            if bytes >= STEP_BYTES {
                break;
            }
        }
        Ok(Some(items))
    }

    fn item(&self, batch: &Batch, index: u64) -> Item {
        let (row, offset) = (Row { batch, index, fields: &self.fields }, Offset::new(index + 1));
        let id = format_args!("{}:{offset}", self.id);
        let metadata = Metadata { key: None, time: None, topic: &self.path, id: Some(&id) };
        let decoded = match self.op.map(|op| batch.value(op, index)) {
            Some(Ok(Value::Scalar(Scalar::Str(op)))) if op == Op::Delete.name() => {
                self.mapping.remove(&metadata, &row)
            }
            _ => self.mapping.write(&metadata, &row),
        };
        let payload = if decoded.is_ok() { Bytes::new() } else { row.to_json(self.mapping.inputs()) };
        Item { offset, decoded, payload }
    }
}

struct Row<'a> {
    batch: &'a Batch,
    index: u64,
    fields: &'a [Option<usize>],
}

impl Row<'_> {
    fn value(&self, input: &Input) -> Result<Option<Value<'_>>> {
        self.fields[input.index].map(|field| self.batch.value(field, self.index)).transpose()
    }

    /// The readable inputs as a JSON object, for a dead letter.
    fn to_json(&self, inputs: &[Input]) -> Bytes {
        let members = inputs.iter().filter_map(|input| {
            let value = match self.value(input).ok()?? {
                Value::Scalar(Scalar::Str(text)) if text.len() > MAX_SHOWN_BYTES => return None,
                Value::Scalar(Scalar::Bytes(bytes)) if bytes.len() > MAX_SHOWN_BYTES => return None,
                Value::Scalar(Scalar::Vector(it)) if it.as_le_bytes().len() > MAX_SHOWN_BYTES => return None,
                Value::Scalar(scalar) => scalar_to_json(scalar),
                Value::Text(text) => text.into(),
            };
            Some((input.name.clone(), value))
        });
        serde_json::Value::Object(members.collect()).to_string().into()
    }
}

impl Fields for Row<'_> {
    fn get(&self, input: &Input) -> Result<Option<Field<'_>>> {
        Ok(self.value(input)?.map(|value| match value {
            Value::Scalar(scalar) => Field::Scalar(scalar),
            Value::Text(text) => Field::Text(text.into()),
        }))
    }
}
