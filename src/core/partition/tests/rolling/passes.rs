//! Runs the passes of jobs on the bench, one request at a time, so that tests can write in between.

use std::{
    future::{poll_fn, ready},
    pin::Pin,
    task::{Context, Poll, Waker},
};

use embergrid_catalog::{Job, JobPart, JobStage, JobTask};
use embergrid_types::{Backoff, CatalogVersion, Now, PartitionId};
use parking_lot::Mutex;

use super::*;
use crate::{
    binding::{Compiled, Scores},
    job::{EventPage, EventQuery, Host, HostFuture, Pass, ReadHost, Scratch, WantedRow, tests::Recorder},
    partition::{Barrier, JobBatch, JobWork, MapView, ReplyTo, WorkReply},
    store::{Reader, TableReader},
};

/// A pass under way.
pub(super) struct Running {
    host: Arc<Relay>,
    future: Pin<Box<dyn Future<Output = Result<()>>>>,
    pub(super) end: Option<Result<()>>,
}

struct Relay {
    reader: Reader,
    map: Arc<MapView>,
    now: Mutex<Now>,
    request: Mutex<Option<JobWork>>,
    reply: Mutex<Option<Result<WorkReply>>>,
    report: Mutex<Option<JobPart>>,
}

impl ReadHost for Relay {
    fn now(&self) -> Now {
        *self.now.lock()
    }

    fn sleep(&self, _: &mut Backoff) -> HostFuture<'_, ()> {
        self.now.lock().mono_us += 1_000_000;
        Box::pin(ready(Ok(())))
    }

    fn barrier(&self, partition: PartitionId, _: MapId, barrier: Barrier) -> HostFuture<'_, WorkReply> {
        self.submit(partition, self.map.clone(), JobWork::Barrier(barrier))
    }

    fn pull_events(&self, _: PartitionId, query: EventQuery) -> HostFuture<'_, EventPage> {
        Box::pin(ready(
            query.page(&self.map, self.reader.read_table(PAYMENTS, TableReader::rows, || 0).unwrap()),
        ))
    }

    fn read_rows<'a>(&'a self, _: &'a [WantedRow]) -> HostFuture<'a, Vec<Option<Record>>> {
        Box::pin(ready(Ok(Vec::new())))
    }

    fn scratch(&self) -> Box<dyn Scratch> {
        Box::new(Vec::new())
    }
}

impl Host for Relay {
    fn reader(&self, _: PartitionId) -> Result<Reader> {
        Ok(self.reader.clone())
    }

    fn submit(&self, _: PartitionId, _: Arc<MapView>, work: JobWork) -> HostFuture<'_, WorkReply> {
        *self.request.lock() = Some(work);
        Box::pin(poll_fn(|_| self.reply.lock().take().map_or(Poll::Pending, Poll::Ready)))
    }

    fn rows_per_batch(&self, _: &Compiled) -> Result<usize> {
        unreachable!()
    }

    fn score(&self, _: &MapView, _: &Arc<Compiled>, _: &[Record]) -> Result<Vec<(Record, Result<Scores>)>> {
        unreachable!()
    }

    fn has_purged(&self, _: CatalogVersion) -> HostFuture<'_, bool> {
        unreachable!()
    }

    fn report(&self, part: JobPart) {
        *self.report.lock() = Some(part);
    }
}

impl Running {
    /// Computes up to the next request, or to the end.
    fn advance(&mut self) {
        while self.end.is_none() && self.host.request.lock().is_none() {
            if let Poll::Ready(end) = self.future.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
                self.end = Some(end);
            }
        }
    }
}

impl Payments {
    /// Begins a pass, and hands in its first barriers. Unless one holds it up, it has then read its rows.
    pub(super) fn begin(&mut self, task: JobTask, stage: JobStage) -> Running {
        let reader = self.bench.core.reader();
        let map = self.view().maps[&PAYMENTS].clone();
        let now = self.bench.now().into();
        let host = Arc::new(Relay {
            reader,
            map,
            now,
            request: None.into(),
            reply: None.into(),
            report: None.into(),
        });
        let any = Recorder::with_any_job(&self.bench, "payments").1;
        let mut job = Job::clone(&any.job);
        job.task = task;
        job.stage = stage;
        let pass = Pass { host: host.clone(), job: Arc::new(job), budget: 32 << 10, ..any };
        let mut running = Running { host, future: Box::pin(pass.run(vec![PartitionId(0)])), end: None };
        running.advance();
        (0..2).for_each(|_| self.step(&mut running));
        if matches!(*running.host.request.lock(), Some(JobWork::OpenJournal(_))) {
            self.step(&mut running);
        }
        running
    }

    /// Hands the next request of a pass to the primary.
    pub(super) fn step(&mut self, pass: &mut Running) {
        let Some(work) = pass.host.request.lock().take() else { return };
        let batch = JobBatch { reply_to: ReplyTo::default(), map: pass.host.map.clone(), work };
        let reply = self.effects(Input::Job(batch)).into_iter().find_map(|effect| match effect {
            Effect::WorkReply(_, reply) => Some(reply),
            _ => None,
        });
        *pass.host.reply.lock() = Some(reply.unwrap());
        pass.advance();
    }

    /// Whether a pass is still under way after more steps than a few rows take.
    pub(super) fn holds_up(&mut self, pass: &mut Running) -> bool {
        (0..20).for_each(|_| self.step(pass));
        pass.end.is_none()
    }

    pub(super) fn finish(&mut self, mut pass: Running) -> JobPart {
        (0..1_000).for_each(|_| self.step(&mut pass));
        assert_eq!(pass.end, Some(Ok(())));
        pass.host.report.lock().take().unwrap()
    }
}
