//! Converts between the images of rows and the columns of an archive's Parquet files.
//!
//! A file has the key, all columns that the map had when it was written, and these:
//!
//! | column | content |
//! |---|---|
//! | `__affinity` | the key's affinity, unless a column of the map has it |
//! | `__sequence` | orders the images of a key; the one with the highest is the row's present state |
//! | `__removed` | whether the image records a removal |
//! | `__version` | the row's version |
//! | `__missing` | a JSON array of the columns whose values are missing, and not just null; or null |
//! | `__lineage` | the packed lineage of the row's scores, and its source tag |
//! | `__model.BINDING` | the model behind the scores of each binding, for other programs |
//!
//! Columns are matched by name. A column that the map has gained since a file was written is missing in its
//! rows, also if a dropped one had the same name.

use std::sync::Arc;

use embergrid_base::row::{
    Builder, Editor, Kind, RowRef, Scalar, Schema, Writer as Author, set_json, with_affinity,
};
use embergrid_core::{
    archive::Image,
    partition::MapView,
    store::{Parts, Record},
};
use embergrid_row_files::parquet::{Batch, Footer, Value, Writer};
use embergrid_types::{Error, Key, KeyRef, Result, RowVersion, SchemaId, affinity_of};

const AFFINITY: &str = "__affinity";
const SEQUENCE: &str = "__sequence";
const REMOVED: &str = "__removed";
const VERSION: &str = "__version";
const MISSING: &str = "__missing";
const LINEAGE: &str = "__lineage";
const MODEL: &str = "__model.";

fn schema_of(view: &MapView) -> Result<&Arc<Schema>> {
    view.map.schema().ok_or_else(|| Error::internal("a plain map is archived"))
}

fn key_name(view: &MapView) -> &str {
    view.map.key_name.as_deref().unwrap_or("__key")
}

/// Adds images to a file.
pub(super) struct Encoder {
    view: Arc<MapView>,
    /// The key of the records in the column `__lineage`, which means nothing.
    blank_key: Key,
}

impl Encoder {
    /// Begins a file with the columns of the map `view`.
    pub(super) fn new(view: Arc<MapView>) -> Result<(Self, Writer)> {
        let schema = schema_of(&view)?;
        let models: Vec<String> =
            view.bindings.iter().map(|binding| format!("{MODEL}{}", binding.name)).collect();

        let mut columns = vec![(key_name(&view), Kind::of_key(view.map.key_kind))];
        columns.extend(schema.columns().iter().map(|column| (column.name.as_str(), column.kind)));
        if schema.affinity().is_none() {
            columns.push((AFFINITY, Kind::Bytes));
        }
        columns.extend([
            (SEQUENCE, Kind::I64),
            (REMOVED, Kind::Bool),
            (VERSION, Kind::I64),
            (MISSING, Kind::Str),
            (LINEAGE, Kind::Bytes),
        ]);
        columns.extend(models.iter().map(|name| (name.as_str(), Kind::Str)));

        let writer = Writer::for_archive(&columns)?;
        Ok((Encoder { view, blank_key: Key::new(KeyRef::I64(0), None)? }, writer))
    }

    pub(super) fn push(
        &self,
        writer: &mut Writer,
        Image { record, sequence, is_removed }: &Image,
    ) -> Result<()> {
        let schema = schema_of(&self.view)?;
        let (row, key) = record.unpack(schema)?;
        let missing = missing_columns(row);
        let lineage = self.lineage(record);
        let models = self.models(record);

        let mut values = Vec::with_capacity(schema.columns().len() + 6 + models.len());
        values.extend((0..schema.columns().len()).map(|column| row.value(column)));
        if schema.affinity().is_none() {
            values.push(affinity_of(record.key()).map_or(Scalar::Null, Scalar::Bytes));
        }
        values.extend([
            Scalar::I64(sequence.cast_signed()),
            Scalar::Bool(*is_removed),
            Scalar::I64(record.row_version().0.cast_signed()),
            missing.as_deref().map_or(Scalar::Null, Scalar::Str),
            lineage.as_ref().map_or(Scalar::Null, |lineage| Scalar::Bytes(lineage.bytes())),
        ]);
        values.extend(models.iter().map(|model| model.as_deref().map_or(Scalar::Null, Scalar::Str)));
        writer.push(key, &values)
    }

    /// A record that has only the lineage and the source tag of another. It is the same for most rows, and so
    /// takes no space in a file.
    fn lineage(&self, record: &Record) -> Option<Record> {
        let Parts { lineage, source_tag, .. } = record.parts();
        if lineage.is_empty() && source_tag.is_none() {
            return None;
        }
        Some(Record::new(&Parts { lineage, source_tag, ..Parts::of(self.blank_key.packed(), &[]) }))
    }

    /// For each binding, the model that has scored a row.
    fn models(&self, record: &Record) -> Vec<Option<String>> {
        let mut models = Vec::new();
        for binding in &self.view.bindings {
            let lineage = record.lineage().find(|lineage| binding.has_had(lineage.binding));
            let scored = lineage.filter(|lineage| !lineage.is_rejected());
            models.push(scored.map(|lineage| format!("{}@{}", binding.model.name, lineage.model_version)));
        }
        models
    }
}

/// The value of the column `__missing`. It also has the scores that are stale, which have the same flag.
fn missing_columns(row: RowRef<'_>) -> Option<String> {
    let mut names = Vec::new();
    for (index, column) in row.schema().columns().iter().enumerate() {
        let is_flagged = if column.is_score { row.is_stale(index) } else { row.lacks(index) };
        if is_flagged {
            names.push(column.name.as_str());
        }
    }
    if names.is_empty() { None } else { serde_json::to_string(&names).ok() }
}

/// Reads the images of one file under the present schema of its map.
pub(super) struct Decoder {
    schema: Arc<Schema>,
    /// The index of the key's field, and below those of the hidden columns.
    pub(super) key: usize,
    affinity: Option<usize>,
    sequence: usize,
    removed: usize,
    version: usize,
    missing: usize,
    lineage: usize,
    /// The index of each column that the file has, with that of its field.
    columns: Vec<(usize, usize)>,
    /// The columns that the file lacks, without the scores, which are simply null.
    absent: Vec<usize>,
    /// The last value of `__missing`, and the columns that it names. Most rows have the same.
    last_missing: (String, Vec<usize>),
}

impl Decoder {
    /// For a file that was written under the schema `written`.
    pub(super) fn new(view: &MapView, footer: &Footer, written: SchemaId) -> Result<Self> {
        let schema = schema_of(view)?.clone();
        let field = |name: &str| {
            footer.find(name).ok_or_else(|| Error::invalid(format!("it has no column `{name}`")))
        };

        let mut columns = Vec::new();
        let mut absent = Vec::new();
        for (index, column) in schema.columns().iter().enumerate() {
            match footer.find(&column.name) {
                Some(field) if column.since() <= written => columns.push((index, field)),
                _ if column.is_score => {}
                _ => absent.push(index),
            }
        }

        Ok(Decoder {
            key: field(key_name(view))?,
            affinity: footer.find(AFFINITY),
            sequence: field(SEQUENCE)?,
            removed: field(REMOVED)?,
            version: field(VERSION)?,
            missing: field(MISSING)?,
            lineage: field(LINEAGE)?,
            schema,
            columns,
            absent,
            last_missing: (String::new(), Vec::new()),
        })
    }

    /// The fields that it reads.
    pub(super) fn fields(&self) -> impl Iterator<Item = usize> {
        let hidden = [self.key, self.sequence, self.removed, self.version, self.missing, self.lineage];
        hidden.into_iter().chain(self.affinity).chain(self.columns.iter().map(|(_, field)| *field))
    }

    /// The key of a row, without its affinity.
    pub(super) fn key<'a>(&self, batch: &'a Batch, row: u64) -> Result<KeyRef<'a>> {
        match scalar(batch, self.key, row)? {
            Scalar::I64(number) => Ok(KeyRef::I64(number)),
            Scalar::Str(text) => Ok(KeyRef::Str(text)),
            Scalar::Bytes(bytes) => Ok(KeyRef::Bytes(bytes)),
            _ => Err(malformed()),
        }
    }

    pub(super) fn image(&mut self, batch: &Batch, row: u64) -> Result<Image> {
        let value = self.packed_row(batch, row)?;

        let affinity = match self.affinity.map(|field| scalar(batch, field, row)).transpose()? {
            Some(Scalar::Bytes(bytes)) => Some(bytes),
            _ => None,
        };
        let key = Key::new(self.key(batch, row)?, affinity)?;
        let key = with_affinity(key, RowRef::trusted(&self.schema, &value)?)?;

        let lineage = match scalar(batch, self.lineage, row)? {
            Scalar::Bytes(packed) => Some(Record::from_packed(packed).map_err(|_| malformed())?),
            _ => None,
        };
        let mut parts = lineage.as_ref().map_or_else(|| Parts::of(&[], &[]), Record::parts);
        parts.key = key.packed();
        parts.value = &value;
        parts.row_version = RowVersion(number(batch, self.version, row)?);

        Ok(Image {
            record: Record::new(&parts),
            sequence: number(batch, self.sequence, row)?,
            is_removed: scalar(batch, self.removed, row)? == Scalar::Bool(true),
        })
    }

    fn packed_row(&mut self, batch: &Batch, row: u64) -> Result<Vec<u8>> {
        let mut builder = Builder::of(&self.schema, Author::Grid);
        for &(column, field) in &self.columns {
            match batch.value(field, row)? {
                Value::Scalar(Scalar::Null) => {}
                Value::Scalar(scalar) => builder.set(column, scalar)?,
                Value::Array(array) => set_json(&mut builder, column, &array)?,
                Value::Text(_) => return Err(malformed()),
            }
        }
        let packed = builder.finish_partial()?;

        let mut flagged: &[usize] = &[];
        if let Scalar::Str(text) = scalar(batch, self.missing, row)? {
            if self.last_missing.0 != text {
                let names: Vec<String> = serde_json::from_str(text).map_err(|_| malformed())?;
                let columns = names.iter().filter_map(|name| self.schema.column(name));
                self.last_missing = (text.to_owned(), columns.collect());
            }
            flagged = &self.last_missing.1;
        }
        if flagged.is_empty() && self.absent.is_empty() {
            return Ok(packed);
        }

        let mut editor = Editor::new(&self.schema, &packed)?;
        editor.mark(flagged.iter().chain(&self.absent).copied());
        editor.finish()
    }
}

fn scalar(batch: &Batch, field: usize, row: u64) -> Result<Scalar<'_>> {
    match batch.value(field, row)? {
        Value::Scalar(scalar) => Ok(scalar),
        Value::Text(_) | Value::Array(_) => Err(malformed()),
    }
}

fn number(batch: &Batch, field: usize, row: u64) -> Result<u64> {
    match scalar(batch, field, row)? {
        Scalar::I64(number) => Ok(number.cast_unsigned()),
        _ => Err(malformed()),
    }
}

fn malformed() -> Error {
    Error::invalid("a column has a value of an unexpected type")
}
