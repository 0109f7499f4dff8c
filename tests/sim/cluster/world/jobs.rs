//! Runs the passes of jobs: the same futures that a node polls. Unlike on a node, the passes of an update may
//! overlap, and go on after their job has stopped: the partition must not depend on them.

use std::{
    collections::BTreeMap,
    future::{poll_fn, ready},
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, Waker},
};

use embergrid_catalog::{Command, Job, JobChange, JobPart, JobStage};
use embergrid_core::{
    archive::{ArchiveReader, Selection},
    binding::{Compiled, Scores},
    job::{EventPage, EventQuery, Host, HostFuture, Pass, ReadHost, Scratch, WantedRow},
    partition::{Barrier, BarrierPosition, JobBatch, JobWork, MapView, ReplyTo, View, WorkReply},
    store::{Reader, Record, TableReader},
    worker::Input,
};
use embergrid_types::{
    Backoff, CatalogVersion, Error, Generation, Incarnation, Key, MapId, NodeId, Now, PartitionId, Result,
    Seq,
};
use parking_lot::Mutex;

use super::{
    super::{
        clock,
        lake::Access,
        models,
        oracle::{Verdict, scores},
    },
    PARTITIONS, World,
};

/// The connection under which jobs are answered.
pub(super) const JOBS: u32 = 1;
/// The budgets of replays, in bytes. The small ones force spills and several passes.
const BUDGETS: [usize; 3] = [16 << 10, 64 << 10, usize::MAX];
/// The least budget for purchases after the storm. Each pass reads all rows, and without writes or faults a
/// few show as much as dozens.
const CALM_BUDGET: usize = 128 << 10;

/// A pass under way.
pub(super) struct RunningPass {
    job: Arc<Job>,
    partitions: Vec<PartitionId>,
    /// That of its first partition when it began.
    generation: Generation,
    /// The catalog version under which it runs.
    version: CatalogVersion,
    process: (NodeId, Incarnation),
    host: Arc<Mailbox>,
    future: Pin<Box<dyn Future<Output = Result<()>>>>,
}

/// The host of one pass: the world fills it before a poll, and empties it afterwards.
#[derive(Default)]
struct Mailbox(Mutex<Mail>);

#[derive(Default)]
struct Mail {
    now: Now,
    view: Arc<View>,
    /// The readers of its node when it began.
    own: BTreeMap<PartitionId, Reader>,
    /// The reader and the monotonic clock of each primary.
    primaries: BTreeMap<PartitionId, (Reader, u64)>,
    /// Its node's access to the archive.
    archive: Option<Access>,
    last_tag: u64,
    /// The last request, if that is a plain barrier.
    last_barrier: Option<Barrier>,
    /// The last barrier that was reached.
    reached: BarrierPosition,
    submitted: Vec<Input>,
    /// The barriers for whichever nodes lead their partitions.
    remote: Vec<(PartitionId, Input)>,
    /// By tag; none until it comes.
    replies: BTreeMap<u64, Option<Result<WorkReply>>>,
    reports: Vec<JobPart>,
}

impl Mailbox {
    fn wait<T>(&self, take: impl Fn(&mut Mail) -> Option<Result<T>> + Send + 'static) -> HostFuture<'_, T> {
        Box::pin(poll_fn(move |_| take(&mut self.0.lock()).map_or(Poll::Pending, Poll::Ready)))
    }
}

impl Mail {
    fn read<T>(&self, partition: PartitionId, map: MapId, read: impl FnOnce(&TableReader) -> T) -> Result<T> {
        let (reader, now_us) =
            self.primaries.get(&partition).ok_or_else(|| Error::unavailable("no primary"))?;
        Ok(reader.read_table(map, read, || *now_us)?)
    }
}

impl ReadHost for Mailbox {
    fn now(&self) -> Now {
        self.0.lock().now
    }

    /// Until the next turn.
    fn sleep(&self, _: &mut Backoff) -> HostFuture<'_, ()> {
        let since_us = self.now().mono_us;
        self.wait(move |mail| (mail.now.mono_us > since_us).then_some(Ok(())))
    }

    /// The call times out, because the other node may crash.
    fn barrier(&self, partition: PartitionId, map: MapId, barrier: Barrier) -> HostFuture<'_, WorkReply> {
        let until_us = self.now().mono_us + 1_000_000;
        let view = self.0.lock().view.clone();
        let mut reply = self.submit(partition, view.maps[&map].clone(), JobWork::Barrier(barrier));
        let mail = &mut *self.0.lock();
        mail.remote.extend(mail.submitted.pop().map(|input| (partition, input)));
        Box::pin(poll_fn(move |cx| match reply.as_mut().poll(cx) {
            Poll::Pending if self.now().mono_us > until_us => {
                Poll::Ready(Err(Error::unavailable("no answer")))
            }
            poll => poll,
        }))
    }

    fn pull_events(&self, partition: PartitionId, query: EventQuery) -> HostFuture<'_, EventPage> {
        let mail = self.0.lock();
        let rows = mail.read(partition, query.map, TableReader::rows);
        Box::pin(ready(rows.and_then(|rows| query.page(&mail.view.maps[&query.map], rows))))
    }

    fn read_rows<'a>(&'a self, keys: &'a [WantedRow]) -> HostFuture<'a, Vec<Option<Record>>> {
        let read = |WantedRow { map, key, .. }: &WantedRow| {
            let partition = embergrid_base::topology::partition_of(key, PARTITIONS);
            self.0.lock().read(partition, *map, |table| table.find(key.packed()))
        };
        Box::pin(ready(keys.iter().map(read).collect()))
    }

    fn read_archive<'a>(
        &'a self,
        map: &'a Arc<MapView>,
        selection: Selection,
    ) -> HostFuture<'a, ArchiveReader> {
        let access = self.0.lock().archive.clone().expect("only a run with an archive reads one");
        Box::pin(async move { access.read_archive(map, selection).await })
    }

    fn scratch(&self) -> Box<dyn Scratch> {
        Box::new(Vec::new())
    }
}

impl Host for Mailbox {
    fn reader(&self, partition: PartitionId) -> Result<Reader> {
        self.0.lock().own.get(&partition).cloned().ok_or_else(|| Error::unavailable("not the primary"))
    }

    fn submit(&self, partition: PartitionId, map: Arc<MapView>, work: JobWork) -> HostFuture<'_, WorkReply> {
        let mut mail = self.0.lock();
        mail.last_tag += 1;
        mail.last_barrier = if let JobWork::Barrier(barrier) = work { Some(barrier) } else { None };
        let reply_to = ReplyTo { connection: JOBS, tag: mail.last_tag };
        mail.submitted.push(Input::Job(partition, JobBatch { reply_to, map, work }));
        mail.replies.insert(reply_to.tag, None);
        self.wait(move |mail| {
            let reply = mail.replies.get_mut(&reply_to.tag)?.take()?;
            if let Ok(WorkReply::Reached(reached)) = reply {
                mail.reached = reached;
            }
            Some(reply)
        })
    }

    fn rows_per_batch(&self, _: &Compiled) -> Result<usize> {
        Ok(usize::MAX)
    }

    fn score(
        &self,
        map: &MapView,
        binding: &Arc<Compiled>,
        rows: &[Record],
    ) -> Result<Vec<(Record, Result<Scores>)>> {
        let predict = |record: &Record| {
            let (row, _) = record.unpack(map.map.schema().unwrap())?;
            models::predict(binding, row, &Key::from_packed(record.key())?, false)
        };
        Ok(rows.iter().map(|row| (row.clone(), predict(row))).collect())
    }

    /// The oracle of purges judges the disks.
    fn has_purged(&self, _: CatalogVersion) -> HostFuture<'_, bool> {
        Box::pin(ready(Ok(true)))
    }

    fn report(&self, part: JobPart) {
        self.0.lock().reports.push(part);
    }
}

impl World {
    pub(super) fn has_pass(&self, job: &Job, partition: PartitionId) -> bool {
        self.passes.iter().any(|pass| pass.job.id == job.id && pass.partitions.contains(&partition))
    }

    /// Begins a pass if the job has work in the partition. One that spans the node takes its other partitions
    /// along.
    pub(super) fn begin_job_pass(&mut self, job: Arc<Job>, partition: PartitionId) -> Option<()> {
        let node = self.primary_node(partition)?;
        if !job.is_open(partition) {
            return None;
        }

        let has_archive = self.view.maps.get(&job.map).is_some_and(|view| view.map.archive.is_some());
        let joins = |other| {
            (self.plan.context || self.plan.upstream || self.plan.archive)
                && job.stage.spans_node(has_archive)
                && job.is_open(other)
                && self.primary_node(other) == Some(node)
                && !self.has_pass(&job, other)
        };
        let partitions =
            Vec::from_iter((0..PARTITIONS).map(PartitionId).filter(|at| *at == partition || joins(*at)));

        let process = self.machine(node).process.as_ref()?;
        let own = partitions.iter().filter_map(|at| Some((*at, process.reader(*at).ok()?))).collect();
        let generation = process.core(partitions[0])?.configuration().generation;
        let process = (node, process.setup.incarnation);
        if job.stage == JobStage::Replay {
            self.oracles.note_replay(&job, self.now_us);
        }

        self.scheduled += 1;
        let archive = self.plan.archive.then(|| Access::new(&self.archive.lake, node));
        let mail = Mail { own, archive, last_tag: self.scheduled << 32, ..Mail::default() };
        let host = Arc::new(Mailbox(Mutex::new(mail)));
        let least_budget =
            if self.is_calm && (self.plan.context || self.plan.upstream) { CALM_BUDGET } else { 0 };
        let pass = Pass {
            host: host.clone(),
            job: job.clone(),
            view: self.view.clone(),
            partition_count: PARTITIONS,
            max_batch_rows: if self.plan.processors {
                self.dice.between(2, 16) as usize
            } else {
                self.dice.one_of(&[32, 256])
            },
            budget: self.dice.one_of(&BUDGETS).max(least_budget),
        };
        let future = Box::pin(pass.run(partitions.clone()));
        let version = self.view.version;
        self.passes.push(RunningPass { job, partitions, generation, version, process, host, future });
        Some(())
    }

    pub(super) fn answer_job(&mut self, reply_to: ReplyTo, reply: Result<WorkReply>) {
        for pass in &self.passes {
            pass.host.0.lock().replies.entry(reply_to.tag).and_modify(|slot| *slot = Some(reply.clone()));
        }
    }

    /// Gives a turn to the passes that are selected by their job and partitions.
    pub(super) fn poll_passes(&mut self, is_due: impl Fn(&Job, &[PartitionId]) -> bool) -> Verdict {
        let due = Vec::from_iter(self.passes.extract_if(.., |pass| is_due(&pass.job, &pass.partitions)));
        for mut pass in due {
            let end = self.poll_pass(&mut pass);
            self.report_parts(&pass)?;
            match end {
                Some(Poll::Pending) => self.passes.push(pass),
                Some(Poll::Ready(Ok(()))) => {}
                Some(Poll::Ready(Err(error))) if !Pass::starts_over(&error) => {
                    return Err(format!("{:?} is stuck: {error}", pass.job));
                }
                _ if pass.job.is_update() => {
                    self.seen.updates_cut += u64::from(pass.host.0.lock().replies.len() > 1)
                }
                _ => self.seen.backfills_cut += 1,
            }
        }
        Ok(())
    }

    /// None if the pass is dropped: with its process, with its round, or as by a pause.
    fn poll_pass(&mut self, pass: &mut RunningPass) -> Option<Poll<Result<()>>> {
        let (node, incarnation) = pass.process;
        let is_dropped = !pass.job.is_update() && (!self.is_current(&pass.job) || self.interrupts(pass));
        if is_dropped || self.machine(node).incarnation() != Some(incarnation) {
            return None;
        }

        let primaries =
            (0..PARTITIONS).map(PartitionId).filter_map(|at| Some((at, self.primary_reader(at)?))).collect();
        let mut mail = pass.host.0.lock();
        mail.now = self.now_at(node)?;
        mail.view = self.view.clone();
        mail.primaries = primaries;
        drop(mail);
        if self.plan.rolling {
            self.note_read(pass)?;
        }

        // With few polls, writes come between the read of rows and their amendment.
        let count = if self.plan.rolling { 64 } else { self.dice.one_of(&[1, 4, 64]) };
        let mut polls =
            (0..count).map(|_| pass.future.as_mut().poll(&mut Context::from_waker(Waker::noop())));
        let end = polls.find(Poll::is_ready).unwrap_or(Poll::Pending);

        for input in std::mem::take(&mut pass.host.0.lock().submitted) {
            self.machine(node).process.as_mut()?.post(input);
            self.wake(node);
        }
        for (partition, input) in std::mem::take(&mut pass.host.0.lock().remote) {
            let node = self.primary_node(partition)?;
            self.machine(node).process.as_mut()?.post(input);
            self.wake(node);
        }
        Some(end)
    }

    /// Whether a pass ends early in this turn. Long passes must get through too.
    fn interrupts(&mut self, pass: &RunningPass) -> bool {
        if self.is_calm {
            // A pass that cannot read the files of a newer schema would start over only after a minute.
            return self.plan.archive && pass.version < self.view.version;
        }
        if self.plan.archive {
            return self.dice.below(500) == 0;
        }
        self.dice.percent(if pass.job.is_rebuild() { 1 } else { 3 })
    }

    /// Shows the oracle of rolling features the rows that a pass reads in this turn, if it has reached a
    /// barrier.
    fn note_read(&mut self, pass: &RunningPass) -> Option<()> {
        let mail = pass.host.0.lock();
        let partition = pass.partitions[0];
        if let Some(Some(Ok(WorkReply::Reached(as_of)))) = mail.replies.values().next_back()
            && !matches!(mail.last_barrier, Some(Barrier::Definition))
        {
            mail.own[&partition].check(mail.now.mono_us).ok()?;
            let timeline = self.oracles.timeline_mut(partition, pass.generation);
            timeline.ledger.read_by_job(
                &timeline.payments(),
                Seq(as_of.version.0),
                mail.now.wall.known().ok()?,
                mail.last_barrier.is_none(),
            );
        }
        Some(())
    }

    /// Whether the round of a job has not ended.
    fn is_current(&self, job: &Job) -> bool {
        self.control.latest().job(job.id).is_ok_and(|now| now.round == job.round && !now.state.is_over())
    }

    pub(super) fn now_at(&mut self, node: NodeId) -> Option<Now> {
        let now_us = self.now_us;
        let machine = self.machine(node);
        Some(machine.process.as_ref()?.now(&machine.clock, now_us))
    }

    pub(super) fn primary_reader(&mut self, partition: PartitionId) -> Option<(Reader, u64)> {
        let node = self.primary_node(partition)?;
        Some((self.machine(node).process.as_ref()?.reader(partition).ok()?, self.now_at(node)?.mono_us))
    }

    fn report_parts(&mut self, RunningPass { job, generation, host, .. }: &RunningPass) -> Verdict {
        let barrier = host.0.lock().reached.version;
        for part in std::mem::take(&mut host.0.lock().reports) {
            // The position of an ended job is dropped, and its counts with it.
            if job.is_update() && self.is_current(job) {
                self.oracles
                    .timeline_mut(part.partition, *generation)
                    .updates
                    .check_finished(job, part.tally)?;
                self.seen.updated_rows += part.tally.done;
            }
            if job.stage == JobStage::Score && self.is_current(job) {
                scores::check_finished(self.oracles.timeline_mut(part.partition, *generation), job, barrier)?;
                self.seen.rescored_rows += part.tally.done;
            }
            if job.is_backfill() {
                self.oracles.timeline_mut(part.partition, *generation).ledger.finish_pass();
            }
            let at = clock::elapsed(self.now_us);
            self.order(Command::Job(job.id, JobChange::Progress(job.round, vec![part]), at));
        }
        Ok(())
    }
}
