//! The stage of an erasure that rewrites the files of an archive (protocol rule 95).
//!
//! It begins after the entities have left memory, with a flush: an unarchived change would otherwise bring one
//! of their rows into a later file. Then every file is read, and those with a row of the entities, or with a
//! copy of their values, are written again without. That may take hours, so the archiver takes one file at a
//! time, between its rounds.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use std::collections::BTreeSet;

use embergrid_base::mutant::Mutant;
use embergrid_catalog::{Command, Job, JobChange, JobPart};
use embergrid_definitions::erasure::Eraser;
use embergrid_types::{Error, JobId, PartitionId, Result, Timestamp};

use super::{DataFile, Image, Manifest, merge::Merge, output::Output, round::Flush};

/// The progress of one erasure. It is lost with the archiver, whose successor begins again.
pub(super) struct Erasure {
    pub(super) job: JobId,
    /// The [round](Job::round) of the job.
    pub(super) round: u32,
    pub(super) flush: Flush,
    /// The paths of the files that have nothing to erase.
    pub(super) clean: BTreeSet<String>,
    /// The number of images that were removed or changed.
    pub(super) erased: u64,
}

/// A file after the erasure.
pub(super) struct Rewritten {
    /// The files that replace it; none if all its images are erased.
    pub(super) files: Vec<DataFile>,
    pub(super) erased: u64,
}

impl Erasure {
    pub(super) fn new(job: &Job, partition_count: u16) -> Self {
        let flush = Flush::new(if Mutant::ErasesArchiveBeforeFlush.is_on() { 0 } else { partition_count });
        Erasure { job: job.id, round: job.round, flush, clean: BTreeSet::new(), erased: 0 }
    }

    /// A file that is yet to be checked.
    pub(super) fn next_file<'a>(&self, manifest: &'a Manifest) -> Option<&'a DataFile> {
        manifest.files.iter().find(|file| !self.clean.contains(&file.path))
    }

    /// The command that ends the stage, in all partitions at once.
    pub(super) fn report(&self, partition_count: u16, now: Timestamp) -> Command {
        let mut parts: Vec<_> = (0..partition_count).map(PartitionId).map(JobPart::new).collect();
        parts[0].tally.done = self.erased;
        Command::Job(self.job, JobChange::Progress(self.round, parts), now)
    }
}

/// Writes a file again without the entities of a job. Returns `None` if it has nothing of them.
pub(super) async fn erase(output: &Output<'_>, job: &Job, file: &DataFile) -> Result<Option<Rewritten>> {
    let view = output.view;
    let erasure = job.erasure().ok_or_else(|| Error::internal("the job is no erasure"))?;
    let eraser = Eraser::compile(view.map.shape(), &erasure.subjects)?;

    // A dropped column may hold the entities' values too, and no reader shows it.
    let history = view.map.schema().map(|schema| schema.history());
    let has_dropped_column =
        history.is_some_and(|history| history.dropped_since(file.schema).next().is_some());
    if !has_dropped_column && !is_affected(output, &eraser, file).await? {
        return Ok(None);
    }

    let mut erased = 0;
    let edit = |image: Image| {
        if view.is_erased(&eraser, &image.record)? {
            erased += 1;
            return Ok(None);
        }
        let Some(record) = view.without_copies(&eraser, &image.record)? else { return Ok(Some(image)) };
        erased += 1;
        Ok(Some(Image { record, ..image }))
    };
    let mut files = output.rewrite(std::slice::from_ref(file), edit).await?;

    // The new files have no keys outside the range of the old one, so they stay in its run.
    for new in &mut files {
        new.run = file.run;
    }
    Ok(Some(Rewritten { files, erased }))
}

async fn is_affected(output: &Output<'_>, eraser: &Eraser, file: &DataFile) -> Result<bool> {
    let view = output.view;
    let mut merge = Merge::new(output.store.clone(), view.clone(), vec![file.clone()], None);

    while let Some(images) = merge.next().await.map_err(|failure| failure.explain(view))? {
        for Image { record, .. } in &images {
            if view.is_erased(eraser, record)? || view.without_copies(eraser, record)?.is_some() {
                return Ok(true);
            }
        }
    }
    Ok(false)
}
