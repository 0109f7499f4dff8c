//! Encodes rows as a Parquet file, one row group at a time.
//!
//! Parquet is stored by column, so the [`Writer`] buffers the values of each column until they fill a row
//! group. It does no I/O: the caller takes the encoded bytes as they become available.

use std::{borrow::Cow, sync::Arc};

use ::parquet::{
    basic::{Compression, LogicalType, Repetition, TimeUnit, Type as Physical, ZstdLevel},
    column::writer::ColumnWriter,
    data_type::ByteArray,
    errors::ParquetError,
    file::{metadata::KeyValue, properties::WriterProperties, writer::SerializedFileWriter},
    schema::types::Type,
};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use embergrid_base::row::{Kind, Scalar};
use embergrid_types::{Error, KeyRef, Result};

/// A row group is encoded once its buffered values have this size.
const ROW_GROUP_BYTES: usize = 16 << 20;

/// The size of a page, and of a column's dictionary, in the file of an archive.
const ARCHIVE_PAGE_BYTES: usize = 128 << 10;

/// Writes one file. All columns are optional. It must be dropped after an error.
pub struct Writer {
    file: SerializedFileWriter<Vec<u8>>,
    columns: Vec<Buffer>,
    buffered_bytes: usize,
}

/// The values of one column in the open row group. Only the vector of its physical type is used.
struct Buffer {
    kind: Kind,
    /// Parquet's definition levels: 0 for a null, 1 for a value or an empty list, and 2 for an element.
    definition: Vec<i16>,
    /// Parquet's repetition levels, for vectors and lists only: 0 begins a row, and 1 continues it.
    repetition: Vec<i16>,
    values: Values,
}

#[derive(Default)]
struct Values {
    bools: Vec<bool>,
    ints: Vec<i32>,
    longs: Vec<i64>,
    floats: Vec<f32>,
    doubles: Vec<f64>,
    binaries: Vec<ByteArray>,
}

impl Writer {
    /// Begins a file with columns of these names and types.
    pub fn new(columns: &[(&str, Kind)]) -> Result<Self> {
        Writer::with_properties(
            columns,
            WriterProperties::builder().set_compression(Compression::SNAPPY).build(),
        )
    }

    /// Like [`new`](Self::new), for a file that is kept for long, and read beside many others. It is compressed
    /// with Zstandard, and has small pages, because a reader holds one page and the dictionary of each column.
    pub fn for_archive(columns: &[(&str, Kind)]) -> Result<Self> {
        let properties = WriterProperties::builder()
            .set_compression(Compression::ZSTD(ZstdLevel::default()))
            .set_data_page_size_limit(ARCHIVE_PAGE_BYTES)
            .set_dictionary_page_size_limit(ARCHIVE_PAGE_BYTES);
        Writer::with_properties(columns, properties.build())
    }

    fn with_properties(columns: &[(&str, Kind)], properties: WriterProperties) -> Result<Self> {
        let fields =
            columns.iter().map(|(name, kind)| field(name, *kind, Repetition::OPTIONAL).map(Arc::new));
        let fields = fields.collect::<std::result::Result<_, _>>().map_err(failed)?;
        let schema = Type::group_type_builder("schema").with_fields(fields).build().map_err(failed)?;
        Ok(Writer {
            file: SerializedFileWriter::new(Vec::new(), schema.into(), properties.into()).map_err(failed)?,
            columns: columns.iter().map(|(_, kind)| Buffer::new(*kind)).collect(),
            buffered_bytes: 0,
        })
    }

    /// Adds a row: [its key](Kind::of_key), and a value of the right type or null for each other column.
    pub fn push(&mut self, key: KeyRef<'_>, values: &[Scalar<'_>]) -> Result<()> {
        if values.len() + 1 != self.columns.len() {
            return Err(failed(format_args!(
                "expected {} columns, got {}",
                self.columns.len(),
                values.len() + 1
            )));
        }

        let text: Cow<'_, str>;
        let key = match (self.columns[0].kind, key) {
            (Kind::I64, KeyRef::I64(number)) => Scalar::I64(number),
            (Kind::Bytes, KeyRef::Bytes(bytes)) => Scalar::Bytes(bytes),
            (_, key) => {
                text = match key {
                    KeyRef::Str(text) => text.into(),
                    KeyRef::I64(number) => number.to_string().into(),
                    KeyRef::Bytes(bytes) => STANDARD.encode(bytes).into(),
                };
                Scalar::Str(&text)
            }
        };

        self.push_values([key].into_iter().chain(values.iter().copied()))
    }

    /// Adds a row that has a value of the right type or null for each column.
    pub(crate) fn push_values<'a>(&mut self, values: impl Iterator<Item = Scalar<'a>>) -> Result<()> {
        for (column, value) in self.columns.iter_mut().zip(values) {
            self.buffered_bytes += column.push(value)?;
        }
        if self.buffered_bytes >= ROW_GROUP_BYTES {
            self.flush().map_err(failed)?;
        }
        Ok(())
    }

    /// Takes the next bytes of the file, as far as they are encoded.
    pub fn take_encoded(&mut self) -> Vec<u8> {
        std::mem::take(self.file.inner_mut())
    }

    /// Ends the last row group, and takes all bytes so far. Only the file's metadata follows them.
    pub fn take_all_rows(&mut self) -> Result<Vec<u8>> {
        if self.buffered_bytes > 0 {
            self.flush().map_err(failed)?;
        }
        self.file.flush().map_err(failed)?;
        Ok(self.take_encoded())
    }

    /// Ends the file with this key-value metadata. Returns the bytes that have not been taken.
    pub fn finish(mut self, properties: &[(&str, &str)]) -> Result<Vec<u8>> {
        if self.buffered_bytes > 0 {
            self.flush().map_err(failed)?;
        }
        for (key, value) in properties {
            self.file.append_key_value_metadata(KeyValue::new((*key).to_owned(), (*value).to_owned()));
        }
        self.file.into_inner().map_err(failed)
    }

    fn flush(&mut self) -> std::result::Result<(), ParquetError> {
        let mut group = self.file.next_row_group()?;
        let mut buffers = self.columns.iter_mut();
        while let (Some(mut column), Some(buffer)) = (group.next_column()?, buffers.next()) {
            std::mem::replace(buffer, Buffer::new(buffer.kind)).write(column.untyped())?;
            column.close()?;
        }
        self.buffered_bytes = 0;
        group.close().map(drop)
    }
}

impl Buffer {
    fn new(kind: Kind) -> Self {
        Buffer { kind, definition: Vec::new(), repetition: Vec::new(), values: Values::default() }
    }

    /// Appends a value, and returns roughly how many bytes of memory it takes.
    fn push(&mut self, value: Scalar<'_>) -> Result<usize> {
        if let Some(kind) = value.kind().filter(|kind| *kind != self.kind) {
            return Err(failed(format_args!("expected {}, got {kind}", self.kind)));
        }

        if matches!(self.kind, Kind::Vector(_) | Kind::List(_)) {
            self.repetition.push(0);
        }
        Ok(match value {
            Scalar::Vector(vector) => self.push_elements(vector.iter().map(Scalar::F32)),
            Scalar::List(list) if !list.is_empty() => self.push_elements(list.iter()),
            _ => {
                self.definition.push(i16::from(!value.is_null()));
                self.values.push(value)
            }
        })
    }

    /// Appends the elements of a vector or a list, of which there is at least one, and whose row is begun.
    fn push_elements<'a>(&mut self, elements: impl Iterator<Item = Scalar<'a>>) -> usize {
        let mut bytes = 0;
        for element in elements {
            self.definition.push(2);
            bytes += self.values.push(element);
        }
        self.repetition.resize(self.definition.len(), 1);
        bytes
    }

    fn write(&self, column: &mut ColumnWriter<'_>) -> std::result::Result<usize, ParquetError> {
        let values = &self.values;
        let levels = Some(&self.definition[..]);
        let repetition = (!self.repetition.is_empty()).then_some(&self.repetition[..]);
        match column {
            ColumnWriter::BoolColumnWriter(to) => to.write_batch(&values.bools, levels, None),
            ColumnWriter::Int32ColumnWriter(to) => to.write_batch(&values.ints, levels, None),
            ColumnWriter::Int64ColumnWriter(to) => to.write_batch(&values.longs, levels, repetition),
            ColumnWriter::FloatColumnWriter(to) => to.write_batch(&values.floats, levels, repetition),
            ColumnWriter::DoubleColumnWriter(to) => to.write_batch(&values.doubles, levels, None),
            ColumnWriter::ByteArrayColumnWriter(to) => to.write_batch(&values.binaries, levels, repetition),
            _ => Err(ParquetError::General(format!("unexpected physical type for {}", self.kind))),
        }
    }
}

impl Values {
    /// Appends a value, and returns roughly how many bytes of memory it takes with its levels.
    fn push(&mut self, value: Scalar<'_>) -> usize {
        let mut bytes = size_of::<i64>();
        let mut binary = |value: &[u8]| {
            bytes += size_of::<ByteArray>() + value.len();
            ByteArray::from(value.to_vec())
        };

        match value {
            Scalar::Bool(value) => self.bools.push(value),
            Scalar::I32(value) => self.ints.push(value),
            Scalar::I64(value) => self.longs.push(value),
            Scalar::Timestamp(time) => self.longs.push(time.0),
            Scalar::F32(value) => self.floats.push(value),
            Scalar::F64(value) => self.doubles.push(value),
            Scalar::Str(text) => self.binaries.push(binary(text.as_bytes())),
            Scalar::Bytes(value) => self.binaries.push(binary(value)),
            // The levels alone stand for a null and for an empty list. Elements are appended one by one.
            Scalar::Null | Scalar::Vector(_) | Scalar::List(_) => {}
        }
        bytes
    }
}

fn field(name: &str, kind: Kind, repetition: Repetition) -> std::result::Result<Type, ParquetError> {
    let (physical, logical) = match kind {
        Kind::Bool => (Physical::BOOLEAN, None),
        Kind::I32 => (Physical::INT32, None),
        Kind::I64 => (Physical::INT64, None),
        Kind::F32 => (Physical::FLOAT, None),
        Kind::F64 => (Physical::DOUBLE, None),
        Kind::Str => (Physical::BYTE_ARRAY, Some(LogicalType::String)),
        Kind::Bytes => (Physical::BYTE_ARRAY, None),
        Kind::Timestamp => (Physical::INT64, Some(LogicalType::timestamp(true, TimeUnit::MILLIS))),
        Kind::Vector(_) => return list_field(name, Kind::F32),
        Kind::List(list) => return list_field(name, list.element()),
    };
    Type::primitive_type_builder(name, physical)
        .with_repetition(repetition)
        .with_logical_type(logical)
        .build()
}

/// The standard three-level list.
fn list_field(name: &str, element: Kind) -> std::result::Result<Type, ParquetError> {
    let element = field("element", element, Repetition::REQUIRED)?;
    let list = Type::group_type_builder("list")
        .with_repetition(Repetition::REPEATED)
        .with_fields(vec![element.into()])
        .build()?;
    Type::group_type_builder(name)
        .with_repetition(Repetition::OPTIONAL)
        .with_logical_type(Some(LogicalType::List))
        .with_fields(vec![list.into()])
        .build()
}

fn failed(error: impl std::fmt::Display) -> Error {
    Error::internal(format!("failed to write Parquet: {error}"))
}
