//! The main loop of a file source, a connector that reads the files of a directory or a bucket into a map.
//!
//! A file is read as a *split*, an ordered sequence of records, which is opened and closed by a change of the
//! catalog, the cluster's replicated metadata. The splits are read one after another, or *merged* by event
//! time. Each round of the loop has four steps:
//!
//! 1. List the files, and *plan*: match them with the [`Registry`] of known files, to find those with unread
//!    records.
//! 2. Close the splits that are done, and open splits for waiting files.
//! 3. Publish the warnings in the source's status.
//! 4. Let the [`Feed`] read the open splits until the next listing is due.
//!
//! The task keeps no durable state of its own. After any failure, a new one starts from the catalog and from
//! the *watermarks*, the offsets up to which each partition has applied each split.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use embergrid_api::resource::source::Start;
use embergrid_catalog::{MAX_SPLITS, Seek, Split, SplitChange};
use embergrid_types::{Class, Error, Offset, Result};

use super::{
    admission::{FirstEvents, is_readable},
    blocking,
    feed::{Feed, Round},
    file_checkpoint::Extent,
    input::Input,
    listing::{File, Listing},
    plan::{Kinship, Losses, Plan, Waiting, plan},
    reader::{Reader, SAMPLE_BYTES},
    registry::Registry,
    warnings::{Finding, Warnings},
};
use crate::{
    fault::{Fallible, Fault},
    source::{MergeWriter, Positions, SourceTask},
};

/// The time between two listings is at least this many times the duration of one.
const PAUSE_PER_LISTING: u64 = 10;

pub(super) struct FileTask<'a> {
    task: &'a SourceTask,
    input: Input,
    registry: Registry,
    feed: Feed,
    /// Whether the task has decided whether the feed merges.
    is_order_chosen: bool,
    first_events: FirstEvents,
    warnings: Warnings,
    /// The last listing.
    listing: Arc<Listing>,
    /// The monotonic time at which that listing began.
    listed_us: u64,
    /// The duration of that listing.
    listing_us: u64,
    /// The time to read or pause until the next listing.
    interval_us: u64,
    /// The files that wait for a split, other than bad ones.
    waiting: Vec<Waiting>,
    /// The status's count of overwritten events, as of the last round.
    overwrites: u64,
}

impl<'a> FileTask<'a> {
    pub(super) fn new(task: &'a SourceTask) -> Fallible<Self> {
        Ok(FileTask {
            task,
            input: Input::new(&task.definition)?,
            registry: Registry::new(&task.source().finished).ok_or_else(|| foreign_position(task))?,
            feed: Feed::default(),
            // Files of changes, in an envelope such as Debezium's, are never merged: a removal could overtake
            // its row in an earlier file.
            is_order_chosen: !task.definition.merges() || task.definition.entry.spec.envelope.is_some(),
            first_events: FirstEvents::default(),
            warnings: Warnings::default(),
            listing: Arc::default(),
            listed_us: 0,
            listing_us: 0,
            interval_us: 0,
            waiting: Vec::new(),
            overwrites: task.status.observed().overwrites,
        })
    }

    /// Runs the source. Returns `Ok` if it has to start again from the catalog.
    pub(super) async fn run(mut self) -> Fallible<()> {
        // The source counts as behind until a listing shows otherwise, since listings may keep failing.
        self.task.status.update(|observed| {
            observed.behind_since_us.get_or_insert(self.task.mono_us());
        });

        // A seek is a request to position the source: it is new or was reset, or the user has resumed it with
        // `--skip`.
        match self.task.seek() {
            Some(Seek::To(start)) => self.start(start).await?,
            Some(Seek::Skip) => return self.skip().await,
            None => {}
        }
        self.open_splits().await?;

        // A proposal of an earlier task may still commit, and change the splits behind this task's back. The
        // loop then ends, and the next task starts from the catalog again.
        while self.task.source().splits.keys().eq(self.feed.splits()) {
            let Plan { waiting, mut findings, .. } = self.survey(Losses::Report).await?;
            self.task.status.connected();
            findings.extend(self.vanished());
            if self.check_reordered() {
                findings.push(Finding::Reordered);
            }

            self.waiting = waiting;
            self.waiting.retain(|waiting| !self.input.inspector.is_set_aside(&waiting.file));
            self.choose_order().await?;
            self.change_splits(&mut findings).await?;

            self.publish_warnings(findings);
            self.read().await?;
        }
        Ok(())
    }

    /// Commits the initial position of a new or reset source.
    async fn start(&mut self, start: Start) -> Fallible<()> {
        match start {
            Start::Earliest => {}
            Start::Latest => {
                // The present files are registered as read. An unfinished or invalid file is left out, and so
                // is read in full once it can be.
                self.list().await?;
                let files: Vec<_> = self.listing.files.iter().filter(|file| file.is_wanted).collect();
                for file in files {
                    match self.input.last_offset(file).await {
                        Ok(Some(end)) => {
                            self.registry.add(file, end, Extent::at_end(file, end));
                        }
                        Ok(None) => {}
                        Err(error) if error.class == Class::Invalid => {}
                        Err(error) => return Err(error.into()),
                    }
                }
            }
            Start::At(_) => {
                let name = &self.task.definition.entry.connector.name;
                let hint = format!("run `embergrid connector reset {name} --to earliest`, or `--to latest`");
                return Err(Fault::Fatal(Error::invalid("a file source cannot start at a time").hint(hint)));
            }
        }

        self.task.change_splits(self.registry.start(self.task.now().0)).await?;
        Ok(())
    }

    /// Carries out `resume --skip`: gives up the files that are lost or have changed, and the records whose
    /// watermarks are lost.
    async fn skip(&mut self) -> Fallible<()> {
        let mut skip = Vec::new();
        for (id, split) in self.task.splits() {
            let Positions { kept, furthest } = self.task.positions(id, &split).await?;
            self.registry.track(id, &split, kept, furthest).ok_or_else(|| foreign_position(self.task))?;
            skip.push((id, kept));
        }

        self.survey(Losses::Accept).await?;
        self.task.change_splits(SplitChange { skip, ..self.registry.checkpoint() }).await?;
        Ok(())
    }

    /// Makes a new listing, and sets the time until the next one.
    async fn list(&mut self) -> Fallible<()> {
        // A log with unread records must stay open even if it has been deleted.
        let file_checkpoints = self.registry.entries.values().map(|entry| entry.file_checkpoint);
        let read_versions: BTreeSet<_> = file_checkpoints
            .filter(|file_checkpoint| file_checkpoint.extent != Extent::Unread)
            .map(|file_checkpoint| file_checkpoint.version)
            .collect();
        let is_unread = |file: &&Arc<File>| {
            !read_versions.contains(&file.version) && !self.input.inspector.is_set_aside(file)
        };
        let unread = self.listing.files.iter().filter(is_unread).map(|file| file.id).collect();

        self.listed_us = self.task.mono_us();
        self.listing = Arc::new(self.input.list(unread, self.listed_us).await?);

        // The shorter of the last two durations counts, so that one slow listing, which has met many new
        // files, does not delay the next.
        let earlier_us = std::mem::replace(&mut self.listing_us, self.task.mono_us() - self.listed_us);
        self.interval_us = (earlier_us.min(self.listing_us) * PAUSE_PER_LISTING).max(self.input.poll_us());
        Ok(())
    }

    /// Lists and plans. If a known file is missing, it does so again after a pause, because a listing can
    /// miss a file that is being renamed.
    async fn survey(&mut self, losses: Losses) -> Fallible<Plan> {
        let first = self.plan(losses).await?;
        if !first.is_in_doubt {
            return Ok(first);
        }

        tokio::time::sleep(Duration::from_micros(self.input.poll_us() / 4)).await;
        let mut second = self.plan(losses).await?;
        second.findings.extend(first.findings);
        Ok(second)
    }

    async fn plan(&mut self, losses: Losses) -> Fallible<Plan> {
        self.list().await?;

        // Planning reads files to compute checksums, so the registry moves to a blocking thread and back.
        let mut registry = std::mem::take(&mut self.registry);
        let mut inspector = self.input.inspector.clone();
        let listing = self.listing.clone();
        let now_us = self.listed_us;

        let (planned, registry) =
            blocking(move || Ok((plan(&mut registry, &listing, &mut inspector, losses, now_us), registry)))
                .await?;
        self.registry = registry;
        self.feed.synchronize(&mut self.registry);
        Ok(planned)
    }

    /// The files that waited in the round before, and have gone.
    fn vanished(&self) -> Vec<Finding> {
        let fingerprints: BTreeSet<_> = self.listing.files.iter().map(|file| file.fingerprint).collect();
        let gone = self.waiting.iter().filter(|waiting| !fingerprints.contains(&waiting.file.fingerprint));
        gone.map(|waiting| Finding::Vanished(waiting.file.name.clone())).collect()
    }

    /// Returns whether the merge may have swapped two versions of a row since the last call.
    ///
    /// That cannot be prevented: records have no version, and the names of files that are written side by
    /// side do not tell which is newer.
    fn check_reordered(&mut self) -> bool {
        let Some(merge) = &self.feed.merge else { return false };
        let before = std::mem::replace(&mut self.overwrites, self.task.status.observed().overwrites);
        merge.has_interleaved && self.overwrites > before
    }

    /// Decides by the first readable file whether to merge the files by event time. The files of a Parquet
    /// sink are not merged, because together they are one ordered log of changes.
    async fn choose_order(&mut self) -> Result<()> {
        if self.is_order_chosen {
            return Ok(());
        }

        let files: Vec<_> =
            self.listing.files.iter().filter(|file| !self.input.inspector.is_set_aside(file)).collect();
        for file in files {
            match self.input.open(file, &file.name, SAMPLE_BYTES).await {
                Ok(reader) => {
                    let is_change_log = matches!(reader, Reader::Parquet(parquet) if parquet.is_change_log());
                    if !is_change_log {
                        self.feed.merge_by(self.task.merge());
                    }
                    self.is_order_chosen = true;
                    break;
                }
                Err(error) => self.input.set_aside(file, error)?,
            }
        }
        Ok(())
    }

    /// Closes the splits that are done and opens new ones, in one change of the catalog.
    async fn change_splits(&mut self, findings: &mut Vec<Finding>) -> Fallible<()> {
        let mut change = self.registry.checkpoint();
        for id in &change.close {
            self.feed.close(*id);
        }
        change.open = self.admit(findings).await?;

        if change != SplitChange::default() {
            self.task.change_splits(change).await?;
            self.open_splits().await?;
        }

        // If files are left without a split, a merge must not pass their first event.
        let is_crowded = !self.waiting.is_empty() && self.feed.splits().len() == MAX_SPLITS;
        let mut horizon = None;
        if is_crowded {
            findings.push(Finding::Crowded);
            horizon = self.first_events.earliest(&self.waiting);
        }
        if !self.feed.hold_back(&self.registry, horizon) {
            findings.push(Finding::Overtaken);
        }
        Ok(())
    }

    /// Takes the next waiting files, and returns the splits to open for them.
    async fn admit(&mut self, findings: &mut Vec<Finding>) -> Result<Vec<Split>> {
        let free = MAX_SPLITS - self.feed.splits().len();
        // If not all waiting files fit into a merge, those with the earliest events go first.
        if let Some(merge) = &self.feed.merge
            && self.waiting.len() > free
        {
            self.first_events.sort(&mut self.waiting, &self.input, merge).await?;
        }

        // Checking a file takes time, so admission is limited to one interval. But a merge needs all files
        // that fit before it reads on.
        let until_us =
            if self.feed.merge.is_some() { u64::MAX } else { self.task.mono_us() + self.interval_us };
        let mut splits = Vec::new();
        let mut waiting = std::mem::take(&mut self.waiting).into_iter();
        while splits.len() < free
            && self.task.mono_us() < until_us
            && let Some(Waiting { file, kinship }) = waiting.next()
        {
            let key = match kinship {
                Kinship::Known(key) => key,
                Kinship::Alike | Kinship::New => {
                    if !is_readable(&self.input, &file).await? {
                        continue;
                    }
                    self.registry.add(&file, Offset::ZERO, Extent::Unread)
                }
            };
            if kinship == Kinship::Alike {
                findings.push(Finding::Alike(file.name.clone()));
            }
            if let Some(split) = self.registry.split(key) {
                splits.push(split);
            }
        }
        self.waiting = waiting.collect();
        Ok(splits)
    }

    /// Opens the catalog's splits that the feed does not have yet. Split ids only increase.
    async fn open_splits(&mut self) -> Fallible<()> {
        let last = self.feed.splits().max().copied();
        for (id, split) in self.task.source().splits.clone() {
            if Some(id) > last {
                let writer = self.task.open(id, &split).await?;
                let key = self.registry.track(id, &split, writer.start(), writer.furthest());
                self.feed.open(key.ok_or_else(|| foreign_position(self.task))?, writer);
            }
        }
        Ok(())
    }

    /// Reads until the next listing is due, and pauses if there was nothing to read.
    async fn read(&mut self) -> Result<()> {
        self.publish_lag();

        let task = self.task;
        let listed_us = self.listed_us;
        let until_us = self.task.mono_us() + self.interval_us;
        let mut round = Round {
            task,
            input: &self.input,
            registry: &mut self.registry,
            listing: &self.listing,
            listed_us,
            until_us,
        };
        let has_read = self.feed.read(&mut round).await?;
        self.publish_lag();

        if !has_read {
            // The pause ends early if the merge holds an event that is due sooner.
            let due_us = self.feed.merge.as_ref().and_then(MergeWriter::deadline_us).unwrap_or(until_us);
            let pause_us = due_us.min(until_us).saturating_sub(task.mono_us());
            tokio::time::sleep(Duration::from_micros(pause_us)).await;
        }
        Ok(())
    }

    fn publish_lag(&self) {
        let open_bytes = self.feed.lag(&self.registry, &self.input);
        let waiting_bytes: u64 = self.waiting.iter().map(|waiting| waiting.file.size).sum();
        let bytes = open_bytes + waiting_bytes;

        self.task.status.update(|observed| {
            observed.lag.bytes = Some(bytes);
            if bytes == 0 && !self.feed.is_holding() {
                observed.catch_up();
            } else {
                observed.behind_since_us.get_or_insert(self.task.mono_us());
            }
        });
    }

    fn publish_warnings(&mut self, mut findings: Vec<Finding>) {
        let source = &self.task.definition.entry;
        let now_us = self.task.mono_us();
        let listing = &self.listing;

        findings.extend(self.input.inspector.findings());
        findings.extend(listing.faults.iter().map(|(name, error)| Finding::bad(name, error)));
        findings.extend(listing.tails.iter().map(|(name, start)| Finding::Tail(name.clone(), *start)));
        if !listing.has_match && listing.faults.is_empty() {
            findings.push(Finding::NoMatch);
        }

        for event in self.warnings.observe(findings, now_us) {
            tracing::warn!(connector = source.connector.name, "{}", event.text(source));
        }
        for (kind, texts) in self.warnings.texts(source, now_us) {
            self.task.status.warn(kind, texts);
        }
    }
}

/// The fault for a split or a checkpoint in the catalog that no file source has written.
fn foreign_position(task: &SourceTask) -> Fault {
    let hint =
        format!("run `embergrid connector reset {} --to earliest`", task.definition.entry.connector.name);
    Fault::Fatal(Error::conflict("the source has a position that is not that of a file").hint(hint))
}
