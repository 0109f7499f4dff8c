//! A k-way merge of the files of one day, into one stream of images in the order of their keys.
//!
//! A file is opened only when the merge reaches its first key. So at most one file of each run is open, and
//! fewer if keys rise with time.

use std::{collections::VecDeque, sync::Arc};

use embergrid_types::{Error, Key};

use super::{DataFile, FileReader, Image, Store, compare_keys, store::unreadable};
use crate::partition::MapView;

/// A batch ends at the first new key after this many images, or bytes.
const BATCH_IMAGES: usize = 1_024;
const BATCH_BYTES: usize = 1 << 20;

/// The merge of some files. It must be dropped after an error.
pub(super) struct Merge {
    store: Arc<dyn Store>,
    view: Arc<MapView>,
    keys: Option<Arc<[Key]>>,
    /// The files that are not open yet, with the lowest first key at the end.
    waiting: Vec<DataFile>,
    open: Vec<Input>,
}

/// An open file. Between two steps of the merge, it has at least one image.
struct Input {
    path: String,
    reader: Box<dyn FileReader>,
    images: VecDeque<Image>,
}

/// The failure to read one file.
pub(super) struct FileError {
    pub(super) path: String,
    error: Error,
}

impl FileError {
    /// The error for the user, if the archive still has the file.
    pub(super) fn explain(self, view: &MapView) -> Error {
        unreadable(view, &self.path, self.error)
    }
}

impl Merge {
    /// Merges `files`. With `keys`, which are sorted, it returns only the images of those.
    pub(super) fn new(
        store: Arc<dyn Store>,
        view: Arc<MapView>,
        mut files: Vec<DataFile>,
        keys: Option<Arc<[Key]>>,
    ) -> Self {
        files.sort_by(|one, other| compare_keys(other.first_key.packed(), one.first_key.packed()));
        Merge { store, view, keys, waiting: files, open: Vec::new() }
    }

    /// The next images, among which are all those of each key; `None` at the end.
    pub(super) async fn next(&mut self) -> Result<Option<Vec<Image>>, FileError> {
        let mut batch: Vec<Image> = Vec::new();
        let mut bytes = 0;

        loop {
            let lowest = self.lowest();
            let head = lowest.map(|index| &self.open[index].images[0]);

            let is_reached = |file: &mut DataFile| {
                head.is_none_or(|head| compare_keys(file.first_key.packed(), head.record.key()).is_le())
            };
            if let Some(file) = self.waiting.pop_if(is_reached) {
                self.open(file).await?;
                continue;
            }

            let (Some(index), Some(head)) = (lowest, head) else { break };
            let is_full = batch.len() >= BATCH_IMAGES || bytes >= BATCH_BYTES;
            if is_full && batch.last().is_some_and(|last| last.record.key() != head.record.key()) {
                break;
            }

            bytes += head.record.size();
            batch.extend(self.open[index].images.pop_front());
            if self.open[index].images.is_empty() {
                self.refill(index).await?;
            }
        }

        Ok(if batch.is_empty() { None } else { Some(batch) })
    }

    /// The index of the open file with the lowest next image.
    fn lowest(&self) -> Option<usize> {
        (0..self.open.len())
            .min_by(|one, other| self.open[*one].images[0].compare(&self.open[*other].images[0]))
    }

    async fn open(&mut self, file: DataFile) -> Result<(), FileError> {
        match self.store.open(&self.view, &file, self.keys.clone()).await {
            Ok(reader) => self.open.push(Input { path: file.path, reader, images: VecDeque::new() }),
            Err(error) => return Err(FileError { path: file.path, error }),
        }
        self.refill(self.open.len() - 1).await
    }

    /// Reads the next images of an open file, or closes it at its end.
    async fn refill(&mut self, index: usize) -> Result<(), FileError> {
        let input = &mut self.open[index];
        match input.reader.next().await {
            Ok(Some(images)) => input.images = images.into(),
            Ok(None) => drop(self.open.swap_remove(index)),
            Err(error) => return Err(FileError { path: input.path.clone(), error }),
        }
        Ok(())
    }
}
