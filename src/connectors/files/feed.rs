//! Reads the open splits of a file source: one after another, or merged by event time.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};

use embergrid_base::row::SortKey;
use embergrid_core::ingest::Tail;
use embergrid_types::{Offset, Result, SplitId};

use super::{
    input::Input,
    is_outdated,
    listing::{File, Listing},
    mark::Extent,
    reader::{CHUNK_BYTES, Reader, SAMPLE_BYTES},
    registry::{Entry, Registry},
};
use crate::source::{Item, MergeWriter, SourceTask, SplitWriter};

/// In a merge of more files, a reader is opened only when a sample of its records has passed. With more
/// readers, each is [released](Reader::release) after its turn, so only this many keep pages or zstd windows.
const FEW_FILES: usize = 16;
/// So many readers are a burden if each has a temporary file.
const MANY_READERS: usize = 256;

/// The open splits.
#[derive(Default)]
pub(super) struct Feed {
    /// None if files are read in turn.
    pub(super) merge: Option<MergeWriter>,
    cursors: BTreeMap<SplitId, Cursor>,
    /// The splits that have yet to be read in this pass. Passes keep a busy file from starving later ones.
    pass: VecDeque<SplitId>,
    /// The split that was read last, whose records may not be committed yet.
    last_read: Option<SplitId>,
}

struct Cursor {
    /// The file's key in the registry.
    key: u64,
    writer: Arc<SplitWriter>,
    /// The version of the file that is being read.
    goal: Option<Arc<File>>,
    /// The time of the listing that gave the last goal.
    seen_us: u64,
    reader: Option<Reader>,
    /// Whether the merge has got a sample.
    has_begun: bool,
}

/// The parameters of one read.
#[derive(Clone, Copy)]
struct Turn {
    chunk_bytes: usize,
    /// Whether the reader is [released](Reader::release) afterwards.
    releases: bool,
}

/// The result of one read.
enum Step {
    Records(Vec<Item>, Offset),
    /// The goal is reached, or the file is set aside.
    End,
    /// The file is no longer as it was listed.
    Outdated,
}

/// The reading between two listings.
pub(super) struct Round<'a> {
    pub(super) task: &'a SourceTask,
    pub(super) input: &'a Input,
    pub(super) registry: &'a mut Registry,
    pub(super) listing: &'a Listing,
    pub(super) listed_us: u64,
    pub(super) until_us: u64,
}

impl Feed {
    /// Merges the splits from now on.
    pub(super) fn merge_by(&mut self, mut merge: MergeWriter) {
        self.cursors.values().for_each(|cursor| merge.open(cursor.writer.clone()));
        self.merge = Some(merge);
    }

    pub(super) fn splits(&self) -> impl ExactSizeIterator<Item = &SplitId> {
        self.cursors.keys()
    }

    pub(super) fn open(&mut self, key: u64, writer: SplitWriter) {
        let writer = Arc::new(writer);
        self.merge.iter_mut().for_each(|merge| merge.open(writer.clone()));
        self.cursors.insert(
            writer.id(),
            Cursor { key, writer, goal: None, seen_us: 0, reader: None, has_begun: false },
        );
    }

    pub(super) fn close(&mut self, id: SplitId) {
        self.merge.iter_mut().for_each(|merge| merge.close(id));
        self.cursors.remove(&id);
    }

    /// After a listing: drops the readers of replaced files, and tells the registry what is committed.
    pub(super) fn synchronize(&mut self, registry: &mut Registry) {
        for (id, cursor) in &mut self.cursors {
            let Some(entry) = registry.entries.get_mut(&cursor.key) else { continue };
            let both = entry.unread().zip(cursor.goal.as_ref());
            if !both.is_some_and(|(file, goal)| file.version == goal.version || file.extends(goal)) {
                (cursor.goal, cursor.reader) = (None, None);
            }
            if let Some(split) = &mut entry.split {
                let is_held = self.merge.as_ref().is_some_and(|merge| merge.holds(*id));
                split.is_committed = !is_held && cursor.writer.first_pending().is_none();
                split.is_released =
                    cursor.writer.released().is_some_and(|released| released >= entry.mark.end);
            }
        }
    }

    /// While files wait for a split, a merge stops at their first event until a split closes. Returns false
    /// if it has to go on, since none will.
    pub(super) fn hold_back(&mut self, registry: &Registry, first_waiting: Option<SortKey>) -> bool {
        let Some(merge) = &mut self.merge else { return true };
        merge.set_horizon(first_waiting);
        let is_done = |(id, cursor): (&SplitId, &Cursor)| {
            !merge.holds(*id)
                && registry.entries.get(&cursor.key).is_some_and(|entry| entry.mark.extent != Extent::Unread)
        };
        let can_wait = !merge.is_at_horizon() || self.cursors.iter().any(is_done);
        if !can_wait {
            merge.set_horizon(None);
        }
        can_wait
    }

    /// Whether a merge holds records back.
    pub(super) fn is_holding(&self) -> bool {
        self.merge.as_ref().is_some_and(|merge| self.cursors.keys().any(|id| merge.holds(*id)))
    }

    /// The stored bytes that are yet to be read.
    pub(super) fn lag(&self, registry: &Registry, input: &Input) -> u64 {
        let unread = |cursor: &Cursor| {
            let entry = registry.entries.get(&cursor.key)?;
            let file = readable(entry, input)?;
            let known = if file.is_plain() { entry.mark.end.major } else { 0 };
            Some(
                file.size
                    .saturating_sub(cursor.reader.as_ref().map_or(known, |reader| reader.bytes_read(file))),
            )
        };
        self.cursors.values().filter_map(unread).sum()
    }

    /// Reads until the round ends, or nothing is left. Returns whether there were records.
    pub(super) async fn read(&mut self, round: &mut Round<'_>) -> Result<bool> {
        if self.merge.is_some() { self.read_merged(round).await } else { self.read_in_turn(round).await }
    }

    async fn read_in_turn(&mut self, round: &mut Round<'_>) -> Result<bool> {
        if self.pass.is_empty() {
            self.pass.extend(self.cursors.keys());
        }
        let mut has_read = false;
        while let Some(&id) = self.pass.front().filter(|_| round.task.mono_us() < round.until_us) {
            let step = match self.cursors.get_mut(&id) {
                Some(cursor) => {
                    cursor.step(round, Turn { chunk_bytes: CHUNK_BYTES, releases: false }).await?
                }
                None => Step::End,
            };
            match step {
                Step::Records(items, end) => {
                    has_read |= !items.is_empty();
                    self.send(id, items, end, round.registry).await;
                }
                Step::End => _ = self.pass.pop_front(),
                Step::Outdated => break,
            }
        }
        Ok(has_read)
    }

    async fn send(&mut self, id: SplitId, items: Vec<Item>, end: Offset, registry: &mut Registry) {
        let earlier = self.last_read.replace(id).filter(|earlier| *earlier != id);
        if let Some(Cursor { writer, .. }) = earlier.and_then(|earlier| self.cursors.get(&earlier)) {
            writer.drain().await;
        }
        if let Some(Cursor { key, writer, .. }) = self.cursors.get(&id) {
            writer.send(items).await;
            writer.advance(end);
            registry.entries.entry(*key).and_modify(|entry| entry.advance(end));
        }
    }

    async fn read_merged(&mut self, round: &mut Round<'_>) -> Result<bool> {
        let Feed { merge: Some(merge), cursors, .. } = self else { return Ok(false) };
        let logs = by_log(cursors, round);
        logs.iter().for_each(|log| set_tails(log, cursors, merge, round));
        let mut has_read = false;
        let is_crowded = cursors.len() > FEW_FILES;
        loop {
            merge.flush(round.listed_us).await;
            let readers = cursors.values().filter(|cursor| cursor.reader.is_some()).count();
            let wanted = merge.wanted().next().filter(|_| round.task.mono_us() < round.until_us);
            let Some((id, cursor)) = wanted.and_then(|id| Some((id, cursors.get_mut(&id)?))) else {
                return Ok(has_read);
            };
            let is_sample = is_crowded && !cursor.has_begun;
            let chunk_bytes = if is_sample { SAMPLE_BYTES } else { merge.chunk_bytes() };
            let releases = !is_sample && readers + usize::from(cursor.reader.is_none()) > FEW_FILES;
            match cursor.step(round, Turn { chunk_bytes, releases }).await? {
                Step::Records(mut items, mut end) => {
                    // The merge ranks the first event of a split once it has seen the second.
                    let second = (0..items.len()).filter(|at| merge.sort_key(&items[*at]).is_some()).nth(1);
                    if let Some(second) = second.filter(|_| is_sample) {
                        items.truncate(second + 1);
                        end = items[second].offset;
                    }
                    match &mut cursor.reader {
                        Some(Reader::Parquet(parquet))
                            if is_sample && readers < MANY_READERS && parquet.is_worth_keeping() =>
                        {
                            parquet.seek(end)
                        }
                        reader if is_sample => *reader = None,
                        _ => {}
                    }
                    cursor.has_begun = true;
                    has_read |= !items.is_empty();
                    merge.push(id, items, end, cursor.seen_us);
                    round.registry.entries.entry(cursor.key).and_modify(|entry| entry.advance(end));
                }
                Step::End => logs
                    .iter()
                    .filter(|log| log.contains(&id))
                    .for_each(|log| set_tails(log, cursors, merge, round)),
                Step::Outdated => return Ok(has_read),
            }
        }
    }
}

impl Cursor {
    /// Makes the listed version its goal, unless it has one. Returns the state of its split.
    fn aim(&mut self, round: &Round<'_>) -> Tail {
        let Some(entry) = round.registry.entries.get(&self.key) else { return Tail::Finished };
        if self.goal.is_none()
            && let Some(file) = readable(entry, round.input)
        {
            (self.goal, self.seen_us) = (Some(file.clone()), round.listed_us);
        }
        match &entry.file {
            _ if self.goal.is_some() => Tail::Behind,
            Some(file) if !file.is_complete => Tail::AtEnd,
            _ => Tail::Finished,
        }
    }

    async fn step(&mut self, round: &mut Round<'_>, turn: Turn) -> Result<Step> {
        self.aim(round);
        let (Some(file), Some(entry)) = (self.goal.clone(), round.registry.entries.get_mut(&self.key)) else {
            return Ok(Step::End);
        };
        let step = match self.next(&file, entry, round.input, turn).await {
            Ok(Some((items, end))) => {
                round.input.inspector.clear(&file);
                return Ok(Step::Records(items, end));
            }
            Ok(None) => {
                round.input.inspector.clear(&file);
                entry.drain(&file);
                Step::End
            }
            Err(error) if is_outdated(&error) => Step::Outdated,
            Err(error) => round.input.set_aside(&file, error).map(|()| Step::End)?,
        };
        (self.goal, self.reader) = (None, None);
        Ok(step)
    }

    async fn next(
        &mut self,
        file: &Arc<File>,
        entry: &Entry,
        input: &Input,
        turn: Turn,
    ) -> Result<Option<(Vec<Item>, Offset)>> {
        let reader = match &mut self.reader {
            Some(reader) => reader,
            empty => {
                let name = entry.split.as_ref().map_or(&file.name, |split| &split.name);
                let reader = empty.insert(input.open(file, name, turn.chunk_bytes).await?);
                reader.resume(entry.mark.end, entry.position());
                reader
            }
        };
        let Some(items) = reader.next().await? else { return Ok(None) };
        if turn.releases {
            reader.release(&input.scratch).await?;
        }
        Ok(Some((items, reader.end())))
    }
}

/// Groups the splits that are rotations of one log, oldest first.
fn by_log(cursors: &BTreeMap<SplitId, Cursor>, round: &Round<'_>) -> Vec<Vec<SplitId>> {
    let place = |cursor: &Cursor| {
        let file = round.registry.entries.get(&cursor.key)?.file.as_ref()?;
        Some((round.listing.log_of(file)?.0, round.listing.rank(file), file.place))
    };
    let mut splits = Vec::from_iter(cursors.iter().map(|(id, cursor)| (place(cursor), *id)));
    splits.sort();
    let logs = splits.chunk_by(|(a, _), (b, _)| matches!((a, b), (Some((a, ..)), Some((b, ..))) if a == b));
    logs.map(|log| log.iter().map(|(_, id)| *id).collect()).collect()
}

/// Lets the rotations of a log enter the merge one after another, so that a row's last version wins. A file
/// does not wait for writes that were seen after its own: a process that never reopens the log would starve
/// it.
fn set_tails(
    log: &[SplitId],
    cursors: &mut BTreeMap<SplitId, Cursor>,
    merge: &mut MergeWriter,
    round: &Round<'_>,
) {
    let mut pending: Option<(SplitId, Tail, u64)> = None;
    for &id in log {
        let Some(cursor) = cursors.get_mut(&id) else { continue };
        let mut tail = cursor.aim(round);
        match pending {
            Some((earlier, earlier_tail, seen_us)) if tail == Tail::Behind && seen_us <= cursor.seen_us => {
                tail = Tail::Finished;
                if earlier_tail != Tail::Behind {
                    merge.set_tail(earlier, Tail::Continued);
                }
            }
            _ if tail == Tail::Behind || merge.holds(id) => pending = Some((id, tail, cursor.seen_us)),
            _ => {}
        }
        merge.set_tail(id, tail);
    }
}

/// The file of an entry, if it has unread records and is not set aside.
fn readable<'a>(entry: &'a Entry, input: &Input) -> Option<&'a Arc<File>> {
    entry.unread().filter(|file| !input.inspector.is_set_aside(file))
}
