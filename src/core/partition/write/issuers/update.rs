//! The running batches of update jobs, and the end of each row: its entry also stores the position of its job
//! (protocol rule 83).

use std::collections::BTreeMap;

use embergrid_base::mutant::Mutant;
use embergrid_definitions::expr::StepBudget;
use embergrid_types::{Class, Error, JobId, Key, MapId, Result};

use super::DELIVERY_WAIT_US;
use crate::{
    partition::{
        commit::{
            log_writer::{LogWriter, NewEntry},
            positions::Positions,
        },
        messages::effect::Effect,
        replica::{entry::Change, job_position::JobPosition},
        request::Origin,
        write::{WritePath, append::Completion, operation::Operation, policy::Issuer},
    },
    store::Record,
};

/// The batches in progress: at most one for each job.
#[derive(Debug, Default)]
pub(crate) struct Updates(pub(crate) BTreeMap<JobId, Run>);

#[derive(Debug)]
pub(crate) struct Run {
    pub(crate) origin: Origin,
    pub(crate) keys: std::vec::IntoIter<Key>,
    /// Ahead of the log by the rows that have not changed, which may safely be visited again.
    pub(crate) position: JobPosition,
    pub(crate) state: RunState,
}

#[derive(Debug)]
pub(crate) enum RunState {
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
}

impl Run {
    /// Moves to a key on which the update has run, or has failed with this error.
    fn advance(&mut self, key: &Key, error: Option<&Error>) {
        self.position.last_key = Some(key.clone());
        self.position.tally.count(&mut self.position.refusal, key.packed(), error);
    }

    /// The change that stores its position; none if the log has it already.
    pub(crate) fn raise(&self, job: JobId, log: &LogWriter<'_>) -> Option<Change> {
        Some(Positions(log).raise(MapId::JOB_POSITIONS, job.0.into(), &self.position)?.0)
    }
}

impl WritePath<'_> {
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
}
