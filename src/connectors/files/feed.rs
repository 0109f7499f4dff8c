//! Reads the open files of a file source, and passes their records on to the partitions.
//!
//! Each open file is a *split* with a [`Cursor`]. The source's task lists its files, and then lets the
//! [`Feed`] read for one [`Round`], until the next listing is due. A cursor reads up to its *goal*, the
//! version of the file that a listing has shown, and only then takes a later version. The [`Registry`] of
//! known files is told how far each was read.
//!
//! The splits are read in one of two ways:
//!
//! - One after another, in the order of their opening. The records of one file are committed before those of
//!   the next are sent.
//! - Merged by event time, for a map with rolling features (aggregates over earlier events, which depend on
//!   their order). The merge says which split it needs next. It needs the first event of every split before
//!   any can pass, and there may be a thousand splits. So with many files, a small *sample* of each is read
//!   first, and its reader is closed until that sample has passed.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};

use embergrid_base::row::SortKey;
use embergrid_core::ingest::Tail;
use embergrid_types::{Offset, Result, SplitId};

use super::{
    file_checkpoint::Extent,
    input::Input,
    is_outdated,
    listing::{File, Listing},
    reader::{CHUNK_BYTES, Reader, SAMPLE_BYTES},
    registry::{Entry, Registry},
};
use crate::source::{Item, MergeWriter, SourceTask, SplitWriter};

/// A merge of more files than this begins each with a sample. And with more open readers than this, each is
/// [released](Reader::release) after its read, so only this many keep Parquet pages or zstd windows in
/// memory.
const FEW_FILES: usize = 16;
/// With this many open readers, no further one is kept after its sample, because each may hold a temporary
/// file.
const MANY_READERS: usize = 256;

/// The open splits.
#[derive(Default)]
pub(super) struct Feed {
    /// `None` if the files are read one after another.
    pub(super) merge: Option<MergeWriter>,
    cursors: BTreeMap<SplitId, Cursor>,
    /// The splits that have yet to be read in this pass. Passes keep a busy file from starving later ones.
    pass: VecDeque<SplitId>,
    /// The split that was read last, whose records may not be committed yet.
    last_read: Option<SplitId>,
}

/// The state of reading one split.
struct Cursor {
    /// The file's key in the registry.
    key: u64,
    writer: Arc<SplitWriter>,
    /// The version of the file that is being read.
    goal: Option<Arc<File>>,
    /// The time of the listing that gave the last goal.
    seen_us: u64,
    reader: Option<Reader>,
    /// Whether the merge has got any records of this split.
    has_begun: bool,
}

/// The parameters of one read.
#[derive(Clone, Copy)]
struct ReadParameters {
    chunk_bytes: usize,
    /// Whether the reader is [released](Reader::release) afterwards.
    releases: bool,
}

/// The result of one read.
enum Step {
    /// Some records, and the offset up to which the file is now read.
    Records(Vec<Item>, Offset),
    /// The goal is reached, or the file is unreadable and is set aside for a later try.
    End,
    /// The file is no longer as it was listed.
    Outdated,
}

/// The context of the reading between two listings. Times are monotonic, in microseconds.
pub(super) struct Round<'a> {
    pub(super) task: &'a SourceTask,
    pub(super) input: &'a Input,
    pub(super) registry: &'a mut Registry,
    pub(super) listing: &'a Listing,
    /// The time of the listing.
    pub(super) listed_us: u64,
    /// The time at which the round ends.
    pub(super) until_us: u64,
}

impl Round<'_> {
    fn has_time_left(&self) -> bool {
        self.task.mono_us() < self.until_us
    }
}

impl Feed {
    /// Merges the splits from now on.
    pub(super) fn merge_by(&mut self, mut merge: MergeWriter) {
        for cursor in self.cursors.values() {
            merge.open(cursor.writer.clone());
        }
        self.merge = Some(merge);
    }

    pub(super) fn splits(&self) -> impl ExactSizeIterator<Item = &SplitId> {
        self.cursors.keys()
    }

    /// Adds the split of the file that has this key in the registry.
    pub(super) fn open(&mut self, key: u64, writer: SplitWriter) {
        let writer = Arc::new(writer);
        if let Some(merge) = &mut self.merge {
            merge.open(writer.clone());
        }
        self.cursors.insert(
            writer.id(),
            Cursor { key, writer, goal: None, seen_us: 0, reader: None, has_begun: false },
        );
    }

    pub(super) fn close(&mut self, id: SplitId) {
        if let Some(merge) = &mut self.merge {
            merge.close(id);
        }
        self.cursors.remove(&id);
    }

    /// Drops the readers of the files that a new listing shows as replaced, and tells the registry which
    /// splits are committed. It is called after each listing.
    pub(super) fn synchronize(&mut self, registry: &mut Registry) {
        for (id, cursor) in &mut self.cursors {
            let Some(entry) = registry.entries.get_mut(&cursor.key) else { continue };

            // A goal stays valid while its file is unchanged or has only grown.
            let is_goal_valid = match (entry.unread(), &cursor.goal) {
                (Some(file), Some(goal)) => file.version == goal.version || file.extends(goal),
                _ => false,
            };
            if !is_goal_valid {
                cursor.goal = None;
                cursor.reader = None;
            }

            if let Some(split) = &mut entry.split {
                let is_held = self.merge.as_ref().is_some_and(|merge| merge.holds(*id));
                split.is_committed = !is_held && cursor.writer.first_unwritten().is_none();
                split.is_released =
                    cursor.writer.released().is_some_and(|released| released >= entry.file_checkpoint.end);
            }
        }
    }

    /// Stops the merge at `first_waiting`, the first event of the files that wait for a split, so that no
    /// later event overtakes theirs.
    ///
    /// Returns false if the merge has to go on nevertheless. That happens when it has reached this event and
    /// no open file is done: no split would ever close to make way for the waiting files.
    pub(super) fn hold_back(&mut self, registry: &Registry, first_waiting: Option<SortKey>) -> bool {
        let Some(merge) = &mut self.merge else { return true };
        merge.set_horizon(first_waiting);

        let is_done = |(id, cursor): (&SplitId, &Cursor)| {
            !merge.holds(*id)
                && registry
                    .entries
                    .get(&cursor.key)
                    .is_some_and(|entry| entry.file_checkpoint.extent != Extent::Unread)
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
        let unread_bytes = |cursor: &Cursor| {
            let entry = registry.entries.get(&cursor.key)?;
            let file = readable(entry, input)?;
            let read_bytes = match &cursor.reader {
                Some(reader) => reader.bytes_read(file),
                // Only in a plain log is an offset also a position in the stored bytes.
                None if file.is_plain() => entry.file_checkpoint.end.major,
                None => 0,
            };
            Some(file.size.saturating_sub(read_bytes))
        };
        self.cursors.values().filter_map(unread_bytes).sum()
    }

    /// Reads until the round ends, or nothing is left. Returns whether there were records.
    pub(super) async fn read(&mut self, round: &mut Round<'_>) -> Result<bool> {
        if self.merge.is_some() { self.read_merged(round).await } else { self.read_next(round).await }
    }

    /// Reads each split up to its goal, one after another. A pass over the splits may span several rounds.
    async fn read_next(&mut self, round: &mut Round<'_>) -> Result<bool> {
        if self.pass.is_empty() {
            self.pass.extend(self.cursors.keys());
        }

        let mut has_read = false;
        while let Some(&id) = self.pass.front()
            && round.has_time_left()
        {
            let step = match self.cursors.get_mut(&id) {
                Some(cursor) => {
                    cursor.step(round, ReadParameters { chunk_bytes: CHUNK_BYTES, releases: false }).await?
                }
                // The split was closed during the pass.
                None => Step::End,
            };
            match step {
                Step::Records(items, end) => {
                    has_read |= !items.is_empty();
                    self.send(id, items, end, round.registry).await;
                }
                Step::End => {
                    self.pass.pop_front();
                }
                Step::Outdated => break,
            }
        }
        Ok(has_read)
    }

    /// Queues the records of a split, and notes that it is read up to `end`.
    async fn send(&mut self, id: SplitId, items: Vec<Item>, end: Offset, registry: &mut Registry) {
        // Records keep their order only within a split. The previous file is committed first, so that its
        // version of a row cannot overwrite the one in this file.
        if let Some(previous_id) = self.last_read.replace(id)
            && previous_id != id
            && let Some(Cursor { writer, .. }) = self.cursors.get(&previous_id)
        {
            writer.drain().await;
        }

        let Some(Cursor { key, writer, .. }) = self.cursors.get(&id) else { return };
        writer.send(items).await;
        writer.advance(end);
        if let Some(entry) = registry.entries.get_mut(key) {
            entry.advance(end);
        }
    }

    /// Reads the splits that the merge asks for, until it asks for none or the round ends.
    async fn read_merged(&mut self, round: &mut Round<'_>) -> Result<bool> {
        let Feed { merge: Some(merge), cursors, .. } = self else { return Ok(false) };
        let logs = by_log(cursors, round);
        for log in &logs {
            set_tails(log, cursors, merge, round);
        }

        let mut has_read = false;
        let is_crowded = cursors.len() > FEW_FILES;
        loop {
            merge.flush(round.listed_us).await;

            let readers = cursors.values().filter(|cursor| cursor.reader.is_some()).count();
            let Some(id) = merge.wanted().next() else { return Ok(has_read) };
            if !round.has_time_left() {
                return Ok(has_read);
            }
            let Some(cursor) = cursors.get_mut(&id) else { return Ok(has_read) };

            let is_sample = is_crowded && !cursor.has_begun;
            let chunk_bytes = if is_sample { SAMPLE_BYTES } else { merge.chunk_bytes() };
            let readers_after = if cursor.reader.is_some() { readers } else { readers + 1 };
            let releases = !is_sample && readers_after > FEW_FILES;
            match cursor.step(round, ReadParameters { chunk_bytes, releases }).await? {
                Step::Records(mut items, mut end) => {
                    // A sample is cut after its second event, because the merge ranks the first event of a
                    // split once it has seen the second.
                    let second_event =
                        (0..items.len()).filter(|index| merge.sort_key(&items[*index]).is_some()).nth(1);
                    if is_sample {
                        if let Some(index) = second_event {
                            items.truncate(index + 1);
                            end = items[index].offset;
                        }
                        cursor.end_sample(end, readers);
                    }

                    cursor.has_begun = true;
                    has_read |= !items.is_empty();
                    merge.push(id, items, end, cursor.seen_us);
                    if let Some(entry) = round.registry.entries.get_mut(&cursor.key) {
                        entry.advance(end);
                    }
                }
                Step::End => {
                    // The next rotation of the same log may enter the merge now.
                    for log in &logs {
                        if log.contains(&id) {
                            set_tails(log, cursors, merge, round);
                        }
                    }
                }
                Step::Outdated => return Ok(has_read),
            }
        }
    }
}

impl Cursor {
    /// Makes the listed version of the file the cursor's goal, unless it has one. Returns the state of the
    /// split's end: it has unread records (`Behind`), may get more (`AtEnd`), or will get none (`Finished`).
    fn aim(&mut self, round: &Round<'_>) -> Tail {
        let Some(entry) = round.registry.entries.get(&self.key) else { return Tail::Finished };
        if self.goal.is_none()
            && let Some(file) = readable(entry, round.input)
        {
            self.goal = Some(file.clone());
            self.seen_us = round.listed_us;
        }

        if self.goal.is_some() {
            return Tail::Behind;
        }
        match &entry.file {
            Some(file) if !file.is_complete => Tail::AtEnd,
            _ => Tail::Finished,
        }
    }

    /// Closes the reader after a sample that ends at `end`. A Parquet file that had to be sorted stays open
    /// if possible, since opening it again would repeat the sort.
    fn end_sample(&mut self, end: Offset, open_readers: usize) {
        match &mut self.reader {
            Some(Reader::Parquet(parquet)) if open_readers < MANY_READERS && parquet.is_worth_keeping() => {
                parquet.seek(end);
            }
            _ => self.reader = None,
        }
    }

    /// Reads once towards the goal. Any result but records ends the goal, and closes the reader.
    async fn step(&mut self, round: &mut Round<'_>, parameters: ReadParameters) -> Result<Step> {
        self.aim(round);
        let Some(file) = self.goal.clone() else { return Ok(Step::End) };
        let Some(entry) = round.registry.entries.get_mut(&self.key) else { return Ok(Step::End) };

        let step = match self.next(&file, entry, round.input, parameters).await {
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
            Err(error) => {
                round.input.set_aside(&file, error)?;
                Step::End
            }
        };

        self.goal = None;
        self.reader = None;
        Ok(step)
    }

    /// Returns the next records and the offset after them, or `None` at the end. Opens the reader if
    /// necessary.
    async fn next(
        &mut self,
        file: &Arc<File>,
        entry: &Entry,
        input: &Input,
        parameters: ReadParameters,
    ) -> Result<Option<(Vec<Item>, Offset)>> {
        let reader = match &mut self.reader {
            Some(reader) => reader,
            empty => {
                let name = entry.split.as_ref().map_or(&file.name, |split| &split.name);
                let reader = empty.insert(input.open(file, name, parameters.chunk_bytes).await?);
                reader.resume(entry.file_checkpoint.end, entry.position());
                reader
            }
        };

        let Some(items) = reader.next().await? else { return Ok(None) };
        if parameters.releases {
            reader.release(&input.scratch).await?;
        }
        Ok(Some((items, reader.end())))
    }
}

/// Groups the splits that are rotations of one log, oldest first. Any other split is a group by itself.
fn by_log(cursors: &BTreeMap<SplitId, Cursor>, round: &Round<'_>) -> Vec<Vec<SplitId>> {
    let sort_key = |cursor: &Cursor| {
        let file = round.registry.entries.get(&cursor.key)?.file.as_ref()?;
        let (log, _) = round.listing.log_of(file)?;
        Some((log, round.listing.rank(file), file.place))
    };
    let mut splits: Vec<_> = cursors.iter().map(|(id, cursor)| (sort_key(cursor), *id)).collect();
    splits.sort();

    let logs = splits.chunk_by(|(left, _), (right, _)| match (left, right) {
        (Some((left_log, ..)), Some((right_log, ..))) => left_log == right_log,
        _ => false,
    });
    logs.map(|log| log.iter().map(|(_, id)| *id).collect()).collect()
}

/// Tells the merge the state of each rotation of a log, so that they enter it one after another, and the last
/// version of a row wins. For example, `app.log` is not read while `app.log.1` has records that have not
/// passed.
///
/// A file does not wait for writes that were seen after its own. Otherwise a process that never reopens the
/// log, and so keeps writing to `app.log.1`, would starve `app.log`.
fn set_tails(
    log: &[SplitId],
    cursors: &mut BTreeMap<SplitId, Cursor>,
    merge: &mut MergeWriter,
    round: &Round<'_>,
) {
    // The latest rotation so far whose records have yet to pass, with the time at which they were seen.
    let mut unfinished: Option<(SplitId, Tail, u64)> = None;
    for &id in log {
        let Some(cursor) = cursors.get_mut(&id) else { continue };
        let mut tail = cursor.aim(round);
        if let Some((earlier, earlier_tail, seen_us)) = unfinished
            && tail == Tail::Behind
            && seen_us <= cursor.seen_us
        {
            // This file has to wait. It poses as finished, so that the merge does not ask for it yet.
            tail = Tail::Finished;
            if earlier_tail != Tail::Behind {
                // The earlier file is read to its end, and this one continues it.
                merge.set_tail(earlier, Tail::Continued);
            }
        } else if tail == Tail::Behind || merge.holds(id) {
            unfinished = Some((id, tail, cursor.seen_us));
        }
        merge.set_tail(id, tail);
    }
}

/// The file of an entry, if it has unread records and is not set aside.
fn readable<'a>(entry: &'a Entry, input: &Input) -> Option<&'a Arc<File>> {
    entry.unread().filter(|file| !input.inspector.is_set_aside(file))
}
