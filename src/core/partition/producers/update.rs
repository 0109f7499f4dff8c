//! The batches of update jobs (protocol rule 83).
//!
//! Each row takes the path of a client's write. A job has one row under way at a time, so its rows are
//! appended in the order of their keys, and it holds one lock at most. It does not wait for their commit.

use std::collections::BTreeMap;

use embergrid_base::mutant::Mutant;
use embergrid_definitions::expr::StepBudget;
use embergrid_types::{Class, Error, JobId, Key, MapId, Result};

use super::{DELIVERY_WAIT_US, positions::Positions};
use crate::{
    partition::{
        Change, Effect, JobPosition, Origin, Request, View, WorkReply,
        primary::{
            log_writer::{LogWriter, NewEntry},
            pending::PendingReply,
        },
        write::{WritePath, append::Completion, operation::Operation, policy::Issuer},
    },
    query::ScanCursor,
    store::Record,
};

/// The batches in progress: at most one for each job.
#[derive(Debug, Default)]
pub(crate) struct Updates(BTreeMap<JobId, Run>);

#[derive(Debug)]
struct Run {
    origin: Origin,
    keys: std::vec::IntoIter<Key>,
    /// Ahead of the log by the rows that have not changed, which may safely be visited again.
    position: JobPosition,
    state: RunState,
}

#[derive(Debug)]
enum RunState {
    Ready,
    /// A row waits for its lock, its processor, its context or its scores.
    Waiting,
    /// The batch ends before its next key.
    Stopped(Error),
}

impl Updates {
    pub(crate) fn is_idle(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn has_batch(&self, job: JobId) -> bool {
        self.0.contains_key(&job)
    }

    /// The origins of all batches that have no reply yet.
    pub(crate) fn origins(&self) -> impl Iterator<Item = Origin> {
        self.0.values().map(|run| run.origin)
    }

    fn next_runnable(&mut self) -> Option<(JobId, &mut Run)> {
        self.0
            .iter_mut()
            .find(|(_, run)| !matches!(run.state, RunState::Waiting))
            .map(|(job, run)| (*job, run))
    }
}

impl Run {
    /// Moves to a key on which the update has run, or has failed with this error.
    fn advance(&mut self, key: &Key, error: Option<&Error>) {
        self.position.last_key = Some(key.clone());
        self.position.tally.count(&mut self.position.refusal, key.packed(), error);
    }

    /// The change that stores its position; none if the log has it already.
    fn raise(&self, job: JobId, log: &LogWriter<'_>) -> Option<Change> {
        Some(Positions(log).raise(MapId::JOB_POSITIONS, job.0.into(), &self.position)?.0)
    }

    /// The request for its next key; none at its end.
    fn next_request(&mut self, job: JobId, log: &LogWriter<'_>, view: &View) -> Result<Option<Box<Request>>> {
        if let RunState::Stopped(error) = &self.state {
            return Err(error.clone());
        }
        log.check_writable(view)?;
        let plan = view.update_plan(job)?;
        let last = self.position.last_key.as_ref().filter(|_| !Mutant::IgnoresJobPosition.is_on());
        let next =
            self.keys.find(|key| last.is_none_or(|last| ScanCursor::rank(key) > ScanCursor::rank(last)));
        Ok(next.map(|key| Request::internal(self.origin, plan.filter.map(), key, plan.op.clone())))
    }
}

impl WritePath<'_> {
    /// Takes a batch in. [`run_updates`](Self::run_updates) runs it.
    pub(crate) fn begin_update(&mut self, origin: Origin, job: JobId, keys: Vec<Key>, out: &mut Vec<Effect>) {
        if self.table.updates.has_batch(job) {
            let error = Error::unavailable(format!("job {job} has another batch under way"));
            return out.push(Effect::WorkReply(origin, Err(error)));
        }
        let keys = keys.into_iter();
        let position = Positions(&self.log).get(MapId::JOB_POSITIONS, job.0.into());
        self.table.updates.0.insert(job, Run { origin, keys, position, state: RunState::Ready });
    }

    /// Takes the batches as far as they can go now.
    pub(crate) fn run_updates(&mut self, effects: &mut Vec<Effect>) {
        while let Some((job, run)) = self.table.updates.next_runnable() {
            let log = &self.log;
            match run.next_request(job, log, self.view) {
                Ok(Some(request)) => {
                    run.state = RunState::Waiting;
                    self.start(request, Issuer::Job(job), effects);
                }
                end => self.end_update(job, end.map(drop), effects),
            }
        }
    }

    /// Whether an operation belongs to a job whose condition no longer selects the row: it may have changed
    /// since the job has read it.
    #[inline]
    pub(crate) fn is_skipped_by_job(&self, op: &Operation, row: Option<&Record>) -> Result<bool> {
        let Issuer::Job(job) = op.issuer else { return Ok(false) };
        // The error is not the row's fault. The next batch reports it.
        let plan =
            self.view.update_plan(job).map_err(|error| Error { class: Class::Unavailable, ..error })?;
        let is_selected =
            row.map_or(Ok(false), |row| plan.filter.evaluate(row, &StepBudget::for_row())?)?;
        Ok(!is_selected && op.output.is_none())
    }

    /// Completes the row of a job: appends its changes together with the position, or stops the batch before
    /// it.
    pub(crate) fn complete_update(
        &mut self,
        job: JobId,
        op: &Operation,
        completion: Completion,
        effects: &mut Vec<Effect>,
    ) {
        let Completion { answer, mut changes, .. } = completion;
        let run = self.table.updates.0.get_mut(&job).expect("a batch outlives its rows");
        debug_assert!(matches!(run.state, RunState::Waiting), "a job has one row under way");
        run.state = RunState::Ready;
        match answer {
            Ok(outcome) if outcome.applied || op.output.is_some() => {
                run.position.tally.uncounted += u64::from(!outcome.uncounted().is_empty());
                run.advance(&op.request.key, None);
            }
            Ok(_) => {}
            Err(error) if error.concerns_row() => run.advance(&op.request.key, Some(&error)),
            Err(error) => run.state = RunState::Stopped(error.within(format_args!("row {}", op.request.key))),
        }
        if !changes.is_empty() {
            changes.extend(run.raise(job, &self.log).filter(|_| !Mutant::StoresJobPositionLater.is_on()));
            let entry = NewEntry { changes, delivery_wait_us: DELIVERY_WAIT_US, ..NewEntry::default() };
            self.log.append(entry, effects);
        }
    }

    /// Replies to a batch. It stores the position first, if the job still has one and the log takes entries.
    fn end_update(&mut self, job: JobId, result: Result<()>, effects: &mut Vec<Effect>) {
        let Some(run) = self.table.updates.0.remove(&job) else { return };
        let may_store = self.view.updates.contains_key(&job) && self.log.check_writable(self.view).is_ok();
        if let Some(change) = run.raise(job, &self.log).filter(|_| may_store) {
            self.log.append(NewEntry::of(change), effects);
        }
        let reply = PendingReply::Work(run.origin, Box::new(result.map(|()| WorkReply::Done)));
        self.log.reply_after_delivery(reply, DELIVERY_WAIT_US, effects);
    }
}
