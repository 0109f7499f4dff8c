//! Reads the latest state of every event in an archive, by day and then by key.
//!
//! The archiver deletes the files that it has compacted at once, because programs that read the directory
//! without the manifest would otherwise see their rows twice. So a reader holds no snapshot. If a file is
//! gone, it reads the new manifest, and goes on after the last key that it has returned.

use std::sync::Arc;

use embergrid_catalog::Catalog;
use embergrid_definitions::rolling::Horizons;
use embergrid_types::{Error, JobId, Key, Result, Timestamp};

use super::{
    DataFile, Day, Image, Manifest, Store, compare_keys,
    merge::Merge,
    store::{check_owner, load},
};
use crate::{partition::MapView, store::Record};

/// The part of an archive that is read. By default it is all.
#[derive(Clone, Debug, Default)]
pub struct Selection {
    /// Skips the days in which no event and no label has this time or a later one.
    pub since: Option<Timestamp>,
    /// Looks up only these keys. One without an affinity matches every key that has its value.
    pub keys: Option<Vec<Key>>,
}

/// The latest state of an archived event.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ArchivedRow {
    /// The row under the reader's schema, with its version and its lineage. The columns that its file lacks
    /// are flagged as missing.
    pub record: Record,
    /// The number of the manifest that has first had the event.
    pub commit: u64,
}

/// A scan of an archive. Each row is as it was at some moment of the scan.
pub struct ArchiveReader {
    store: Arc<dyn Store>,
    view: Arc<MapView>,
    manifest: Arc<Manifest>,
    keys: Option<Arc<[Key]>>,
    /// The days that are yet to be read, with the present one at the end.
    days: Vec<Day>,
    /// The merge of the present day, unless that is yet to begin, or to begin again.
    merge: Option<Merge>,
    /// The last key that was read of the present day.
    last_key: Option<Key>,
    read_rows: u64,
    total_rows: u64,
    /// The erasure that was under way when the archive was opened.
    erasure: Option<JobId>,
}

impl ArchiveReader {
    /// Opens the archive of the map `view`. `catalog` must not be older than the flush that the caller relies
    /// on.
    ///
    /// # Errors
    /// `invalid` if the archive has lost its manifest, or is not this cluster's. The errors of the store.
    pub async fn open(
        store: Arc<dyn Store>,
        catalog: &Catalog,
        view: Arc<MapView>,
        selection: Selection,
    ) -> Result<Self> {
        let manifest = load(&*store, catalog, &view).await?;
        check_owner(&manifest, catalog, &view)?;

        let erasure = catalog.jobs().find(|job| job.map == view.map.id && job.is_erasing()).map(|job| job.id);
        Ok(ArchiveReader { erasure, ..ArchiveReader::new(store, view, manifest, selection) })
    }

    pub(super) fn new(
        store: Arc<dyn Store>,
        view: Arc<MapView>,
        manifest: Arc<Manifest>,
        Selection { since, mut keys }: Selection,
    ) -> Self {
        if let Some(keys) = &mut keys {
            keys.sort_unstable_by(|one, other| compare_keys(one.packed(), other.packed()));
        }
        let mut reader = ArchiveReader {
            store,
            view,
            manifest,
            keys: keys.map(Arc::from),
            days: Vec::new(),
            merge: None,
            last_key: None,
            read_rows: 0,
            total_rows: 0,
            erasure: None,
        };

        for (day, files) in reader.manifest.days().into_iter().rev() {
            let latest = files.iter().map(|file| file.latest.event.max(file.latest.label)).max().flatten();
            if latest < since {
                continue;
            }
            let rows: u64 = files.iter().filter(|file| reader.needs(file)).map(|file| file.rows).sum();
            if rows > 0 {
                reader.days.push(day);
                reader.total_rows += rows;
            }
        }
        reader
    }

    /// Leaves out the days that do not satisfy a condition. Call it before the first read.
    pub(super) fn retain_days(&mut self, is_wanted: impl Fn(&Day) -> bool) {
        self.days.retain(is_wanted);
    }

    /// The next rows; `None` at the end. A batch may be empty. After an error, the call may be repeated.
    ///
    /// # Errors
    /// `invalid` if a file is missing or damaged, and a transient error while the store cannot be reached.
    pub async fn next(&mut self) -> Result<Option<Vec<ArchivedRow>>> {
        let Some(&day) = self.days.last() else { return Ok(None) };

        // The merge is put back only if it has succeeded, so a failed or a cancelled one begins again.
        let mut merge = match self.merge.take() {
            Some(merge) => merge,
            None => self.begin_merge(day),
        };

        match merge.next().await {
            Ok(Some(images)) => {
                self.merge = Some(merge);
                self.latest_states(&images).map(Some)
            }
            Ok(None) => {
                self.days.pop();
                self.last_key = None;
                Ok(Some(Vec::new()))
            }
            Err(failure) => {
                self.reload().await?;
                if self.manifest.has(&failure.path) {
                    return Err(failure.explain(&self.view));
                }
                Ok(Some(Vec::new()))
            }
        }
    }

    /// For each of the map's windows, the latest time of the events that the archive lacks. Call it after the
    /// last read, so that it covers the days that were deleted meanwhile.
    pub fn horizons(&self) -> Horizons {
        self.manifest.horizons(&self.view)
    }

    /// The erasure whose entities the files may still have, although they have left memory.
    pub(crate) fn unfinished_erasure(&self) -> Option<JobId> {
        self.erasure
    }

    /// The number of the manifest that is being read.
    pub fn commit(&self) -> u64 {
        self.manifest.number
    }

    /// The number of images that were read, and about how many there are in all.
    pub fn progress(&self) -> (u64, u64) {
        let read = if self.days.is_empty() { self.total_rows } else { self.read_rows.min(self.total_rows) };
        (read, self.total_rows)
    }

    /// Whether a file may have a selected key that is yet to be read.
    fn needs(&self, file: &DataFile) -> bool {
        let is_below = |one: &Key, other: &Key| compare_keys(one.packed(), other.packed()).is_lt();
        if self.last_key.as_ref().is_some_and(|last| !is_below(last, &file.last_key)) {
            return false;
        }

        let Some(keys) = &self.keys else { return true };
        let first = keys.partition_point(|key| key.payload() < file.first_key.payload());
        keys.get(first).is_some_and(|key| key.payload() <= file.last_key.payload())
    }

    fn begin_merge(&self, day: Day) -> Merge {
        let files = self.manifest.files.iter().filter(|file| file.day == day && self.needs(file));
        Merge::new(self.store.clone(), self.view.clone(), files.cloned().collect(), self.keys.clone())
    }

    async fn reload(&mut self) -> Result<()> {
        let Some(latest) = self.store.latest_manifest().await? else { return Ok(()) };
        if latest.owner != self.manifest.owner {
            return Err(Error::conflict("another cluster has taken the archive over while it was read"));
        }
        if latest.number > self.manifest.number {
            self.manifest = latest;
        }
        Ok(())
    }

    /// Reduces the images of each key to the row that they leave.
    fn latest_states(&mut self, mut images: &[Image]) -> Result<Vec<ArchivedRow>> {
        // A merge that has begun again repeats the beginning of its files.
        if let Some(last) = &self.last_key {
            let read =
                images.partition_point(|image| compare_keys(image.record.key(), last.packed()).is_le());
            images = &images[read..];
        }
        if let Some(last) = images.last() {
            self.last_key = Some(Key::from_packed(last.record.key())?);
        }
        self.read_rows += images.len() as u64;

        let mut rows = Vec::with_capacity(images.len());
        for of_key in images.chunk_by(|one, next| one.record.key() == next.record.key()) {
            // After a removal, the same key may have become another event.
            let since_removal = of_key.rsplit(|image| image.is_removed).next().unwrap_or_default();
            if let (Some(first), Some(last)) = (since_removal.first(), since_removal.last()) {
                rows.push(ArchivedRow { record: last.record.clone(), commit: first.commit() });
            }
        }
        Ok(rows)
    }
}
