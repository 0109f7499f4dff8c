//! Rule 67: history is seeded once, and replayed in the order of its times.

use embergrid_api::report::job::JobState;
use embergrid_base::row::CONTEXT;
use embergrid_catalog::{JobChange, JobPart, JobStage, JobTally, JobTask, NewJob};
use embergrid_types::{Class, JobId, NodeId, PartitionId, RowVersion};

use super::*;
use crate::{
    job::{
        Pass,
        replay::{results, windows::WindowReplay},
        seed::send_events,
        tests::{Recorder, finish},
    },
    partition::{
        Barrier, BarrierPosition, Cause, JobBatch, JobWork, MapView, ReplayMode, ReplyTo, WorkReply,
    },
};

/// Counts the payments of the same amount, whatever their cards.
pub(super) const PEERS: &str = "[[context.windows]]\nentity = 'cast(amount as bigint)'\nfeatures = [{ name = 'peers', agg = 'count', over = '10s' }]\n";

/// A barrier after all rows.
const LATEST: RowVersion = RowVersion(i64::MAX as u64);

pub(super) fn with_peers() -> String {
    rolling(&[COUNT]) + PEERS
}

fn start(recompute: bool) -> Command {
    Command::StartJob(NewJob::new(
        "payments",
        JobTask::Backfill { features: Vec::new(), recompute },
        Timestamp(0),
    ))
}

fn report(round: u32, failure: Option<&str>) -> Command {
    let finished = vec![JobPart { failure: failure.map(str::to_owned), ..JobPart::new(PartitionId(0)) }];
    Command::Job(JobId(1), JobChange::Progress(round, finished), Timestamp(0))
}

impl Payments {
    fn map_view(&self) -> Arc<MapView> {
        self.view().maps[&PAYMENTS].clone()
    }

    fn rows(&self) -> Vec<Record> {
        (0..usize::MAX)
            .map_while(|shard| self.bench.core.state.store.shard(PAYMENTS, shard))
            .flatten()
            .collect()
    }

    fn load(&mut self, row: &str, ms: i64, amount: f64) {
        self.request(with_mode(PutMode::History, self.payment(row, ms, amount)));
    }

    /// Submits a step. Returns its reply, unless that waits for a delivery.
    fn submit(&mut self, work: JobWork) -> Option<Result<WorkReply>> {
        let batch = JobBatch { reply_to: ReplyTo::default(), map: self.map_view(), work };
        self.effects(Input::Job(batch)).into_iter().find_map(|effect| match effect {
            Effect::WorkReply(_, reply) => Some(reply),
            _ => None,
        })
    }

    fn amend(&mut self, work: JobWork) {
        assert!(matches!(self.submit(work), None | Some(Ok(WorkReply::Amended { locked: 0, .. }))));
    }

    /// None if its condition does not hold.
    fn barrier(&mut self, barrier: Barrier) -> Option<BarrierPosition> {
        self.submit(JobWork::Barrier(barrier))?.and_then(WorkReply::into_position).ok()
    }

    fn seed(&mut self, added: &[String]) -> Vec<JobWork> {
        let (host, pass) = Recorder::with_any_job(&self.bench, "payments");
        finish(send_events(&pass.target(PartitionId(0)).unwrap(), self.rows(), added)).unwrap();
        host.log().submitted.clone()
    }

    /// Replays the rows `own`, and pulls the events of `others`. Returns the steps and the number of pulls.
    fn replay_part(
        &self,
        mode: ReplayMode,
        budget: usize,
        own: &[Record],
        others: &[Record],
    ) -> (Vec<JobWork>, usize) {
        let host = self.replay_upto(LATEST, mode, budget, own, others);
        let log = host.log();
        let steps = log.submitted.iter().filter(|work| !matches!(work, JobWork::Barrier(_)));
        (steps.cloned().collect(), log.pulls)
    }

    fn replay_upto(
        &self,
        barrier: RowVersion,
        mode: ReplayMode,
        budget: usize,
        own: &[Record],
        others: &[Record],
    ) -> Arc<Recorder> {
        let (host, pass) = Recorder::with_any_job(&self.bench, "payments");
        host.log().remote_rows = others.to_vec();
        let pass = Pass { budget, ..pass };
        let mut replay = WindowReplay::new(self.map_view(), mode).unwrap();
        replay.add_partition(PartitionId(0), own.to_vec(), barrier, self.bench.now().wall);
        let rows = finish(replay.compute(&pass, &[PartitionId(1)])).unwrap().remove(0);
        finish(results::store(&pass.target(PartitionId(0)).unwrap(), mode, rows)).unwrap();
        host
    }

    pub(super) fn replay_all(&mut self, mode: ReplayMode) {
        for step in self.replay_part(mode, usize::MAX, &self.rows(), &[]).0 {
            self.amend(step);
        }
    }

    /// The number of static lookups in a replay.
    fn lookups(&self, mode: ReplayMode) -> usize {
        self.replay_upto(LATEST, mode, usize::MAX, &self.rows(), &[]).log().lookups
    }

    fn status(&self, row: &str) -> String {
        let schema = self.schema();
        let record = self.record(row);
        let status = RowRef::new(schema, record.value()).unwrap().value(schema.require(CONTEXT).unwrap());
        status.as_str().unwrap_or("none").to_owned()
    }

    fn undelivered(&self) -> usize {
        (0..usize::MAX)
            .map_while(|shard| self.bench.core.state.store.shard(PAYMENTS.outbox(), shard))
            .flatten()
            .count()
    }
}

#[test]
fn loaded_rows_count_earlier_events_by_time_and_key_and_are_scored_only_afterwards() {
    let mut map = Payments::of(1, &with_peers()).bound();
    for (row, ms, amount) in
        [("c1", 0, 1.0), ("b1", 0, 1.0), ("a1", -1_000, 1.0), ("d1", -20_000, 1.0), ("e1", 0, 2.0)]
    {
        map.load(row, ms, amount);
    }
    let view = map.map_view();
    let pending = map.record("c1");
    assert_eq!(
        view.unscored(&pending).map(|unscored| unscored.cause).collect::<Vec<_>>(),
        [Cause::AwaitingBackfill]
    );
    assert!(!pending.unscored());
    map.replay_all(ReplayMode::Fill);
    assert_eq!(
        ["a1", "b1", "c1", "d1", "e1"].map(|row| map.integer(row, "peers")),
        [0, 1, 2, 0, 0].map(Some)
    );
    assert_eq!(map.status("c1"), "replayed");
    assert!(map.record("c1").unscored());
    assert_eq!(map.record("c1").row_version(), pending.row_version());
}

#[test]
fn the_values_depend_neither_on_the_partitions_nor_on_the_budget() {
    let mut map = Payments::of(1, &with_peers());
    let name = |id: i64| format!("{}{id}", ["a", "b", "c"][id as usize % 3]);
    (0..60).for_each(|id| map.load(&name(id), id - 60, (id % 6) as f64));
    let rows = map.rows();
    let (left, right) = rows.split_at(25);
    for (own, others, budget) in [(left, right, usize::MAX), (right, left, 1)] {
        let (steps, pulls) = map.replay_part(ReplayMode::Fill, budget, own, others);
        assert_eq!(pulls, 1, "the rows are read once");
        steps.into_iter().for_each(|step| map.amend(step));
    }
    (0..60).for_each(|id| assert_eq!(map.integer(&name(id), "peers"), Some(id / 6), "row {id}"));
    assert_eq!(map.replay_part(ReplayMode::Fill, 1, &map.rows(), &[]).1, 0, "no row needs a second replay");
}

#[test]
fn a_replay_fills_an_overwritten_row_but_not_another_event_under_its_key() {
    let mut map = Payments::of(1, &with_peers());
    ["a1", "b1", "c1"].into_iter().for_each(|row| map.load(row, 0, 1.0));
    let (steps, _) = map.replay_part(ReplayMode::Fill, usize::MAX, &map.rows(), &[]);
    map.request(map.payment("b1", 0, 1.25));
    map.request(remove("c1"));
    map.load("c1", 0, 1.0);
    steps.into_iter().for_each(|step| map.amend(step));
    assert_eq!((map.integer("b1", "peers"), map.status("c1").as_str()), (Some(1), "pending"));
}

#[test]
fn a_seed_sends_each_row_once_and_its_end_makes_the_feature_ready() {
    let mut map = Payments::new();
    map.pay("a1", -1);
    map.pay("b1", 0);
    map.apply(payments(&with_peers()));
    map.apply(start(false));
    let upto = map.barrier(Barrier::Definition).unwrap();
    let steps = map.seed(&[]);
    steps.iter().chain(&steps).for_each(|step| map.amend(step.clone()));
    assert_eq!((map.undelivered(), map.seed(&[]).len()), (2, 0));
    assert!(map.barrier(Barrier::Delivered(upto)).is_some(), "later events do not count");
    let upto = map.barrier(Barrier::Definition).unwrap();
    assert!(map.barrier(Barrier::Delivered(upto)).is_none());

    map.apply(report(0, None));
    let definition = map.map_view().map.clone();
    assert_eq!(definition.enrichment.ready, definition.level());
    map.replay_all(ReplayMode::Fill);
    assert_eq!((map.integer("b1", "peers"), map.status("b1").as_str()), (Some(1), "replayed"));
}

#[test]
fn a_backfill_that_is_asked_for_again_repeats_its_replay_and_ignores_earlier_reports() {
    let mut map = Payments::of(1, &with_peers());
    for command in
        [start(false), start(false), report(0, None), report(0, None), start(false), report(1, None)]
    {
        map.apply(command);
    }
    let job = map.bench.catalog.job(JobId(1)).unwrap();
    assert_eq!((job.state, job.round, job.stage), (JobState::Running, 2, JobStage::Replay));
    map.apply(report(2, None));
    assert_eq!(map.bench.catalog.jobs().map(|job| job.state).collect::<Vec<_>>(), [JobState::Done]);
}

#[test]
fn the_rejections_of_the_seed_still_count_after_the_replay() {
    let mut map = Payments::of(1, &with_peers());
    let mut seeded = report(0, None);
    let Command::Job(_, JobChange::Progress(_, finished), _) = &mut seeded else { unreachable!() };
    finished[0].tally = JobTally { done: 3, rejected: 2, ..JobTally::default() };
    for command in [start(false), seeded, report(1, None)] {
        map.apply(command);
    }
    let job = map.bench.catalog.job(JobId(1)).unwrap();
    assert_eq!((job.state, job.rejected()), (JobState::Done, 2));
}

#[test]
fn only_a_recompute_replaces_served_windows() {
    let mut map = Payments::new();
    map.pay("a1", 0);
    assert_eq!(map.pay("a2", -5_000), ["too_late", "a2 n=null"]);
    map.replay_all(ReplayMode::Fill);
    assert_eq!([map.row("a1"), map.row("a2")], ["a1 n=0", "a2 n=null"]);
    map.replay_all(ReplayMode::Recompute);
    assert_eq!([map.row("a1"), map.row("a2")], ["a1 n=1", "a2 n=0"]);
}

#[test]
fn a_recompute_leaves_the_rows_that_were_created_after_its_barrier() {
    let mut map = Payments::of(1, &with_peers());
    map.load("a1", 0, 1.0);
    let barrier = map.barrier(Barrier::Definition).unwrap();
    map.load("b1", -1, 1.0);
    for step in map
        .replay_upto(barrier.version, ReplayMode::Recompute, usize::MAX, &map.rows(), &[])
        .log()
        .submitted
        .drain(..)
        .filter(|work| !matches!(work, JobWork::Barrier(_)))
    {
        map.amend(step);
    }
    assert_eq!((map.integer("a1", "peers"), map.status("b1").as_str()), (Some(1), "pending"));
}

#[test]
fn no_later_backfill_resumes_a_paused_recompute() {
    let mut map = Payments::new();
    map.apply(start(true));
    map.apply(Command::Job(JobId(1), JobChange::Pause(None), Timestamp(0)));
    map.apply(payments(&with_peers()));
    assert_eq!(map.bench.catalog.apply(&start(false)).unwrap_err().class, Class::Conflict);
    assert_eq!(map.bench.catalog.job(JobId(1)).unwrap().state, JobState::Paused);
}

#[test]
fn an_added_computed_column_is_filled_by_the_seed() {
    let mut map = Payments::new();
    map.pay("a1", 0);
    map.pay("a2", 0);
    map.apply(payments(&format!("computed = [{{ name = 'next', expr = 'n + 1' }}]\n{}", rolling(&[COUNT]))));
    map.seed(&["next".to_owned()]).into_iter().for_each(|step| map.amend(step));
    assert_eq!([map.integer("a1", "next"), map.integer("a2", "next")], [Some(1), Some(2)]);
}

#[test]
fn a_lookup_that_turns_static_is_read_for_older_rows_only() {
    let known = |is_static: bool| {
        let lookup =
            "[[context.lookups]]\nname = 'known'\nmap = 'plain'\nkey = 'cast(nullif(amount, 1) as varchar)'";
        payments(&format!("{}{lookup}\nstatic = {is_static}", rolling(&[COUNT])))
    };
    let mut map = Payments::new();
    map.request(map.payment("a1", 0, 2.0));
    map.apply(known(false));
    assert_eq!(map.lookups(ReplayMode::Fill), 0);
    map.apply(known(true));
    assert_eq!(map.lookups(ReplayMode::Fill), 1);
    // This row is served without a key, and gets one later.
    map.pay("b1", 0);
    map.request(map.payment("b1", 0, 2.0));
    assert_eq!(map.lookups(ReplayMode::Recompute), 1);
}

#[test]
fn a_seed_sends_no_events_to_a_full_node() {
    let mut map = Payments::new();
    map.pay("a1", 0);
    map.apply(payments(&with_peers()));
    map.input(Input::FullPartitions(Arc::new([(PartitionId(0), NodeId(9))].into())));
    let work = map.seed(&[]).remove(0);
    let batch = JobBatch { reply_to: ReplyTo::default(), map: map.map_view(), work };
    assert_eq!(map.input(Input::Job(batch)), [Class::Overloaded.name()]);
}
