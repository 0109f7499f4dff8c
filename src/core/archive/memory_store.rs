//! A [`Store`] in memory, for the simulator and for tests. It keeps the guarantees of a real one, and no more.

use std::{collections::BTreeMap, future::ready, sync::Arc};

use embergrid_base::row::Editor;
use embergrid_types::{Error, Key, Result};
use parking_lot::Mutex;

use super::{DataFile, FileReader, FileWriter, Image, Manifest, Store, StoredFile};
use crate::{
    job::HostFuture,
    partition::MapView,
    store::{Parts, Record},
};

/// The images that a reader returns at a time. They are few, so that files may vanish between two reads.
const BATCH_IMAGES: usize = 8;

/// The files of one archive. Clones share them.
#[derive(Clone, Default)]
pub struct MemoryStore(Arc<Mutex<Files>>);

#[derive(Default)]
struct Files {
    manifests: BTreeMap<u64, Arc<Manifest>>,
    data: BTreeMap<String, Vec<Image>>,
}

impl MemoryStore {
    /// The latest manifest.
    pub fn manifest(&self) -> Option<Arc<Manifest>> {
        self.0.lock().manifests.values().next_back().cloned()
    }

    /// All files of both tables, by their paths.
    pub fn files(&self) -> BTreeMap<String, Vec<Image>> {
        self.0.lock().data.clone()
    }
}

impl Store for MemoryStore {
    fn latest_manifest(&self) -> HostFuture<'_, Option<Arc<Manifest>>> {
        Box::pin(ready(Ok(self.manifest())))
    }

    fn create_manifest(&self, manifest: Arc<Manifest>) -> HostFuture<'_, ()> {
        let manifests = &mut self.0.lock().manifests;
        if manifests.contains_key(&manifest.number) {
            return Box::pin(ready(Err(Error::conflict("the number of the manifest is taken"))));
        }

        manifests.retain(|number, _| *number > manifest.number);
        manifests.insert(manifest.number, manifest);
        Box::pin(ready(Ok(())))
    }

    fn create(&self, _: &Arc<MapView>) -> Result<Box<dyn FileWriter>> {
        Ok(Box::new(Writer { store: self.clone(), images: Vec::new(), bytes: 0 }))
    }

    fn open<'a>(
        &'a self,
        view: &'a Arc<MapView>,
        file: &'a DataFile,
        keys: Option<Arc<[Key]>>,
    ) -> HostFuture<'a, Box<dyn FileReader>> {
        let reader =
            Reader { store: self.clone(), view: view.clone(), path: file.path.clone(), keys, read: 0 };
        Box::pin(ready(Ok(Box::new(reader) as Box<dyn FileReader>)))
    }

    fn list(&self) -> HostFuture<'_, Vec<String>> {
        Box::pin(ready(Ok(self.0.lock().data.keys().cloned().collect())))
    }

    fn remove<'a>(&'a self, path: &'a str) -> HostFuture<'a, ()> {
        self.0.lock().data.remove(path);
        Box::pin(ready(Ok(())))
    }
}

struct Writer {
    store: MemoryStore,
    images: Vec<Image>,
    bytes: u64,
}

impl FileWriter for Writer {
    fn push(&mut self, images: Vec<Image>) -> HostFuture<'_, u64> {
        self.bytes += images.iter().map(|image| image.record.size() as u64).sum::<u64>();
        self.images.extend(images);
        Box::pin(ready(Ok(self.bytes)))
    }

    fn finish(self: Box<Self>, path: String) -> HostFuture<'static, StoredFile> {
        self.store.0.lock().data.insert(path, self.images);
        Box::pin(ready(Ok(StoredFile { bytes: self.bytes, ..StoredFile::default() })))
    }
}

struct Reader {
    store: MemoryStore,
    view: Arc<MapView>,
    path: String,
    keys: Option<Arc<[Key]>>,
    /// The number of selected images that were returned.
    read: usize,
}

impl Reader {
    fn read_batch(&mut self) -> Result<Option<Vec<Image>>> {
        let files = self.store.0.lock();
        let images = files.data.get(&self.path).ok_or_else(|| Error::not_found("there is no such file"))?;
        let schema = self.view.map.schema().ok_or_else(|| Error::internal("a plain map is archived"))?;
        let is_selected = |image: &&Image| {
            self.keys.as_ref().is_none_or(|keys| super::is_selected(keys, image.record.key()))
        };

        let mut batch = Vec::new();
        for image in images.iter().filter(is_selected).skip(self.read).take(BATCH_IMAGES) {
            let value = Editor::new(schema, image.record.value())
                .map_err(|_| Error::unavailable("the file has a newer schema than its reader"))?
                .finish()?;
            let parts = Parts { value: &value, expires_at: None, unscored: false, ..image.record.parts() };
            batch.push(Image { record: Record::new(&parts), ..image.clone() });
        }

        self.read += batch.len();
        Ok(if batch.is_empty() { None } else { Some(batch) })
    }
}

impl FileReader for Reader {
    fn next(&mut self) -> HostFuture<'_, Option<Vec<Image>>> {
        Box::pin(ready(self.read_batch()))
    }
}
