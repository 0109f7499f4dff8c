//! The files of a source, on disk or in a bucket.

use std::{collections::BTreeSet, sync::Arc};

use embergrid_api::resource::source::Encoding;
use embergrid_catalog::Pattern;
use embergrid_types::{Class, Error, Offset, Result};
use parking_lot::Mutex;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::{
    Scratch, Store, blocking,
    content::{Access, Content},
    framing::Checksum,
    inspector::Inspector,
    is_outdated,
    listing::{Body, File, Listing},
    logs::Logs,
    plan::Contents,
    reader::{CHUNK_BYTES, Reader, TextFile},
    records::{Records, TextFormat},
    tables::directories,
};
use crate::{
    definition::SourceDefinition,
    fault::{Fallible, Fault},
    parquet::ParquetFile,
};

/// A request to a bucket fetches so many chunks.
const CHUNKS_PER_REQUEST: usize = 8;
/// The interval at which a bucket is searched for a table above the pattern, in microseconds.
const TABLE_CHECK_US: u64 = 60_000_000;

/// Lists and opens the files of a source.
pub(super) struct Input {
    pub(super) inspector: Inspector,
    pub(super) scratch: Scratch,
    source: SourceDefinition,
    access: Access,
    pattern: Pattern,
    /// None for Parquet.
    text: Option<TextFormat>,
    /// None for lake files.
    logs: Option<Arc<Mutex<Logs>>>,
    /// The time of the last search above the pattern, and the number of files then.
    table_check: Option<(u64, usize)>,
    _stop: DropGuard,
}

impl Input {
    pub(super) fn new(source: &SourceDefinition) -> Result<Self> {
        let spec = &source.entry.spec;
        let stop = CancellationToken::new();
        let access = Access { store: Store::open(&source.options, &source.connection)?, stop: stop.clone() };
        let pattern = Pattern::new(spec.location())?;
        let text = (spec.encoding != Some(Encoding::Parquet)).then(|| TextFormat::new(source)).transpose()?;
        let logs = (access.store.directory().zip(text.as_ref())).map(|(directory, text)| {
            Arc::new(Mutex::new(Logs::new(&access, directory, pattern.clone(), text.layout)))
        });
        let source = source.clone();
        let inspector = Inspector::new(text.is_some().then(|| access.clone()));
        Ok(Input {
            inspector,
            scratch: Scratch::new(&source.options),
            source,
            access,
            pattern,
            text,
            logs,
            table_check: None,
            _stop: stop.drop_guard(),
        })
    }

    fn is_on_disk(&self) -> bool {
        self.access.store.directory().is_some()
    }

    /// The least time between listings, in microseconds. Those of a bucket are billed.
    pub(super) fn poll_us(&self) -> u64 {
        if self.is_on_disk() { 200_000 } else { 2_000_000 }
    }

    /// Lists the files. The logs whose ids are in `unread` stay open even if they are deleted. A table is a
    /// fatal fault.
    pub(super) async fn list(&mut self, unread: BTreeSet<u64>, now_us: u64) -> Fallible<Listing> {
        let listing = match self.logs.clone() {
            Some(logs) => blocking(move || logs.lock().list(&unread, now_us)).await?,
            None => self.list_lake(now_us).await?,
        };
        self.inspector.refresh(&listing, now_us);
        Ok(listing)
    }

    async fn list_lake(&mut self, now_us: u64) -> Fallible<Listing> {
        let (objects, mut listing) = self.access.store.survey(self.pattern.clone()).await?;
        if self.text.is_none() {
            let paths = objects.iter().map(|object| &*object.path);
            let used = directories(paths.chain([&*self.pattern.prefix]));
            listing.tables.retain(|table| used.contains(&*table.directory));
            let is_due =
                |(at_us, files): (u64, usize)| now_us >= at_us + TABLE_CHECK_US || files != objects.len();
            if self.is_on_disk() || self.table_check.is_none_or(is_due) {
                // The listing of a bucket has shown the tables from its prefix down.
                let unseen = used
                    .into_iter()
                    .filter(|path| self.is_on_disk() || path.len() < self.pattern.prefix.len());
                let unseen = unseen.map(str::to_owned).collect();
                listing.tables.extend(self.access.store.find_table(unseen).await?);
                self.table_check = Some((now_us, objects.len()));
            }
            if let Some(table) = listing.tables.first() {
                return Err(Fault::Fatal(table.refusal()));
            }
        }
        listing.has_match = !objects.is_empty();
        listing.files =
            objects.into_iter().filter(|object| object.size > 0).map(File::of_object).map(Arc::new).collect();
        Ok(listing)
    }

    /// Opens a file at its start, for chunks of about this size. `name` is its `@topic`.
    pub(super) async fn open(&self, file: &Arc<File>, name: &str, chunk_bytes: usize) -> Result<Reader> {
        match (&self.text, &file.body) {
            (Some(text), _) => {
                let buffer_bytes = chunk_bytes * if self.is_on_disk() { 1 } else { CHUNKS_PER_REQUEST };
                let access = self.access.clone();
                let listed = file.clone();
                let content = blocking(move || Content::open(&access, &listed, buffer_bytes)).await?;
                let records = Records::new(text, name, file.head);
                Ok(Reader::Text(Box::new(TextFile::new(content, records, chunk_bytes, file.is_complete))))
            }
            (None, Body::Lake(object)) => {
                let id = format!("{:016x}:{:016x}", file.head, file.version);
                Ok(Reader::Parquet(Box::new(
                    ParquetFile::open(&self.source, &self.access.store, object, &id).await?,
                )))
            }
            (None, Body::Log(_)) => Err(Error::internal("a log file is not Parquet")),
        }
    }

    /// Decompresses a whole file, and sets it aside if that fails: only the checksum at its end shows damage.
    pub(super) async fn is_intact(&self, file: &Arc<File>) -> Result<bool> {
        let mut inspector = self.inspector.clone();
        let file = file.clone();
        blocking(move || Ok(inspector.length(&file).is_some())).await
    }

    /// Sets a file aside, or returns the error if it concerns the whole store.
    pub(super) fn set_aside(&self, file: &File, error: Error) -> Result<()> {
        if !self.is_on_disk() && error.class == Class::Unavailable {
            return Err(error);
        }
        self.inspector.set_aside(file, error);
        Ok(())
    }

    /// Whether a Parquet file lacks its footer, and so may still be being written.
    pub(super) async fn is_unfinished(&self, file: &File) -> Result<bool> {
        let (Body::Lake(object), true) = (&file.body, self.is_on_disk()) else { return Ok(false) };
        match self.access.store.read(object, file.size.saturating_sub(4)..file.size).await {
            Err(error) if is_outdated(&error) => Ok(true),
            magic => Ok(magic? != "PAR1" || file.size <= 4),
        }
    }

    /// For `start = "latest"`: the offset of a log's last whole line, or zero for a lake file. None if it is
    /// unfinished.
    pub(super) async fn last_offset(&self, file: &Arc<File>) -> Result<Option<Offset>> {
        if file.is_lake() {
            return Ok((!self.is_unfinished(file).await?).then_some(Offset::ZERO));
        }
        let access = self.access.clone();
        let file = file.clone();
        blocking(move || {
            let mut checksum = Checksum::at(Offset::ZERO);
            let mut last = Offset::ZERO;
            Content::open(&access, &file, CHUNK_BYTES)?.scan(u64::MAX, |bytes| {
                let (lines, rest) = bytes.split_at(memchr::memrchr(b'\n', bytes).map_or(0, |at| at + 1));
                checksum.update(lines);
                last = if lines.is_empty() { last } else { checksum.offset() };
                checksum.update(rest);
            })?;
            Ok(Some(if file.is_complete { checksum.offset() } else { last }))
        })
        .await
    }
}
