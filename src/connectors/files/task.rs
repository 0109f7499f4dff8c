//! The task of a file source: it lists, plans, changes its splits and reads, in rounds.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use embergrid_api::resource::source::Start;
use embergrid_catalog::{MAX_SPLITS, Seek, Split, SplitChange};
use embergrid_types::{Class, Error, Offset, Result};

use super::{
    admission::{FirstEvents, is_readable},
    blocking,
    feed::{Feed, Round},
    input::Input,
    listing::{File, Listing},
    mark::Extent,
    plan::{Losses, Origin, Plan, Waiting, plan},
    reader::{Reader, SAMPLE_BYTES},
    registry::Registry,
    warnings::{Finding, Warnings},
};
use crate::{
    fault::{Fallible, Fault},
    source::{MergeWriter, Positions, SourceTask},
};

/// The time between two listings is at least so many times as long as one takes.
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
    /// The last listing, with its time and its duration.
    listing: Arc<Listing>,
    listed_us: u64,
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
            // Files of changes are one log: in a merge, a removal could overtake its row in an earlier file.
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

    pub(super) async fn run(mut self) -> Fallible<()> {
        // It cannot know that it has caught up while listings fail.
        self.task.status.update(|observed| _ = observed.behind_since_us.get_or_insert(self.task.mono_us()));
        match self.task.seek() {
            Some(Seek::To(start)) => self.start(start).await?,
            Some(Seek::Skip) => return self.skip().await,
            None => {}
        }
        self.open_splits().await?;
        // A proposal of an earlier task may still commit. The next task then starts from the catalog again.
        while self.task.source().splits.keys().eq(self.feed.splits()) {
            let Plan { waiting, mut findings, .. } = self.survey(Losses::Report).await?;
            self.task.status.connected();
            findings.extend(self.vanished());
            findings.extend(self.reordered());
            self.waiting = waiting;
            self.waiting.retain(|waiting| !self.input.inspector.is_set_aside(&waiting.file));
            self.choose_order().await?;
            self.change_splits(&mut findings).await?;
            self.publish_warnings(findings);
            self.read().await?;
        }
        Ok(())
    }

    async fn start(&mut self, start: Start) -> Fallible<()> {
        match start {
            Start::Earliest => {}
            Start::Latest => {
                self.list().await?;
                let files = Vec::from_iter(self.listing.files.iter().filter(|file| file.is_wanted));
                for file in files {
                    match self.input.last_offset(file).await {
                        Ok(Some(end)) => _ = self.registry.add(file, end, Extent::at_end(file, end)),
                        Err(error) if error.class != Class::Invalid => return Err(error.into()),
                        _ => {}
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

    /// Gives up the files that are lost or have changed, and the records whose watermarks are lost.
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

    async fn list(&mut self) -> Fallible<()> {
        let marks = self.registry.entries.values().map(|entry| entry.mark);
        let read: BTreeSet<_> =
            marks.filter(|mark| mark.extent != Extent::Unread).map(|mark| mark.version).collect();
        let is_unread =
            |file: &&Arc<File>| !read.contains(&file.version) && !self.input.inspector.is_set_aside(file);
        let unread = self.listing.files.iter().filter(is_unread).map(|file| file.id).collect();
        self.listed_us = self.task.mono_us();
        self.listing = Arc::new(self.input.list(unread, self.listed_us).await?);
        // One slow listing, which has met many new files, does not delay the next.
        let earlier_us = std::mem::replace(&mut self.listing_us, self.task.mono_us() - self.listed_us);
        self.interval_us = (earlier_us.min(self.listing_us) * PAUSE_PER_LISTING).max(self.input.poll_us());
        Ok(())
    }

    /// Lists and plans; twice if a file is missing.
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
        let heads: BTreeSet<_> = self.listing.files.iter().map(|file| file.head).collect();
        let gone = self.waiting.iter().filter(|waiting| !heads.contains(&waiting.file.head));
        gone.map(|waiting| Finding::Vanished(waiting.file.name.clone())).collect()
    }

    /// Detects that the merge may have swapped two versions of a row. It cannot prevent that: records have no
    /// version, and the names of files that are written side by side do not tell which is newer.
    fn reordered(&mut self) -> Option<Finding> {
        let merge = self.feed.merge.as_ref()?;
        let before = std::mem::replace(&mut self.overwrites, self.task.status.observed().overwrites);
        (merge.has_interleaved && self.overwrites > before).then_some(Finding::Reordered)
    }

    /// Begins to merge if the source does, unless its first readable file is a sink's: those are one log of
    /// changes.
    async fn choose_order(&mut self) -> Result<()> {
        if self.is_order_chosen {
            return Ok(());
        }
        let files =
            Vec::from_iter(self.listing.files.iter().filter(|file| !self.input.inspector.is_set_aside(file)));
        for file in files {
            match self.input.open(file, &file.name, SAMPLE_BYTES).await {
                Ok(reader) => {
                    if !matches!(reader, Reader::Parquet(parquet) if parquet.is_change_log()) {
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

    async fn change_splits(&mut self, findings: &mut Vec<Finding>) -> Fallible<()> {
        let mut change = self.registry.checkpoint();
        change.close.iter().for_each(|id| self.feed.close(*id));
        change.open = self.admit(findings).await?;
        if change != SplitChange::default() {
            self.task.change_splits(change).await?;
            self.open_splits().await?;
        }
        let is_crowded = !self.waiting.is_empty() && self.feed.splits().len() == MAX_SPLITS;
        findings.extend(is_crowded.then_some(Finding::Crowded));
        let horizon = self.first_events.earliest(&self.waiting).filter(|_| is_crowded);
        if !self.feed.hold_back(&self.registry, horizon) {
            findings.push(Finding::Overtaken);
        }
        Ok(())
    }

    /// The splits for the next waiting files. A merge needs all that fit before it reads on.
    async fn admit(&mut self, findings: &mut Vec<Finding>) -> Result<Vec<Split>> {
        let free = MAX_SPLITS - self.feed.splits().len();
        let mut splits = Vec::new();
        if let Some(merge) = &self.feed.merge
            && self.waiting.len() > free
        {
            self.first_events.sort(&mut self.waiting, &self.input, merge).await?;
        }
        let until_us =
            if self.feed.merge.is_some() { u64::MAX } else { self.task.mono_us() + self.interval_us };
        let mut waiting = std::mem::take(&mut self.waiting).into_iter();
        while splits.len() < free
            && self.task.mono_us() < until_us
            && let Some(Waiting { file, origin }) = waiting.next()
        {
            let key = match origin {
                Origin::Known(key) => key,
                _ if !is_readable(&self.input, &file).await? => continue,
                _ => self.registry.add(&file, Offset::ZERO, Extent::Unread),
            };
            findings.extend((origin == Origin::Alike).then(|| Finding::Alike(file.name.clone())));
            splits.extend(self.registry.split(key));
        }
        self.waiting = waiting.collect();
        Ok(splits)
    }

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
            let due_us = self.feed.merge.as_ref().and_then(MergeWriter::deadline_us).unwrap_or(until_us);
            tokio::time::sleep(Duration::from_micros(due_us.min(until_us).saturating_sub(task.mono_us())))
                .await;
        }
        Ok(())
    }

    fn publish_lag(&self) {
        let bytes = self.feed.lag(&self.registry, &self.input)
            + self.waiting.iter().map(|one| one.file.size).sum::<u64>();
        self.task.status.update(|observed| {
            observed.lag.bytes = Some(bytes);
            match bytes {
                0 if !self.feed.is_holding() => observed.catch_up(),
                _ => _ = observed.behind_since_us.get_or_insert(self.task.mono_us()),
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
        findings.extend((!listing.has_match && listing.faults.is_empty()).then_some(Finding::NoMatch));
        for event in self.warnings.observe(findings, now_us) {
            tracing::warn!(connector = source.connector.name, "{}", event.text(source));
        }
        for (kind, texts) in self.warnings.texts(source, now_us) {
            self.task.status.warn(kind, texts);
        }
    }
}

fn foreign_position(task: &SourceTask) -> Fault {
    let hint =
        format!("run `embergrid connector reset {} --to earliest`", task.definition.entry.connector.name);
    Fault::Fatal(Error::conflict("the source has a position that is not that of a file").hint(hint))
}
