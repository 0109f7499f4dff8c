//! The batches of update jobs (protocol rule 83).
//!
//! Each row takes the path of a client's write. A job has one row under way at a time, so its rows are
//! appended in the order of their keys, and it holds one lock at most. It does not wait for their commit.

use embergrid_base::mutant::Mutant;
use embergrid_types::{Error, JobId, Key, MapId, Result};

use crate::{
    partition::{
        commit::{
            log_writer::{LogWriter, NewEntry},
            positions::Positions,
        },
        messages::{
            effect::Effect,
            reply::{PendingReply, WorkReply},
        },
        request::{Origin, Request},
        view::View,
        write::{
            WritePath,
            issuers::{
                DELIVERY_WAIT_US,
                update::{Run, RunState, Updates},
            },
            policy::Issuer,
        },
    },
    query::ScanCursor,
};

impl Updates {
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
