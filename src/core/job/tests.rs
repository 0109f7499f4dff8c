//! Rule 90: every kind of job retries, starts over and pauses alike.

use std::{
    future::ready,
    pin::pin,
    sync::Arc,
    task::{Context, Poll, Waker},
};

use embergrid_catalog::{Command, JobPart, JobStage, JobTask, NewJob, RowUpdate};
use embergrid_definitions::rolling::Horizons;
use embergrid_types::{
    Backoff, CatalogVersion, Error, ErrorDetail, MapId, NodeId, Now, PartitionId, Result, Timestamp,
};
use parking_lot::{Mutex, MutexGuard};

use super::*;
use crate::{
    binding::{Compiled, Score, ScoreValue, Scores},
    partition::{
        Barrier, BarrierPosition, Input, JobWork, MapView, View, WorkReply,
        tests::bench::{Bench, card},
    },
    store::{Reader, Record},
};

/// A host that reads the rows of a bench, and records work in place of doing it. Each sleep takes a second.
pub(crate) struct Recorder {
    reader: Reader,
    view: Arc<View>,
    log: Mutex<Log>,
}

#[derive(Default)]
pub(crate) struct Log {
    now: Now,
    /// The replies to the next submissions, last first.
    errors: Vec<Error>,
    /// The rows of every other partition.
    pub(crate) remote_rows: Vec<Record>,
    /// The horizons of every partition.
    pub(crate) horizons: Horizons,
    pub(crate) submitted: Vec<JobWork>,
    pub(crate) pulls: usize,
    pub(crate) lookups: usize,
    /// For each reply, the number of submissions by the time that it was awaited.
    awaited: Vec<usize>,
    reports: Vec<JobPart>,
    stalls: usize,
}

impl Recorder {
    fn with_job(bench: &Bench, map: &str, task: JobTask) -> (Arc<Self>, Pass) {
        let mut catalog = bench.catalog.clone();
        catalog.apply(&Command::StartJob(NewJob::new(map, task, Timestamp(0)))).unwrap();
        let job = catalog.jobs().last().unwrap().clone();
        let view = Arc::new(View::compile(&catalog).unwrap());
        let log = Mutex::new(Log { now: bench.now(), ..Log::default() });
        let host = Arc::new(Recorder { reader: bench.core.reader(), view: view.clone(), log });
        (host.clone(), Pass { host, job, view, partition_count: 1, max_batch_rows: 2, budget: usize::MAX })
    }

    pub(crate) fn with_any_job(bench: &Bench, map: &str) -> (Arc<Self>, Pass) {
        Self::with_job(
            bench,
            map,
            JobTask::Update {
                update: RowUpdate::Set("SET amount = 1".into()),
                mode: embergrid_catalog::UpdateMode::Plain,
            },
        )
    }

    pub(crate) fn log(&self) -> MutexGuard<'_, Log> {
        self.log.lock()
    }
}

impl ReadHost for Recorder {
    fn now(&self) -> Now {
        self.log().now
    }

    fn sleep(&self, _: &mut Backoff) -> HostFuture<'_, ()> {
        self.log().now.mono_us += 1_000_000;
        Box::pin(ready(Ok(())))
    }

    fn barrier(&self, partition: PartitionId, map: MapId, barrier: Barrier) -> HostFuture<'_, WorkReply> {
        self.submit(partition, self.view.maps[&map].clone(), JobWork::Barrier(barrier))
    }

    fn pull_events(&self, _: PartitionId, query: EventQuery) -> HostFuture<'_, EventPage> {
        self.log().pulls += 1;
        Box::pin(ready(query.page(&self.view.maps[&query.map], self.log().remote_rows.clone())))
    }

    fn read_rows<'a>(&'a self, keys: &'a [WantedRow]) -> HostFuture<'a, Vec<Option<Record>>> {
        self.log().lookups += keys.len();
        Box::pin(ready(Ok(vec![None; keys.len()])))
    }

    fn scratch(&self) -> Box<dyn Scratch> {
        Box::new(Vec::new())
    }

    fn report_stall(&self, _: &Error) -> HostFuture<'_, ()> {
        self.log().stalls += 1;
        Box::pin(ready(Ok(())))
    }
}

impl Host for Recorder {
    fn reader(&self, _: PartitionId) -> Result<Reader> {
        Ok(self.reader.clone())
    }

    fn submit(&self, _: PartitionId, _: Arc<MapView>, work: JobWork) -> HostFuture<'_, WorkReply> {
        let reply = match work {
            JobWork::Barrier(Barrier::Horizons) => WorkReply::Horizons(self.log().horizons.clone()),
            JobWork::Barrier(_) => WorkReply::Reached(BarrierPosition::default()),
            _ => WorkReply::Amended { locked: 0, obsolete: 0 },
        };
        self.log().submitted.push(work);
        Box::pin(async move {
            let log = &mut *self.log();
            log.awaited.push(log.submitted.len());
            log.errors.pop().map_or(Ok(reply), Err)
        })
    }

    fn rows_per_batch(&self, _: &Compiled) -> Result<usize> {
        Ok(usize::MAX)
    }

    fn score(
        &self,
        _: &MapView,
        binding: &Arc<Compiled>,
        rows: &[Record],
    ) -> Result<Vec<(Record, Result<Scores>)>> {
        let score = || Score { column: binding.outputs[0].column, value: ScoreValue::F32(0.5) };
        Ok(rows.iter().map(|row| (row.clone(), Ok(Scores::from_iter([score()])))).collect())
    }

    fn has_purged(&self, _: CatalogVersion) -> HostFuture<'_, bool> {
        Box::pin(ready(Ok(true)))
    }

    fn report(&self, part: JobPart) {
        self.log().reports.push(part);
    }
}

/// Polls a future that never waits.
pub(crate) fn finish<T>(future: impl Future<Output = T>) -> T {
    let mut future = pin!(future);
    loop {
        if let Poll::Ready(output) = future.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            return output;
        }
    }
}

/// Six rows that were stored before the map was bound.
fn stored() -> Bench {
    let mut bench = Bench::new();
    (0..6).for_each(|tag| drop(bench.request(card(tag, &tag.to_string(), 1.0))));
    bench.bind("risk", "");
    bench.cut_over();
    bench
}

fn run(bench: &Bench, stage: JobStage, errors: Vec<Error>) -> (Result<()>, Log) {
    let map = &bench.catalog.binding("risk").unwrap().spec.map;
    let (host, mut pass) = match stage {
        JobStage::Score => {
            Recorder::with_job(bench, map, JobTask::Score { binding: "risk".into(), includes_decided: false })
        }
        _ => Recorder::with_any_job(bench, map),
    };
    (Arc::make_mut(&mut pass.job).stage, host.log().errors) = (stage, errors);
    (finish(pass.run(vec![PartitionId(0)])), std::mem::take(&mut host.log()))
}

#[test]
fn every_stage_treats_errors_alike() {
    let mut bench = stored();
    let busy = |message: &'static str, times| vec![Error::overloaded(message); times];
    let stages = [JobStage::Score, JobStage::Update, JobStage::Seed, JobStage::Replay];
    for stage in stages {
        let (end, log) = run(&bench, stage, [busy("a", 50), busy("b", 50)].concat());
        assert_eq!((end, log.reports.len()), (Ok(()), 1), "{stage:?}");
        for (errors, expected) in [
            (busy("a", 70), Err(Error::conflict("no progress for 60 s: a"))),
            (vec![Error::invalid("a")], Err(Error::invalid("a"))),
            (vec![Error::conflict("a")], Err(Error::conflict("a"))),
        ] {
            let stalls = usize::from(errors.len() > 1);
            let (end, log) = run(&bench, stage, errors);
            assert_eq!(end.as_ref().is_err_and(Pass::starts_over), expected != Err(Error::invalid("a")));
            assert_eq!((end, log.reports.len(), log.stalls), (expected, 0, stalls), "{stage:?}");
        }
    }
    bench.input(Input::Lease { until_us: 0 });
    for stage in stages {
        assert!(
            matches!(run(&bench, stage, Vec::new()).0, Err(error) if Pass::starts_over(&error)),
            "a former primary pauses nothing"
        );
    }
}

#[test]
fn a_full_node_is_shown_at_once_but_pauses_no_update() {
    let full = Error::overloaded("full").detail(ErrorDetail::FullNode(NodeId(1)));
    for (stage, stalls) in [(JobStage::Score, 1), (JobStage::Update, 0)] {
        let (end, log) = run(&stored(), stage, vec![full.clone(); 3]);
        assert_eq!((end, log.stalls), (Ok(()), stalls));
    }
}

#[test]
fn a_batch_is_scored_while_the_one_before_it_is_replicated() {
    let (_, log) = run(&stored(), JobStage::Score, Vec::new());
    assert_eq!((log.awaited, log.reports[0].tally.done), (vec![1, 3, 4, 4], 6));
}

#[test]
fn a_pass_that_starts_over_skips_the_rows_that_its_job_has_scored() {
    let mut bench = stored();
    bench.input(Input::Job(bench.scored_by_job(
        1,
        "risk",
        &[("0", 0.1), ("1", 0.1), ("2", 0.1), ("3", 0.1)],
    )));
    let (_, log) = run(&bench, JobStage::Score, Vec::new());
    assert_eq!((log.submitted.len(), log.reports[0].tally.done), (2, 6));
}
