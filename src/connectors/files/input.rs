//! The files of a source and their records, in each of the three ways to read them.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use xxhash_rust::xxh3::xxh3_64;

use super::{
    Object, Store,
    directory::Directory,
    is_compressed,
    logs::Logs,
    plan::{Content, File, Listing, same_head},
    records::Records,
};
use crate::{definition::SourceDefinition, parquet::ParquetFile, source::Item};
use embergrid_api::resource::{connection::ConnectionSpec, source::Encoding};
use embergrid_base::types::{Error, Result};
use embergrid_core::catalog::Pattern;

/// The bytes of one read from a disk, and from a bucket.
const LOG_CHUNK_BYTES: u64 = 256 << 10;
const LAKE_CHUNK_BYTES: u64 = 2 << 20;

/// Reads one file at a time: [`begin`](Self::begin), then [`next`](Self::next) until it returns none.
pub(super) struct Input {
    source: SourceDefinition,
    store: Store,
    /// The lake files of the last listing, by path.
    objects: Vec<Object>,
    format: Format,
}

enum Format {
    Log(Arc<Logs>, Records),
    LakeText(Records),
    /// With the file that is being read, and the number of its last row that was.
    Parquet(Option<Box<ParquetFile>>, u64),
}

impl Input {
    pub(super) fn new(source: &SourceDefinition) -> Result<Self> {
        let spec = &source.entry.spec;
        let format = match (&*source.connection, spec.encoding) {
            (_, Some(Encoding::Parquet)) => Format::Parquet(None, 0),
            (ConnectionSpec::Files(files), _) => {
                let (directory, records) = (Directory::new(&source.options, files), Records::new(source)?);
                Format::Log(Logs::new(directory, spec.location(), records.layout)?, records)
            }
            _ => Format::LakeText(Records::new(source)?),
        };
        let store = Store::open(&source.options, &source.connection)?;
        Ok(Input { source: source.clone(), store, objects: Vec::new(), format })
    }

    fn is_on_disk(&self) -> bool {
        matches!(*self.source.connection, ConnectionSpec::Files(_))
    }

    /// The pause between listings. Those of a bucket are billed.
    pub(super) fn poll_interval(&self) -> Duration {
        Duration::from_millis(if self.is_on_disk() { 200 } else { 2_000 })
    }

    /// `known` has the keys of the open and the finished files, each log file with the position up to which it was read.
    pub(super) async fn list(&mut self, known: BTreeMap<u64, u64>) -> Result<Listing> {
        if let Format::Log(logs, _) = &self.format {
            let shared = logs.clone();
            return logs.directory.run(move |_| shared.list(&known)).await;
        }
        self.objects = self.store.list(Pattern::new(self.source.entry.spec.location())?).await?;
        let file = |object: &Object| File {
            path: object.path.clone(),
            key: xxh3_64(object.path.as_bytes()),
            size: object.size,
            content: Content::of_version(&object.version),
            is_wanted: object.size > 0,
            is_rewritten: false,
        };
        Ok(Listing {
            files: self.objects.iter().map(file).collect(),
            has_match: !self.objects.is_empty(),
            ..Listing::default()
        })
    }

    /// The entry that marks the present records of a file as read; none if it is still incomplete.
    pub(super) async fn skipped(&self, file: &File) -> Result<Option<(u64, u64)>> {
        match &self.format {
            Format::Log(logs, _) => {
                let (shared, file) = (logs.clone(), file.clone());
                logs.directory.run(move |_| Ok(Some(file.finished(shared.last_boundary(&file)?)))).await
            }
            Format::Parquet(..) if self.is_on_disk() => {
                let object = object_of(&self.objects, file)?;
                let magic = self.store.read(object, file.size.saturating_sub(4)..file.size).await?;
                Ok((magic == "PAR1" && file.size > 4).then(|| file.finished(0)))
            }
            _ => Ok(Some(file.finished(0))),
        }
    }

    /// Turns to the records of a file after an offset. `name` is its path when its split was opened.
    ///
    /// Fails with `invalid` if the file cannot be read as it is now, such as a Parquet file without its footer.
    pub(super) async fn begin(&mut self, file: &File, name: &str, start: u64) -> Result<()> {
        match &mut self.format {
            Format::Log(_, records) => records.begin(name, *same_head(file.key).start(), start),
            Format::LakeText(_) if is_compressed(&file.path) => {
                return Err(Error::invalid(format!("the file `{}` is compressed", file.path))
                    .hint("store it uncompressed or as Parquet, or narrow `path`"));
            }
            Format::LakeText(records) => records.begin(name, xxh3_64(file.identity().as_bytes()), start),
            Format::Parquet(reading, row) => {
                *reading = None;
                let (object, id) = (object_of(&self.objects, file)?, file.identity());
                let opened = ParquetFile::open(&self.source, &self.store, object, &id).await;
                let mut parquet = opened.map_err(|error| error.within(&file.path))?;
                parquet.seek(start);
                (*reading, *row) = (Some(Box::new(parquet)), start);
            }
        }
        Ok(())
    }

    /// Some further records, or possibly no record; none at the listed size of the file.
    pub(super) async fn next(&mut self, file: &File) -> Result<Option<Vec<Item>>> {
        match &mut self.format {
            Format::Log(_, records) if records.position() >= file.size => Ok(None),
            Format::Log(logs, records) => {
                if records.needs_bytes() {
                    let range = records.position()..file.size.min(records.position() + LOG_CHUNK_BYTES);
                    let (shared, listed) = (logs.clone(), file.clone());
                    let bytes = logs.directory.run(move |_| shared.read(&listed, range)).await?;
                    records.fill(not_empty(bytes.into(), file)?);
                }
                Ok(Some(records.decode()))
            }
            Format::LakeText(records) if records.position() >= file.size => {
                Ok(records.finish().map(|last| vec![last]))
            }
            Format::LakeText(records) => {
                if records.needs_bytes() {
                    let range = records.position()..file.size.min(records.position() + LAKE_CHUNK_BYTES);
                    records.fill(not_empty(
                        self.store.read(object_of(&self.objects, file)?, range).await?,
                        file,
                    )?);
                }
                Ok(Some(records.decode()))
            }
            Format::Parquet(None, _) => Ok(None),
            Format::Parquet(Some(parquet), row) => {
                let items = parquet.next().await?;
                *row = items.iter().flatten().last().map_or(*row, |item| item.offset.major);
                Ok(items)
            }
        }
    }

    /// The offset up to which the file is read.
    pub(super) fn end(&self) -> u64 {
        match &self.format {
            Format::Log(_, records) | Format::LakeText(records) => records.end(),
            Format::Parquet(_, row) => *row,
        }
    }

    /// The bytes after that offset; for Parquet, in proportion to the rows.
    pub(super) fn remaining_bytes(&self, file: &File) -> u64 {
        match &self.format {
            Format::Parquet(Some(parquet), row) => {
                let rows = parquet.rows();
                (u128::from(file.size) * u128::from(rows.saturating_sub(*row)) / u128::from(rows.max(1)))
                    as u64
            }
            _ => file.size.saturating_sub(self.end()),
        }
    }

    /// The unread bytes of a file that is not being read, whose split is at `end`.
    pub(super) fn unread_bytes(&self, file: &File, end: u64) -> u64 {
        if self.is_parquet() { file.size } else { file.size.saturating_sub(end) }
    }

    pub(super) fn is_parquet(&self) -> bool {
        matches!(self.format, Format::Parquet(..))
    }

    /// Fails if the store does not serve a lake file.
    pub(super) async fn check_access(&self, file: &File) -> Result<()> {
        self.store.read(object_of(&self.objects, file)?, 0..1).await.map(drop)
    }

    /// Fails if the header of the file does not fit the map.
    pub(super) fn check_header(&self) -> Result<()> {
        match &self.format {
            Format::Log(_, records) | Format::LakeText(records) => records.check_header(),
            Format::Parquet(..) => Ok(()),
        }
    }
}

fn object_of<'a>(objects: &'a [Object], file: &File) -> Result<&'a Object> {
    let at = objects.binary_search_by(|object| object.path.cmp(&file.path));
    at.map(|at| &objects[at]).map_err(|_| Error::not_found(format!("the file `{}` is not listed", file.path)))
}

fn not_empty(bytes: bytes::Bytes, file: &File) -> Result<bytes::Bytes> {
    if bytes.is_empty() {
        return Err(Error::conflict(format!("the file `{}` is shorter than it was listed", file.path)));
    }
    Ok(bytes)
}
