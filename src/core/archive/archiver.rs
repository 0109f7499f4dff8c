//! The task that writes the archive of one map.
//!
//! It takes one step after the other: a round if one is due, and otherwise a step of an erasure or a
//! compaction. Each step reads the latest manifest, writes files, and commits the next manifest. So the
//! archiver keeps nothing that matters, and another may take over at any moment.
//!
//! If two run at once, only one can commit each number. Old manifests are deleted, though, so an archiver that
//! has been paused for long may create a number a second time. A commit therefore counts only if its manifest
//! is still the latest afterwards.
//!
//! A step that fails may leave files that no manifest lists. The name of a file has the number of the commit
//! that it was written for. Once that number is taken, the file can never be added, and a *sweep* deletes it.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use embergrid_base::mutant::Mutant;
use embergrid_catalog::{
    ArchiveChange, ArchiveReport, ArchiveRequest, Catalog, Command, Job, JobChange, JobStage, QueuedLabels,
};
use embergrid_types::{Class, Error, MapId, Now, PartitionId, Result, Timestamp};

use super::{
    DataFile, Manifest, Page, PageQuery, Release, Store,
    compaction::{self, Compaction},
    erasure::{Erasure, erase},
    manifest::before,
    output::Output,
    partition::Item,
    round::{self, Flush, Pages},
    store::{check_owner, load},
};
use crate::{
    job::HostFuture,
    partition::{MapView, QueueCounts},
};

/// The longest wait between two checks for work.
const POLL: Duration = Duration::from_millis(250);

/// The delay after a round has failed, in microseconds.
const ROUND_RETRY_US: u64 = 1_000_000;

/// The delay after a compaction or a step of an erasure has failed, in microseconds.
const UPKEEP_RETRY_US: u64 = 10_000_000;

/// The interval of sweeps without a known reason, in microseconds. A replaced archiver may leave files too.
const SWEEP_EVERY_US: u64 = 3_600_000_000;

/// The number of images that a file's writer gets at a time.
const WRITE_IMAGES: usize = 4_096;

/// What an archiver needs of the cluster.
pub trait Cluster: Send + Sync {
    /// Reads the monotonic clock and cluster time.
    fn now(&self) -> Now;

    /// A random number.
    fn random(&self) -> u64;

    /// The present catalog.
    fn catalog(&self) -> Arc<Catalog>;

    /// A map as the partitions of this node know it.
    fn map(&self, map: MapId) -> Option<Arc<MapView>>;

    /// The bytes of the rows of all maps, on all nodes.
    fn row_bytes(&self) -> u64;

    /// Waits until the catalog is no longer `seen`, but at most for `timeout`.
    fn wait<'a>(&'a self, seen: &'a Arc<Catalog>, timeout: Duration) -> HostFuture<'a, ()>;

    /// Changes the catalog.
    fn propose(&self, command: Command) -> HostFuture<'_, ()>;

    /// Runs queries at the primaries of their partitions. Returns the results in the same order.
    fn pull(&self, queries: Vec<(PartitionId, PageQuery)>) -> HostFuture<'_, Vec<Result<Page>>>;

    /// Runs releases at the primaries of their partitions. Returns the first error, after all have been tried.
    fn release(&self, releases: Vec<(PartitionId, Release)>) -> HostFuture<'_, ()>;
}

/// The sizes that bound an archiver's memory and the length of its steps, in bytes.
#[derive(Clone, Copy, Debug)]
pub struct Sizes {
    /// The rows of one round, as they are packed in memory.
    pub round_bytes: usize,
    /// A file, which is kept in memory until it is complete.
    pub file_bytes: u64,
    /// A run that is this large is no longer compacted.
    pub run_bytes: u64,
}

impl Default for Sizes {
    fn default() -> Self {
        Sizes { round_bytes: 32 << 20, file_bytes: 32 << 20, run_bytes: 128 << 20 }
    }
}

/// The writer of one map's archive.
pub struct Archiver {
    cluster: Arc<dyn Cluster>,
    store: Arc<dyn Store>,
    map: MapId,
    sizes: Sizes,
    /// The latest manifest that it has read or committed, if that is this cluster's.
    manifest: Option<Arc<Manifest>>,
    /// The number of the last request that it is working on, and the progress of that.
    request: Option<(u64, Flush)>,
    erasure: Option<Erasure>,
    /// The queued labels of each partition, as of its last page.
    queued: BTreeMap<PartitionId, QueueCounts>,
    /// What it has to tell the catalog, and what it has told.
    report: ArchiveReport,
    reported: Option<ArchiveReport>,
    /// Whether the last round has left rows to the next.
    has_backlog: bool,
    /// The fewest bytes that the cluster's rows have had since the last round.
    least_row_bytes: u64,
    /// The times of the last round, and at which other work is next due, on the monotonic clock.
    last_round_us: Option<u64>,
    upkeep_due_us: u64,
    sweep_due_us: u64,
}

/// The definitions and the time with which one step works.
struct Step {
    catalog: Arc<Catalog>,
    view: Arc<MapView>,
    now: Timestamp,
}

impl Archiver {
    /// An archiver for a map whose archive is in `store`. It must be replaced when the archive moves.
    pub fn new(cluster: Arc<dyn Cluster>, store: Arc<dyn Store>, map: MapId, sizes: Sizes) -> Self {
        Archiver {
            cluster,
            store,
            map,
            sizes,
            manifest: None,
            request: None,
            erasure: None,
            queued: BTreeMap::new(),
            report: ArchiveReport::default(),
            reported: None,
            has_backlog: false,
            least_row_bytes: u64::MAX,
            last_round_us: None,
            upkeep_due_us: 0,
            sweep_due_us: 0,
        }
    }

    /// Archives the map until the future is dropped, or the node shuts down.
    pub async fn run(mut self) {
        loop {
            let catalog = self.cluster.catalog();
            let has_worked = match self.begin_step(&catalog) {
                Some(step) => self.work(&step).await,
                None => false,
            };
            if !has_worked && self.cluster.wait(&catalog, POLL).await.is_err() {
                return;
            }
        }
    }

    /// `None` while the node's partitions lag behind the catalog, the map is being restored, or the time is
    /// unknown.
    fn begin_step(&self, catalog: &Arc<Catalog>) -> Option<Step> {
        let view = self.cluster.map(self.map)?;
        let is_restoring = catalog.restoring.as_ref().is_some_and(|restore| restore.fills(self.map));
        if is_restoring || view.map.archive.is_none() || catalog.map_by_id(self.map) != Some(&view.map) {
            return None;
        }
        Some(Step { catalog: catalog.clone(), view, now: self.cluster.now().wall.known().ok()? })
    }

    /// Does what is due. Returns whether there was anything.
    async fn work(&mut self, step: &Step) -> bool {
        let erasing = self.follow_erasures(step);
        let is_round_due = self.is_round_due(step);
        if is_round_due {
            let outcome = self.round(step).await;
            let has_succeeded = outcome.is_ok();
            self.end_round(outcome);
            self.send_report(step).await;
            if !has_succeeded {
                return false;
            }
        }

        // Rounds come first, because memory fills while they wait. But a backlog must not keep an erasure
        // from ending, nor leave ever more runs in one day.
        let mut has_kept_up = false;
        if self.report.error.is_none() && self.cluster.now().mono_us >= self.upkeep_due_us {
            match self.upkeep(step, erasing.as_deref()).await {
                Ok(has_worked) => {
                    has_kept_up = has_worked;
                    self.report.warning = None;
                }
                Err(error) => {
                    if let Some(job) = &erasing {
                        let stall = Command::Job(job.id, JobChange::Stall(error.to_string()), step.now);
                        drop(self.cluster.propose(stall).await);
                    }
                    self.report.warning = Some(error);
                    self.upkeep_due_us = self.cluster.now().mono_us + UPKEEP_RETRY_US;
                    self.sweep_due_us = 0;
                }
            }
        }

        self.send_report(step).await;
        is_round_due || has_kept_up
    }

    /// Returns the erasure that waits for this archive, if any, and begins it if it is new.
    fn follow_erasures(&mut self, step: &Step) -> Option<Arc<Job>> {
        let is_waiting = |job: &&Arc<Job>| {
            job.map == self.map && job.stage == JobStage::EraseArchive && !job.state.is_over()
        };
        let Some(job) = step.catalog.jobs().find(is_waiting) else {
            self.erasure = None;
            return None;
        };

        if self.erasure.as_ref().is_none_or(|erasure| (erasure.job, erasure.round) != (job.id, job.round)) {
            self.erasure = Some(Erasure::new(job, step.catalog.partition_count));
            self.sweep_due_us = 0;
        }
        Some(job.clone())
    }

    fn is_round_due(&mut self, step: &Step) -> bool {
        let Some(last_round_us) = self.last_round_us else { return true };
        let waited_us = self.cluster.now().mono_us.saturating_sub(last_round_us);

        if step.catalog.archive_state(self.map).requested > self.report.answered {
            return true;
        }
        if self.report.error.is_some() {
            return waited_us >= ROUND_RETRY_US;
        }

        // A bulk load would fill the nodes long before the interval has passed.
        let row_bytes = self.cluster.row_bytes();
        self.least_row_bytes = self.least_row_bytes.min(row_bytes);
        let has_grown = row_bytes - self.least_row_bytes >= self.sizes.round_bytes as u64;

        let is_flushing = self.erasure.as_ref().is_some_and(|erasure| !erasure.flush.is_done());
        self.has_backlog
            || has_grown
            || is_flushing
            || waited_us / 1_000 >= step.view.map.archive_interval_ms()
    }

    /// Archives the next rows of all partitions, and lets them leave memory.
    async fn round(&mut self, step: &Step) -> Result<()> {
        let state = step.catalog.archive_state(self.map);
        self.report.answered = self.report.answered.max(state.answered);
        if self.request.is_none() && state.requested > self.report.answered {
            self.request = Some((state.requested, Flush::new(step.catalog.partition_count)));
        }
        let request = if self.request.is_some() { state.request } else { ArchiveRequest::default() };

        let mut latest = load(&*self.store, &step.catalog, &step.view).await?;
        if request.continues || self.cluster.now().mono_us >= self.sweep_due_us {
            latest = self.sweep(step, &latest, request.continues).await?;
        }
        let mut next = self.successor(step, &latest)?;
        next.give_up(|file| request.discards.contains(&file.path));

        // A partition that is down does not hold up the others.
        let (pages, failure) = self.pull(step, &next).await?;
        round::raise_watermarks(&mut next, &pages);
        let additions = round::additions(&self.store, &step.view, &next, &pages, step.now).await?;

        // From here to the end of the commit, a failure may leave files behind.
        let sweep_due_us = std::mem::take(&mut self.sweep_due_us);
        let output = self.output(step, &next);
        let mut written = Vec::new();
        for ((table, day), images) in additions.runs {
            let mut run = output.run(table, day, step.now);
            for chunk in images.chunks(WRITE_IMAGES) {
                run.push(chunk.to_vec()).await?;
            }
            written.extend(run.finish().await?);
        }

        let newest = written.iter().filter_map(|file| file.latest.event).max();
        next.newest = next.newest.max(newest.map(|time| time.min(step.now)));
        next.files.extend_from_slice(&written);
        if let Some(keep_ms) = step.view.map.require_archive()?.settings.keep_ms {
            let old_days = next.old_days(keep_ms, step.now);
            next.give_up(|file| old_days.contains(&file.day));
        }

        // The logs of the partitions also grow by the writes to other maps, which need no commit.
        let has_items = pages.values().any(|page| !page.items.is_empty());
        let has_restarted = next.watermarks.iter().any(|(partition, watermark)| {
            latest.watermarks.get(partition).is_none_or(|old| old.generation != watermark.generation)
        });
        if Mutant::ReleasesBeforeCommit.is_on() {
            self.manifest = Some(Arc::new(next.clone()));
            self.release(step, &pages, round::Repeats::new()).await?;
        }
        if has_items || has_restarted || next.files != latest.files {
            self.commit(&latest, next, &written).await?;
        } else {
            self.adopt(latest);
        }
        self.sweep_due_us = sweep_due_us;

        self.has_backlog = pages.values().any(|page| !page.is_complete());
        self.release(step, &pages, additions.repeats).await?;
        self.follow_labels(step, &pages).await;

        if let Some((_, flush)) = &mut self.request {
            flush.advance(&pages);
        }
        if let Some(erasure) = &mut self.erasure {
            // The original of a repeat may come from a file that is yet to be erased from.
            if erasure.flush.is_done() && !additions.has_archived_values {
                erasure.clean.extend(written.into_iter().map(|file| file.path));
            }
            erasure.flush.advance(&pages);
        }
        failure.map_or(Ok(()), Err)
    }

    /// Counts the queued labels, and starts a recall if any wait and the map has none (protocol rule 120).
    async fn follow_labels(&mut self, step: &Step, pages: &Pages) {
        self.queued.extend(pages.iter().map(|(partition, page)| (*partition, page.queued)));
        let mut total = QueueCounts::default();
        for counts in self.queued.values() {
            total += *counts;
        }
        self.report.labels = QueuedLabels { waiting: total.waiting, failed: total.failed };

        // If no recall can start now, as during an erasure, a later round tries again.
        if total.needs_recall()
            && step.catalog.unfinished_recall(self.map).is_none()
            && let Ok(recall) = step.catalog.new_recall(&step.view.map, total.waiting, step.now)
        {
            drop(self.cluster.propose(Command::StartJob(recall)).await);
        }
    }

    /// Notes the outcome of a round, and answers the request that it has fulfilled or failed.
    fn end_round(&mut self, outcome: Result<()>) {
        // A conflict means that the map has changed, or another archiver has committed. The next round starts
        // from there, and no reader needs to know.
        let is_outdated = outcome.as_ref().is_err_and(|error| error.class == Class::Conflict);
        let is_failure = outcome.is_err() && !is_outdated;
        if let Some((number, flush)) = self.request.take_if(|(_, flush)| is_failure || flush.is_done()) {
            self.report.answered = number;
            if flush.is_done() {
                self.report.fulfilled = number;
            }
        }
        if is_outdated {
            self.has_backlog = true;
        } else {
            self.report.error = outcome.err();
        }

        self.last_round_us = Some(self.cluster.now().mono_us);
        self.least_row_bytes = self.cluster.row_bytes();
    }

    /// The manifest that follows `latest`, as yet with the same files.
    fn successor(&self, step: &Step, latest: &Manifest) -> Result<Manifest> {
        check_owner(latest, &step.catalog, &step.view)?;

        let schema = step.view.map.schema().map(|schema| schema.id()).unwrap_or_default();
        if schema < latest.schema {
            return Err(Error::unavailable("this node does not know the map's latest definition yet"));
        }
        Ok(Manifest { number: latest.number + 1, schema, ..latest.clone() })
    }

    fn output<'a>(&'a self, step: &'a Step, next: &Manifest) -> Output<'a> {
        Output {
            store: &self.store,
            view: &step.view,
            commit: next.number,
            attempt: self.cluster.random(),
            file_bytes: self.sizes.file_bytes,
        }
    }

    /// Pulls a page from every partition. Returns those that have come, and the first error of the others.
    async fn pull(&self, step: &Step, next: &Manifest) -> Result<(Pages, Option<Error>)> {
        let since = step.view.map.require_archive()?.since;
        let mut pages = Pages::new();
        let mut failure = None;

        let mut asked: Vec<_> = (0..step.catalog.partition_count).map(PartitionId).collect();
        let mut max_bytes = self.sizes.round_bytes / asked.len();
        loop {
            let query = |partition: &PartitionId| {
                let after = next.watermarks.get(partition).copied();
                (*partition, PageQuery { map: self.map, since, schema: next.schema, after, max_bytes })
            };
            let results = self.cluster.pull(asked.iter().map(query).collect()).await?;
            for (partition, result) in asked.into_iter().zip(results) {
                match result {
                    Ok(page) => drop(pages.insert(partition, page)),
                    Err(error) => failure = failure.or(Some(error)),
                }
            }

            // If a few partitions have most of the rows, they get the memory that the others have left.
            let complete = pages.values().filter(|page| page.is_complete());
            let used: usize = complete.flat_map(|page| &page.items).map(Item::size).sum();
            asked = pages.iter().filter(|(_, page)| !page.is_complete()).map(|(id, _)| *id).collect();
            match self.sizes.round_bytes.saturating_sub(used).checked_div(asked.len()) {
                Some(share) if share > 4 * max_bytes => max_bytes = share,
                _ => return Ok((pages, failure)),
            }
        }
    }

    /// Makes `next` the state of the archive, and deletes the files that it no longer has: those of `latest`,
    /// and those that were `written` for it.
    async fn commit(
        &mut self,
        latest: &Manifest,
        next: Manifest,
        written: &[DataFile],
    ) -> Result<Arc<Manifest>> {
        let next = Arc::new(next);
        self.store.create_manifest(next.clone()).await?;
        let is_latest = self.store.latest_manifest().await?.as_ref() == Some(&next);
        if !is_latest && !Mutant::TrustsCreatedManifest.is_on() {
            return Err(Error::conflict("another archiver has written the archive meanwhile"));
        }
        self.adopt(next.clone());

        let kept: BTreeSet<&str> = next.files.iter().map(|file| file.path.as_str()).collect();
        for file in latest.files.iter().chain(written) {
            if !kept.contains(file.path.as_str()) {
                self.store.remove(&file.path).await?;
            }
        }
        Ok(next)
    }

    fn adopt(&mut self, manifest: Arc<Manifest>) {
        self.report.commit = manifest.number;
        self.report.summary = manifest.summary();
        self.manifest = Some(manifest);
    }

    /// Lets the partitions of these pages free what the committed manifest has.
    async fn release(&self, step: &Step, pages: &Pages, mut repeats: round::Repeats) -> Result<()> {
        let Some(manifest) = &self.manifest else { return Ok(()) };
        let map = &step.view.map;
        let oldest_kept = match (manifest.newest, map.expiry.ttl_ms) {
            (Some(newest), Some(ttl_ms)) => Some(before(newest, ttl_ms)),
            _ => None,
        };

        let mut releases = Vec::new();
        for partition in pages.keys() {
            let Some(&watermark) = manifest.watermarks.get(partition) else { continue };
            let release = Release {
                map: map.id,
                since: map.require_archive()?.since,
                schema: map.schema().map(|schema| schema.id()).unwrap_or_default(),
                watermark,
                now: step.now,
                oldest_kept,
                repeats: repeats.remove(partition).unwrap_or_default(),
            };
            releases.push((*partition, release));
        }
        self.cluster.release(releases).await
    }

    /// Commits the files of `latest` again, which takes the number for which failed steps have written theirs,
    /// and deletes those. With `continues`, that commit makes this cluster the owner. Returns its manifest.
    async fn sweep(&mut self, step: &Step, latest: &Manifest, continues: bool) -> Result<Arc<Manifest>> {
        let owner = step.catalog.archive_owner(&step.view.map)?;
        let next = if continues && latest.owner != owner {
            self.successor(step, &latest.taken_over(owner))?
        } else {
            self.successor(step, latest)?
        };
        let manifest = self.commit(latest, next, &[]).await?;

        let listed: BTreeSet<&str> = manifest.files.iter().map(|file| file.path.as_str()).collect();
        for path in self.store.list().await? {
            let is_decided = DataFile::commit_of(&path).is_some_and(|commit| commit <= manifest.number)
                || Mutant::SweepsUndecidedFiles.is_on();
            if is_decided && !listed.contains(path.as_str()) {
                self.store.remove(&path).await?;
            }
        }

        self.sweep_due_us = self.cluster.now().mono_us + SWEEP_EVERY_US;
        Ok(manifest)
    }

    /// Takes the urgent compactions, and then one step of an erasure or one other compaction. Returns whether
    /// there was anything to do.
    async fn upkeep(&mut self, step: &Step, erasing: Option<&Job>) -> Result<bool> {
        let Some(manifest) = &self.manifest else { return Ok(false) };
        let mut due = compaction::due(manifest, &self.sizes, step.now);

        // The result of a compaction would have to be checked for the erased entities again.
        let urgent = due.partition_point(|compaction| compaction.is_urgent);
        let may_wait = self.has_backlog || erasing.is_some();
        due.truncate(if may_wait { urgent } else { urgent.max(1) });
        for compaction in &due {
            self.compact(step, compaction).await?;
        }

        match erasing {
            Some(job) => self.erase_next(step, job).await,
            None => Ok(!due.is_empty()),
        }
    }

    async fn compact(&mut self, step: &Step, Compaction { files, .. }: &Compaction) -> Result<()> {
        let latest = load(&*self.store, &step.catalog, &step.view).await?;
        let next = self.successor(step, &latest)?;

        // Another archiver has been at work, so the choice is outdated.
        if !files.iter().all(|file| latest.has(&file.path)) {
            self.adopt(latest);
            return Ok(());
        }

        let merged = self.output(step, &next).rewrite(files, |image| Ok(Some(image))).await?;
        self.replace(&latest, next, files, &merged).await
    }

    /// Commits `next` with some files in place of others.
    async fn replace(
        &mut self,
        latest: &Manifest,
        mut next: Manifest,
        old: &[DataFile],
        new: &[DataFile],
    ) -> Result<()> {
        next.files.retain(|file| !old.contains(file));
        next.files.extend_from_slice(new);
        self.commit(latest, next, new).await.map(drop)
    }

    /// Erases the entities of a job from one more file, or ends the job's stage. Returns `false` while it has
    /// to wait for a round.
    async fn erase_next(&mut self, step: &Step, job: &Job) -> Result<bool> {
        let latest = load(&*self.store, &step.catalog, &step.view).await?;
        let next = self.successor(step, &latest)?;
        let Some(erasure) = self.erasure.as_ref().filter(|erasure| erasure.flush.is_done()) else {
            return Ok(false);
        };

        let Some(file) = erasure.next_file(&latest) else {
            // The files that a failed step has left may have the entities too. The next round sweeps them.
            if self.cluster.now().mono_us >= self.sweep_due_us {
                self.has_backlog = true;
                return Ok(false);
            }

            let report = erasure.report(step.catalog.partition_count, step.now);
            return self.cluster.propose(report).await.map(|()| true);
        };

        let mut clean = vec![file.path.clone()];
        let mut erased = 0;
        if let Some(rewritten) = erase(&self.output(step, &next), job, file).await? {
            self.replace(&latest, next, std::slice::from_ref(file), &rewritten.files).await?;
            clean = rewritten.files.into_iter().map(|file| file.path).collect();
            erased = rewritten.erased;
        }

        if let Some(erasure) = &mut self.erasure {
            erasure.clean.extend(clean);
            erasure.erased += erased;
        }
        Ok(true)
    }

    /// Tells the catalog what has changed since the last report. If that fails, the next step tries again.
    async fn send_report(&mut self, step: &Step) {
        let Some(archive) = &step.view.map.archive else { return };
        if self.reported.as_ref() == Some(&self.report) {
            return;
        }

        let change = ArchiveChange::Report(Box::new(self.report.clone()));
        if self
            .cluster
            .propose(Command::Archive { map: self.map, since: archive.since, change })
            .await
            .is_ok()
        {
            self.reported = Some(self.report.clone());
        }
    }
}
