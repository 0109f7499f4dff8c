//! The batches of update jobs (protocol rule 83).
//!
//! Each row takes the path of a client's write. A job has one row under way at a time, so its rows are appended in the order of
//! their keys, and it holds one lock at most. It does not wait for their commit.

use std::collections::BTreeMap;

use embergrid_base::{
    mutant::Mutant,
    types::{Class, Error, JobId, Key, Result},
};

use super::{DELIVERY_WAIT_US, positions::Positions};
use crate::{
    expr::StepBudget,
    partition::{
        Effect, JobPosition, Origin, Outcome, Request, UpdateBatch, UpdateJob, View,
        primary::{
            log_writer::{LogWriter, NewEntry},
            pending::PendingReply,
        },
        write::{WritePath, append::Completion, operation::Operation, policy::Issuer},
    },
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
    /// The request for its next key; none at its end.
    fn next_request(&mut self, job: JobId, log: &LogWriter<'_>, view: &View) -> Result<Option<Box<Request>>> {
        if let RunState::Stopped(error) = &self.state {
            return Err(error.clone());
        }
        if self.keys.len() == 0 && matches!(view.updates.get(&job), Some(UpdateJob::Paused)) {
            return Ok(None);
        }
        log.check_writable(view)?;
        let plan = view.update_plan(job)?;
        let next =
            self.keys.find(|key| self.position.is_before(key.packed()) || Mutant::IgnoresJobPosition.is_on());
        Ok(next.map(|key| Request::internal(self.origin, plan.filter.map(), key, plan.op.clone())))
    }
}

impl WritePath<'_> {
    /// Takes a batch in. [`run_updates`](Self::run_updates) runs it.
    pub(crate) fn handle_update(
        &mut self,
        UpdateBatch { origin, job, keys }: UpdateBatch,
        effects: &mut Vec<Effect>,
    ) {
        let WritePath { log, table, .. } = self;
        let position = log.check_serving().and_then(|()| match table.updates.0.contains_key(&job) {
            true => Err(Error::unavailable(format!("job {job} has another batch under way"))),
            false => JobPosition::of(Positions(log).position_row(job).as_ref()),
        });
        match position {
            Ok(position) => {
                table
                    .updates
                    .0
                    .insert(job, Run { origin, keys: keys.into_iter(), position, state: RunState::Ready });
            }
            Err(error) => effects.push(Effect::Reply { origin, answer: Err(error) }),
        }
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

    /// Whether an operation belongs to a job whose condition no longer selects the row: it may have changed since the job has read it.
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

    /// Completes the row of a job: appends its changes together with the position, or stops the batch before it.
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
                run.position.uncounted += u64::from(!outcome.uncounted().is_empty());
                run.position.advance(&op.request.key, None);
            }
            Ok(_) => {}
            Err(error) if error.concerns_row() => run.position.advance(&op.request.key, Some(&error)),
            Err(error) => run.state = RunState::Stopped(error.within(format_args!("row {}", op.request.key))),
        }
        if !changes.is_empty() {
            changes.extend(
                Positions(&self.log)
                    .move_position(job, &run.position)
                    .filter(|_| !Mutant::StoresJobPositionLater.is_on()),
            );
            self.log.append(
                NewEntry { changes, delivery_wait_us: DELIVERY_WAIT_US, ..NewEntry::default() },
                effects,
            );
        }
    }

    /// Replies to a batch. It stores the position first, if the job still has one and the log takes entries.
    fn end_update(&mut self, job: JobId, result: Result<()>, effects: &mut Vec<Effect>) {
        let Some(Run { origin, position, .. }) = self.table.updates.0.remove(&job) else { return };
        let may_store = self.view.updates.contains_key(&job) && self.log.check_writable(self.view).is_ok();
        if let Some(change) = Positions(&self.log).move_position(job, &position).filter(|_| may_store) {
            self.log.append(NewEntry::of(change), effects);
        }
        let outcome =
            Outcome { applied: true, record: Positions(&self.log).position_row(job), ..Outcome::default() };
        let answer = result.map(|()| outcome).map_err(Box::new);
        self.log.reply_after_delivery(PendingReply { origin, answer }, DELIVERY_WAIT_US, effects);
    }
}
