//! The task of a file source: it lists, carries out the [`Plan`], and reads, in rounds.

use std::{collections::BTreeMap, time::Duration};

use super::{
    input::Input,
    is_outdated,
    plan::{File, Listing, Loss, Plan, Planner, Progress, positions},
    warnings::{Tails, no_match},
};
use crate::{
    fault::{Fallible, Fault},
    source::{Positions, SourceTask, SplitWriter},
    status::Observed,
};
use embergrid_api::resource::source::Start;
use embergrid_base::types::{Class, Error, Offset, Result, SplitId};
use embergrid_core::catalog::{Seek, Split, SplitChange};

/// An idle source pauses at least so many times as long as a listing takes.
const PAUSE_PER_LISTING: u64 = 10;

pub(super) struct FileTask<'a> {
    task: &'a SourceTask,
    input: Input,
    planner: Planner,
    tails: Tails,
    splits: BTreeMap<SplitId, Progress>,
    writers: BTreeMap<SplitId, SplitWriter>,
    /// The split that was read last, whose records may not be committed yet.
    last_read: Option<SplitId>,
}

impl<'a> FileTask<'a> {
    pub(super) fn new(task: &'a SourceTask) -> Result<Self> {
        let (input, planner) = (Input::new(&task.definition)?, Planner::default());
        Ok(FileTask {
            task,
            input,
            planner,
            tails: Tails::default(),
            splits: BTreeMap::new(),
            writers: BTreeMap::new(),
            last_read: None,
        })
    }

    pub(super) async fn run(mut self) -> Fallible<()> {
        // It cannot know that it has caught up while listings fail.
        self.task.status.update(|observed| _ = observed.behind_since_us.get_or_insert(self.task.mono_us()));
        match self.task.seek() {
            Some(Seek::To(start)) => self.start(start).await?,
            Some(Seek::Skip) => self.skip().await?,
            None => {}
        }
        loop {
            self.open_splits().await?;
            let listed_us = self.task.mono_us();
            let (listing, mut plan) = self.plan().await?;
            let pause = Duration::from_micros((self.task.mono_us() - listed_us) * PAUSE_PER_LISTING);
            if let Some(loss) = plan.losses.first() {
                return Err(self.lost(loss));
            }
            self.publish_warnings(&listing, &plan);
            match self.hold_back_unreadable(&listing, &mut plan).await? {
                Some(error) => self.task.status.retrying(error),
                None => self.task.status.connected(),
            }
            let has_opened = !plan.change.open.is_empty() && !plan.is_in_doubt;
            if !plan.is_in_doubt && plan.change != SplitChange::default() {
                self.change(std::mem::take(&mut plan.change)).await?;
            }
            // A new split may come before those that are open, so another round decides the order.
            if has_opened && self.task.source().splits.len() > self.splits.len() {
                continue;
            }
            if !plan.is_in_doubt {
                self.read_all(&listing, &plan).await?;
            }
            if plan.unread.is_empty() || plan.is_in_doubt {
                tokio::time::sleep(pause.max(self.input.poll_interval())).await;
            }
        }
    }

    async fn start(&mut self, start: Start) -> Fallible<()> {
        let mut change = SplitChange::default();
        match start {
            Start::Earliest => {}
            Start::Latest => {
                let listing = self.input.list(Default::default()).await?;
                for file in listing.files.iter().filter(|file| file.is_wanted) {
                    change.finish.extend(self.input.skipped(file).await?);
                }
            }
            Start::At(_) => {
                let name = &self.task.definition.entry.connector.name;
                let hint = format!("run `embergrid connector reset {name} --to earliest`, or `--to latest`");
                return Err(Fault::Fatal(Error::invalid("a file source cannot start at a time").hint(hint)));
            }
        }
        Ok(self.change(change).await?)
    }

    /// Gives up the files that are lost, and the records whose watermarks are.
    async fn skip(&mut self) -> Fallible<()> {
        let mut skip = Vec::new();
        for (id, split) in self.task.splits() {
            let Positions { kept, furthest } = self.task.positions(id, &split).await?;
            self.track(id, &split, kept, furthest)?;
            skip.push((id, kept));
        }
        // It takes two listings to miss a file.
        self.plan().await?;
        let (_, Plan { change, .. }) = self.plan().await?;
        skip.retain(|(id, _)| !change.close.contains(id));
        self.splits.clear();
        Ok(self.change(SplitChange { skip, open: Vec::new(), ..change }).await?)
    }

    async fn open_splits(&mut self) -> Fallible<()> {
        for (id, split) in self.task.source().splits.iter() {
            if !self.splits.contains_key(id) {
                let writer = self.task.open(*id, split).await?;
                self.track(*id, split, writer.start(), writer.furthest())?;
                self.writers.insert(*id, writer);
            }
        }
        Ok(())
    }

    /// Begins to track a split whose records are wanted after `start`.
    fn track(&mut self, id: SplitId, split: &Split, start: Offset, furthest: Offset) -> Fallible<()> {
        let progress = Progress::new(split, start.major).ok_or_else(|| self.foreign_split())?;
        self.splits.insert(id, Progress { furthest: furthest.major, ..progress });
        Ok(())
    }

    async fn plan(&mut self) -> Result<(Listing, Plan)> {
        let finished = self.task.source().finished.clone();
        let listing = self.input.list(positions(&self.splits, &finished)).await?;
        for (id, split) in &mut self.splits {
            let released = self.writers.get(id).and_then(SplitWriter::released);
            split.is_released = released.is_some_and(|released| released.major >= split.end);
        }
        let plan = self.planner.plan(&listing, &self.splits, &finished);
        for id in plan.unread.values() {
            self.splits.entry(*id).and_modify(|split| split.drained = None);
        }
        Ok((listing, plan))
    }

    fn publish_warnings(&mut self, listing: &Listing, plan: &Plan) {
        let (spec, now_us) = (&self.task.definition.entry.spec, self.task.mono_us());
        self.tails.observe(&plan.tails, now_us);
        let mut warnings = self.tails.warnings(spec.encoding, now_us);
        warnings.extend(no_match(spec, listing));
        self.task.status.update(|observed| observed.warnings = warnings);
    }

    /// Opens no split for a file that cannot be read yet, nor for those after it. Returns the reason.
    async fn hold_back_unreadable(&mut self, listing: &Listing, plan: &mut Plan) -> Result<Option<Error>> {
        for (count, &at) in plan.opened.iter().enumerate() {
            let file = &listing.files[at];
            match self.input.begin(file, &file.path, 0).await {
                Ok(()) => {}
                Err(error) if error.class == Class::Invalid || is_outdated(&error) => {
                    plan.change.open.truncate(count);
                    return Ok(Some(error));
                }
                Err(error) => return Err(error),
            }
        }
        Ok(None)
    }

    async fn change(&mut self, change: SplitChange) -> Result<()> {
        for id in &change.close {
            self.splits.remove(id);
            self.writers.remove(id);
        }
        self.task.change_splits(change).await.map(drop)
    }

    /// Reads each file up to its listed size. It stops early when the listing turns out to be outdated.
    async fn read_all(&mut self, listing: &Listing, plan: &Plan) -> Fallible<()> {
        let end_of = |id| self.splits.get(id).map_or(0, |split: &Progress| split.end);
        let unread: Vec<_> = (plan.unread.iter())
            .map(|(at, id)| {
                (&listing.files[*at], *id, self.input.unread_bytes(&listing.files[*at], end_of(id)))
            })
            .collect();
        let mut later_bytes = plan.waiting_bytes + unread.iter().map(|(.., bytes)| bytes).sum::<u64>();
        set_lag(self.task, later_bytes);
        for (file, id, bytes) in unread {
            later_bytes -= bytes;
            match self.read(file, id, later_bytes).await {
                Ok(()) => {}
                Err(error) if is_outdated(&error) => {
                    tokio::time::sleep(self.input.poll_interval()).await;
                    return Ok(());
                }
                Err(error) if error.class == Class::Invalid && self.input.is_parquet() => {
                    // A refused login is `invalid` too, but it is no reason to give up the file.
                    self.input.check_access(file).await?;
                    let (name, path) = (&self.task.definition.entry.connector.name, &file.path);
                    return Err(Fault::Fatal(error.hint(format!(
                        "to go on without the rest of `{path}`, remove it and run `embergrid connector resume {name} --skip`"
                    ))));
                }
                Err(error) => return Err(error.into()),
            }
        }
        if plan.waiting_bytes == 0 {
            self.task.status.update(Observed::catch_up);
        }
        Ok(())
    }

    async fn read(&mut self, file: &File, id: SplitId, later_bytes: u64) -> Result<()> {
        if let Some(earlier) = self.last_read.replace(id).filter(|earlier| *earlier != id)
            && let Some(writer) = self.writers.get(&earlier)
        {
            writer.committed(Offset::new(u64::MAX)).await;
        }
        let (Some(split), Some(writer)) = (self.splits.get_mut(&id), self.writers.get(&id)) else {
            return Ok(());
        };
        self.input.begin(file, &split.path, split.end).await?;
        while let Some(items) = self.input.next(file).await? {
            writer.send(items).await;
            split.end = self.input.end();
            writer.advance(Offset::new(split.end));
            set_lag(self.task, later_bytes + self.input.remaining_bytes(file));
        }
        split.drained = Some(file.size);
        Ok(())
    }

    fn lost(&self, loss: &Loss) -> Fault {
        let name = &self.task.definition.entry.connector.name;
        let message = match loss {
            Loss::Vanished(path) => format!("the file `{path}` is gone, and may have had unread records"),
            Loss::Changed(path) => format!("the file `{path}` has changed since it was read"),
        };
        Fault::Fatal(Error::conflict(message).hint(format!(
            "restore it and run `embergrid connector resume {name}`, or go on without its missing records with \
             `embergrid connector resume {name} --skip`"
        )))
    }

    fn foreign_split(&self) -> Fault {
        let name = &self.task.definition.entry.connector.name;
        let hint = format!("run `embergrid connector reset {name} --to earliest`");
        Fault::Fatal(Error::conflict("the source has a split that is not a file").hint(hint))
    }
}

fn set_lag(task: &SourceTask, bytes: u64) {
    task.status.update(|observed| {
        observed.lag.bytes = Some(bytes);
        observed.behind_since_us.get_or_insert(task.mono_us());
    });
}
