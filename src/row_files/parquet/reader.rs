//! Reads selected columns of a Parquet file in batches of rows.
//!
//! [`Footer::read`] checks and parses the metadata, [`Footer::select`] chooses the fields, and the resulting
//! [`Reader`] yields one [`Batch`] after another. It holds only about one page and the dictionary of each
//! column. The `parquet` crate panics on some corrupt input, so its decoders run within `guarded`, which
//! turns a panic into an error.

use std::{
    fs::File,
    io::{Read, Seek, SeekFrom},
    ops::Range,
    sync::Arc,
};

use ::parquet::{
    errors::ParquetError,
    file::metadata::{ParquetMetaData, ParquetMetaDataOptions, ParquetMetaDataReader, RowGroupMetaData},
};
use bytes::Bytes;
use embergrid_base::row::Scalar;
use embergrid_definitions::expr::Step;
use embergrid_types::{Error, Result};
use parking_lot::Mutex;

use super::{
    Place, Value,
    column::{Cell, Column},
    corrupt,
    field::{Field, Form, Logical, fields, logical},
    guarded,
    pages::{Budget, Pages},
    thrift,
};

const MAX_FOOTER_BYTES: u64 = 64 << 20;
const MAX_BATCH_ROWS: u64 = 512;
/// A batch of wide rows has about this size, judging by the average of its row group.
const BATCH_BYTES: u64 = 2 << 20;
/// The read-ahead of all columns together.
const READ_AHEAD_BYTES: u64 = 4 << 20;

/// An immutable file that can be read at any offset.
pub trait RandomAccess: Send + Sync {
    /// Its size in bytes.
    fn size(&self) -> u64;

    /// Reads all bytes of a range within the file. It may block.
    fn read(&self, range: Range<u64>) -> Result<Bytes>;
}

/// A regular file on disk.
struct LocalFile {
    file: Mutex<File>,
    size: u64,
}

impl RandomAccess for LocalFile {
    fn size(&self) -> u64 {
        self.size
    }

    fn read(&self, range: Range<u64>) -> Result<Bytes> {
        let mut file = self.file.lock();
        let mut bytes = vec![0; (range.end - range.start) as usize];
        let failed = |error: std::io::Error| Error::invalid(format!("cannot be read: {error}"));
        file.seek(SeekFrom::Start(range.start)).map_err(failed)?;
        file.read_exact(&mut bytes).map_err(failed)?;
        Ok(bytes.into())
    }
}

/// A file whose metadata has been read.
#[derive(Clone)]
pub struct Footer {
    file: Arc<dyn RandomAccess>,
    metadata: Arc<ParquetMetaData>,
    fields: Vec<Field>,
    /// The number of rows up to the end of each row group.
    ends: Vec<u64>,
}

impl Footer {
    /// [Reads](Self::read) the metadata of a file on disk. Fails for a pipe.
    pub(crate) fn open(file: File) -> Result<Self> {
        let size = file.metadata().ok().filter(|file| file.is_file()).ok_or_else(crate::needs_seek)?.len();
        Footer::read(Arc::new(LocalFile { file: file.into(), size }))
    }

    /// Reads and checks the metadata. Fails with `invalid` if the file is not Parquet, and passes on the
    /// errors of reading it.
    pub fn read(file: Arc<dyn RandomAccess>) -> Result<Self> {
        // A file ends with its footer, the footer's length in four bytes, and the magic number.
        let end = file.size().checked_sub(8).ok_or_else(|| corrupt("it is too short"))?;
        let len = match file.read(end..end + 8)?[..] {
            [a, b, c, d, b'P', b'A', b'R', b'1'] => u64::from(u32::from_le_bytes([a, b, c, d])),
            [.., b'P', b'A', b'R', b'E'] => return Err(Error::invalid("encrypted Parquet is not supported")),
            _ => return Err(corrupt("it does not end with `PAR1`").hint("is the file complete?")),
        };
        if len > end.min(MAX_FOOTER_BYTES) {
            return Err(corrupt("its footer is larger than the file, or than 64 MiB"));
        }

        let bytes = file.read(end - len..end)?;
        thrift::check_footer(&bytes)
            .ok_or_else(|| corrupt("its footer is malformed, or its schema too deep or too large"))?;
        let metadata = guarded(|| {
            // The schema is decoded separately, because only `decode_schema` skips the fields before it in
            // the same way as `check_footer`. So the schema that is decoded is the one that was checked.
            let options =
                ParquetMetaDataOptions::new().with_schema(ParquetMetaDataReader::decode_schema(&bytes)?);
            ParquetMetaDataReader::decode_metadata_with_options(&bytes, Some(&options))
        })?;
        let fields = guarded(|| Ok(fields(metadata.file_metadata().schema_descr())))?;

        let mut rows = 0_u64;
        let ends = metadata.row_groups().iter().map(|group| {
            rows = rows.checked_add(group.num_rows().try_into().ok()?)?;
            Some(rows)
        });
        let ends =
            ends.collect::<Option<_>>().ok_or_else(|| corrupt("its number of rows is out of range"))?;
        Ok(Footer { file, metadata: Arc::new(metadata), fields, ends })
    }

    /// The number of rows.
    pub fn rows(&self) -> u64 {
        self.ends.last().copied().unwrap_or(0)
    }

    /// The names of the fields, in the order of their indices.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.fields.iter().map(|field| field.name.as_str())
    }

    /// The index of a field. One of exactly this name comes before a nested one with this path.
    pub fn find(&self, name: &str) -> Option<usize> {
        let matches = self.fields.iter().enumerate().filter(|(_, field)| field.name == name);
        matches.min_by_key(|(_, field)| field.is_nested).map(|(at, _)| at)
    }

    /// The place that a path leads to from a field; none if the schema has no value there. It consumes the
    /// steps through lists, maps and their structs, and leaves those that go into a value, such as JSON text.
    /// Fails with `invalid` for a corrupt schema.
    pub fn locate(&mut self, field: usize, steps: &mut &[Step]) -> Result<Option<Place>> {
        let (Form::Collection(node), [_, ..]) = (&self.fields[field].form, *steps) else {
            return Ok(Some(Place::of(field)));
        };
        let node = node.clone();
        let first = self.fields[field].leaf;
        guarded(|| Ok(Place::find(&node, first, steps, &mut |leaf| self.entries_of(field, leaf))))
    }

    /// The field with the entries of one leaf of a collection. It is added on first use.
    fn entries_of(&mut self, collection: usize, leaf: usize) -> usize {
        let known =
            self.fields.iter().position(|field| field.leaf == leaf && matches!(field.form, Form::Entries));
        known.unwrap_or_else(|| {
            let name = self.fields[collection].name.clone();
            let logical = logical(&self.metadata.file_metadata().schema_descr().column(leaf));
            self.fields.push(Field { name, is_nested: true, leaf, logical, form: Form::Entries });
            self.fields.len() - 1
        })
    }

    /// A value of the key-value metadata.
    pub fn property(&self, key: &str) -> Option<&str> {
        let pairs = self.metadata.file_metadata().key_value_metadata()?;
        pairs.iter().find(|pair| pair.key == key)?.value.as_deref()
    }

    /// Whether a field has timestamps without a time zone.
    pub(crate) fn is_local_time(&self, field: usize) -> bool {
        matches!(self.fields[field].logical, Ok(Logical::Timestamp { is_utc: false, .. }))
    }

    /// A reader of the fields of these indices. Fails if one has an unsupported type.
    pub fn select(&self, fields: impl IntoIterator<Item = usize>) -> Result<Reader> {
        let mut selected = Vec::new();
        for at in fields {
            let Field { name, logical, .. } = &self.fields[at];
            let logical = logical.as_ref().map_err(|what| {
                Error::invalid(format!("the column `{name}` has an unsupported type: {what}")).hint(
                    "cast it to a number, a string or a timestamp, or leave it out; a source can also \
                     name an element, as in `tags[1]`",
                )
            })?;
            selected.push((at, *logical));
        }

        selected.sort_by_key(|(at, _)| *at);
        selected.dedup();
        Ok(Reader { footer: Arc::new(self.clone()), selected, row: 0, group: None })
    }
}

/// Reads the selected fields of a file.
pub struct Reader {
    footer: Arc<Footer>,
    selected: Vec<(usize, Logical)>,
    /// The index of the next row.
    row: u64,
    group: Option<RowGroup>,
}

/// The decoders of a row group.
struct RowGroup {
    columns: Vec<Column>,
    /// The rows that are not decoded yet, as indices in the file.
    rows: Range<u64>,
    batch_rows: u64,
    budget: Arc<Mutex<Budget>>,
}

impl Reader {
    /// Continues at the row of this index. Earlier row groups are not read.
    pub fn seek(&mut self, row: u64) {
        self.row = row;
        self.group.take_if(|group| !group.rows.contains(&row));
    }

    /// Reads up to 512 further rows; `None` at the end. After an error, the next call tries the same rows
    /// again.
    pub fn next_batch(&mut self) -> Result<Option<Batch>> {
        if self.row >= self.footer.rows() {
            self.group = None;
            return Ok(None);
        }

        let mut group = match self.group.take().filter(|group| !group.rows.is_empty()) {
            Some(group) => group,
            None => guarded(|| self.open_group())?,
        };
        while group.rows.start < self.row {
            guarded(|| group.read(self.row))?;
        }
        let cells = guarded(|| group.read(group.rows.end))?;

        let mut columns: Vec<_> = self.footer.fields.iter().map(|_| Vec::new()).collect();
        for ((field, _), cells) in self.selected.iter().zip(cells) {
            columns[*field] = cells;
        }

        let rows = self.row..group.rows.start;
        self.row = rows.end;
        self.group = Some(group);
        Ok(Some(Batch { footer: self.footer.clone(), rows, columns }))
    }

    /// Opens the row group of the next row.
    fn open_group(&self) -> std::result::Result<RowGroup, ParquetError> {
        let Footer { file, metadata, fields, ends } = &*self.footer;
        let index = ends.partition_point(|end| *end <= self.row);
        let group: &RowGroupMetaData = metadata.row_group(index);
        let rows = group.num_rows().unsigned_abs();

        let read_ahead = READ_AHEAD_BYTES / self.selected.len().max(1) as u64;
        let budget = Arc::default();
        let mut columns = Vec::new();
        let mut bytes = 0_u64;
        for (at, logical) in &self.selected {
            let chunk = group.column(fields[*at].leaf);
            let keeps_entries = matches!(fields[*at].form, Form::Entries);
            let pages = Pages::open(file, chunk, rows as usize, keeps_entries, read_ahead, &budget)?;
            columns.push(Column::new(chunk.column_descr_ptr(), *logical, keeps_entries, pages));
            bytes = bytes.saturating_add(chunk.uncompressed_size().unsigned_abs());
        }

        let batch_rows = (BATCH_BYTES / (bytes / rows).max(1)).clamp(1, MAX_BATCH_ROWS);
        Ok(RowGroup { columns, rows: ends[index] - rows..ends[index], batch_rows, budget })
    }
}

impl RowGroup {
    /// Decodes one batch, which ends before the row `end` at the latest.
    fn read(&mut self, end: u64) -> std::result::Result<Vec<Vec<Cell>>, ParquetError> {
        let rows = self.batch_rows.min(end - self.rows.start);
        self.rows.start += rows;
        self.budget.lock().begin_batch();
        self.columns.iter_mut().map(|column| column.read(rows as usize)).collect()
    }
}

/// Consecutive rows of a file.
pub struct Batch {
    footer: Arc<Footer>,
    rows: Range<u64>,
    /// By the index of the field; empty unless it is selected.
    columns: Vec<Vec<Cell>>,
}

impl Batch {
    /// The indices of its rows in the file, from 0.
    pub fn rows(&self) -> Range<u64> {
        self.rows.clone()
    }

    /// The value of a field in a row. An error concerns only this row.
    ///
    /// # Panics
    /// If the field is not selected, or the row is not among [`rows`](Self::rows).
    pub fn value(&self, field: usize, row: u64) -> Result<Value<'_>> {
        self.cell(field, row).value().map_err(|why| self.invalid(field, why))
    }

    /// As [`value`](Self::value), for a place. An item that its list or map lacks is null.
    #[inline]
    pub fn value_at(&self, place: &Place, row: u64) -> Result<Value<'_>> {
        let cell = place.cell(|field| self.cell(field, row));
        cell.map_or(Ok(Value::Scalar(Scalar::Null)), Cell::value)
            .map_err(|why| self.invalid(place.field, why))
    }

    fn cell(&self, field: usize, row: u64) -> &Cell {
        &self.columns[field][(row - self.rows.start) as usize]
    }

    fn invalid(&self, field: usize, why: &str) -> Error {
        Error::invalid(format!("column `{}`: {why}", self.footer.fields[field].name))
    }
}
