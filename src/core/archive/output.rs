//! Writes sorted images into files of a bounded size, for one commit.

use std::sync::Arc;

use embergrid_types::{Key, Result, Timestamp};

use super::{DataFile, Day, FileWriter, Image, Store, StoredFile, Table, image::TimeColumns, merge::Merge};
use crate::partition::{LatestTimes, MapView};

/// What all files of one attempt at a commit have in common.
pub(super) struct Output<'a> {
    pub(super) store: &'a Arc<dyn Store>,
    pub(super) view: &'a Arc<MapView>,
    /// The number of the commit.
    pub(super) commit: u64,
    /// A random number for the names of the files, which keeps them apart from those of other attempts.
    pub(super) attempt: u64,
    /// A file ends when it has this size.
    pub(super) file_bytes: u64,
}

/// The writer of one run: the files of a table and a day whose ranges of keys do not overlap.
pub(super) struct RunWriter<'a> {
    output: &'a Output<'a>,
    table: Table,
    day: Day,
    archived_at: Timestamp,
    open: Option<(Box<dyn FileWriter>, DataFile)>,
    files: Vec<DataFile>,
}

impl Output<'_> {
    /// Begins a run whose last image was archived at the time `archived_at`.
    pub(super) fn run(&self, table: Table, day: Day, archived_at: Timestamp) -> RunWriter<'_> {
        RunWriter { output: self, table, day, archived_at, open: None, files: Vec::new() }
    }

    /// Merges files of one table and one day into a new run. `edit` may change or drop each image.
    pub(super) async fn rewrite(
        &self,
        files: &[DataFile],
        mut edit: impl FnMut(Image) -> Result<Option<Image>>,
    ) -> Result<Vec<DataFile>> {
        let Some(newest) = files.iter().max_by_key(|file| file.archived_at) else { return Ok(Vec::new()) };
        let mut run = self.run(newest.table, newest.day, newest.archived_at);

        let mut merge = Merge::new(self.store.clone(), self.view.clone(), files.to_vec(), None);
        while let Some(images) = merge.next().await.map_err(|failure| failure.explain(self.view))? {
            let edited = images.into_iter().filter_map(|image| edit(image).transpose());
            run.push(edited.collect::<Result<_>>()?).await?;
        }
        run.finish().await
    }
}

impl RunWriter<'_> {
    /// Appends sorted images, which follow all earlier ones. A file ends only between two calls.
    pub(super) async fn push(&mut self, images: Vec<Image>) -> Result<()> {
        let (Some(first), Some(last)) = (images.first(), images.last()) else { return Ok(()) };
        let (mut writer, mut file) = match self.open.take() {
            Some(open) => open,
            None => (self.output.store.create(self.output.view)?, self.begin_file(first)?),
        };

        let columns = TimeColumns::of(self.output.view)?;
        for image in &images {
            let times = columns.times(&image.record)?;
            file.oldest = file.oldest.min(times.event.unwrap_or(file.oldest));
            file.latest.raise(times);
        }
        file.rows += images.len() as u64;
        file.last_key = Key::from_packed(last.record.key())?;

        let bytes = writer.push(images).await?;
        self.open = Some((writer, file));
        if bytes >= self.output.file_bytes {
            self.end_file().await?;
        }
        Ok(())
    }

    /// Stores the last file, and returns all.
    pub(super) async fn finish(mut self) -> Result<Vec<DataFile>> {
        self.end_file().await?;
        Ok(self.files)
    }

    fn begin_file(&self, first: &Image) -> Result<DataFile> {
        let Output { view, commit, attempt, .. } = *self.output;
        let name = format!("{attempt:016x}-{}", self.files.len());
        let key = Key::from_packed(first.record.key())?;

        Ok(DataFile {
            path: DataFile::path_of(self.table, self.day, commit, &name),
            table: self.table,
            day: self.day,
            run: commit,
            schema: view.map.schema().map(|schema| schema.id()).unwrap_or_default(),
            rows: 0,
            first_key: key.clone(),
            last_key: key,
            oldest: self.day.end(),
            latest: LatestTimes::default(),
            archived_at: self.archived_at,
            stored: StoredFile::default(),
        })
    }

    async fn end_file(&mut self) -> Result<()> {
        if let Some((writer, file)) = self.open.take() {
            let stored = writer.finish(file.path.clone()).await?;
            self.files.push(DataFile { stored, ..file });
        }
        Ok(())
    }
}
