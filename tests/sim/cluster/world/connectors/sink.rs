//! The task of a sink. It takes its target over and drives a `SinkWriter` as `connectors::sink` does, with a
//! subscription to the real feeds. A commit may reach the target after its task has ended.

use std::sync::Arc;

use embergrid_base::mutant::Mutant;
use embergrid_catalog::{Catalog, Checkpoint, ConnectorCommand, RunState, Sink, TaskId};
use embergrid_core::ingest::{Commit, CommitPolicy, SinkWriter};
use embergrid_types::{NodeId, PartitionId};

use super::RETRY_US;
use crate::{
    cluster::{
        events::Event,
        oracle::{Verdict, feeds::About},
        subscriber::Subscriber,
        target::{Guard, Item, Transaction},
        world::{PARTITIONS, World},
    },
    orders,
    readings::{self, SINKS},
};

/// Every row counts as one byte.
const POLICY: CommitPolicy = CommitPolicy { max_bytes: 16, max_age_us: 40_000, commits_empty: true };
/// The least time between two reports to the catalog.
const REPORT_US: u64 = 2_000_000;

pub(super) struct SinkTask {
    pub(super) id: TaskId,
    /// Its index in [`SINKS`].
    sink: usize,
    /// Its next step is not before then.
    due_us: u64,
    stage: Stage,
}

enum Stage {
    Stopped,
    Connected(Arc<Sink>),
    Fenced(Arc<Sink>, u64),
    /// Only with the known fault: it has read this checkpoint, and has yet to fence.
    Read(Arc<Sink>, Option<Checkpoint>),
    Running(Box<Attempt>),
}

struct Attempt {
    writer: SinkWriter,
    epoch: u64,
    subscriber: usize,
    /// The items of the open transaction.
    items: Vec<(PartitionId, Item)>,
    /// The commit that awaits its reply, with the number of its transaction.
    committing: Option<(u64, Commit)>,
    report_us: u64,
}

impl SinkTask {
    /// The task that a catalog places on a node.
    pub(super) fn placed(catalog: &Catalog, sink: usize, node: NodeId) -> Option<Self> {
        let entry = &catalog.sinks()[SINKS[sink]];
        (entry.connector.state == RunState::Running && catalog.sink_node(entry) == Some(node))
            .then(|| SinkTask { id: entry.connector.task_on(node), sink, due_us: 0, stage: Stage::Stopped })
    }
}

impl World {
    pub(super) fn run_sink(&mut self, node: NodeId, task: &mut SinkTask) -> Verdict {
        if let Stage::Running(attempt) = &mut task.stage {
            if !self.move_changes(task.id, task.sink, attempt) {
                self.end_attempt(task);
            }
        } else if task.due_us <= self.now_us {
            task.due_us = self.now_us + self.target_delay_us();
            task.stage = self.take_over(node, task)?;
        }
        Ok(())
    }

    pub(super) fn end_attempt(&mut self, task: &mut SinkTask) {
        task.due_us = self.now_us + RETRY_US;
        if let Stage::Running(attempt) = std::mem::replace(&mut task.stage, Stage::Stopped) {
            self.close_subscriber(attempt.subscriber);
        }
    }

    /// The stage after the next step of an attempt that is not running yet.
    fn take_over(&mut self, node: NodeId, task: &mut SinkTask) -> Result<Stage, String> {
        let catalog = self.process_of(node).catalog().clone();
        let holds_lease = self.holds_lease(node);
        let entry = &catalog.sinks()[SINKS[task.sink]];
        let target = &mut self.connectors.targets[task.sink];
        let (sink, epoch, stored) = match std::mem::replace(&mut task.stage, Stage::Stopped) {
            Stage::Stopped if holds_lease && entry.connector.task_on(node) == task.id => {
                return Ok(Stage::Connected(entry.clone()));
            }
            Stage::Connected(sink) if holds_lease && catalog.sink_node(&sink) == Some(node) => {
                return Ok(match Mutant::ReadsBeforeFencing.is_on() {
                    true => Stage::Read(sink, target.checkpoint.clone()),
                    false => Stage::Fenced(sink, target.fence()),
                });
            }
            Stage::Fenced(sink, epoch) => (sink, epoch, target.checkpoint.clone()),
            Stage::Read(sink, stored) => (sink, target.fence(), stored),
            _ => return Ok(Stage::Stopped),
        };
        let now_us = self.mono_us(node);
        let writer = SinkWriter::resume(&sink, stored, POLICY, now_us, now_us)
            .map_err(|error| format!("the sink {} cannot resume: {error:?}", sink.connector.name))?;
        self.seen.sink_resumes += u64::from(writer.start().is_some());
        let map = if self.plan.upstream { orders::MAP } else { readings::MAP };
        let all_rows = About { map, condition: None, above: None };
        let subscriber =
            self.open_subscriber(Subscriber::of_sink(all_rows, PARTITIONS, writer.start()), node);
        let attempt =
            Attempt { writer, epoch, subscriber, items: Vec::new(), committing: None, report_us: 0 };
        Ok(Stage::Running(Box::new(attempt)))
    }

    /// Whether a node serves one of the partitions that it leads, or leads none.
    fn holds_lease(&self, node: NodeId) -> bool {
        let process = self.process_of(node);
        let mut led =
            (0..PARTITIONS).map(PartitionId).filter(|at| process.primary(*at) == Some(node)).peekable();
        led.peek().is_none()
            || led.any(|at| process.reader(at).is_ok_and(|reader| reader.check(self.mono_us(node)).is_ok()))
    }

    fn target_delay_us(&mut self) -> u64 {
        let is_slow = !self.is_calm && self.dice.percent(5);
        self.dice.below(if is_slow { 400_000 } else { 10_000 })
    }

    /// Ends a commit, writes what has come, and begins the next commit if it is due. Returns false if a
    /// commit has failed.
    fn move_changes(&mut self, task: TaskId, sink: usize, attempt: &mut Attempt) -> bool {
        let now_us = self.mono_us(task.node);
        if let Some((number, commit)) = &attempt.committing {
            match self.connectors.targets[sink].replies.remove(number) {
                None => return true,
                Some(false) => return false,
                Some(true) => {}
            }
            let report = attempt.writer.end_commit(commit.clone(), now_us).report;
            if let Some(checkpoint) = report
                && attempt.report_us <= self.now_us
            {
                attempt.report_us = self.now_us + REPORT_US;
                self.propose_as_task(task.node, ConnectorCommand::Checkpoint(task, checkpoint));
            }
            attempt.committing = None;
        }

        let items = self.subscribers[attempt.subscriber].inbox.replace(Vec::new()).unwrap_or_default();
        let rows = items.iter().filter(|(_, item)| item.is_row()).count();
        attempt.writer.read(rows > 0, true, now_us);
        if !items.is_empty() {
            attempt.writer.written(rows as u64, rows, now_us);
            attempt.items.extend(items);
        }

        if attempt.writer.commit_due_us() <= now_us {
            self.begin_commit(sink, attempt, now_us);
        }
        true
    }

    fn begin_commit(&mut self, sink: usize, attempt: &mut Attempt, now_us: u64) {
        let token = self.subscribers[attempt.subscriber].partial_token(self.sourced_map());
        let commit = attempt.writer.begin_commit(token, now_us);
        let Commit::Target(next) = commit.clone() else { panic!("both targets commit without rows too") };
        // Each event that is scheduled raises it.
        let number = self.scheduled;
        let expected = attempt.writer.stored().cloned();
        let items = std::mem::take(&mut attempt.items);
        let transaction = Transaction { number, epoch: attempt.epoch, expected, next, items };
        let delay_us = self.target_delay_us();
        self.after(delay_us, Event::Transaction(sink, transaction));
        attempt.committing = Some((number, commit));
    }

    /// A commit reaches its target.
    pub(in crate::cluster::world) fn commit_to_target(
        &mut self,
        sink: usize,
        transaction: &Transaction,
    ) -> Verdict {
        let target = &mut self.connectors.targets[sink];
        let is_taken = target.commit(transaction);
        let is_doubtful = is_taken && !self.is_calm && self.dice.percent(1);
        target.replies.insert(transaction.number, is_taken && !is_doubtful);
        self.seen.doubtful_commits += u64::from(is_doubtful);
        match target.guard {
            _ if is_taken => return self.check_transaction(sink, transaction),
            Guard::CompareAndSet => self.seen.outdated_commits += 1,
            Guard::Fence => self.seen.fenced_commits += 1,
        }
        Ok(())
    }
}
