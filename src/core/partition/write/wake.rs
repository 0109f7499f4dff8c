//! The end of a wait: [`WritePath::wake`] chooses the stage in which a parked operation goes on.
//!
//! Its `match` is the transition table of the write path. For each stage that can wait, it says what an
//! answer, a timer, a failure or a change of the catalog does to the operation.
//!
//! Operations also unblock each other, as when one releases its key. They do not wake the next one directly,
//! but put it on a run queue, which [`WritePath::wake_ready`] drains when the running operation has ended or
//! is parked.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use std::sync::Arc;

use embergrid_types::{Error, MapId};

use super::{
    Stage, WritePath,
    operation::{Operation, Write},
};
use crate::partition::{
    messages::{effect::Effect, invocation::ProcessorOutput},
    request::{Op, OpId},
    scores::{
        canary::{Assignment, ServedBy},
        requests::ScoreSet,
    },
    view::MapView,
};

/// The reason why an operation is resumed.
#[derive(Debug)]
pub(crate) enum Wake {
    /// The lock of the key was passed on.
    Key,
    /// The entry processor has returned.
    Output(Box<ProcessorOutput>),
    /// The last context read was answered, with its values or with their size.
    Values,
    /// The last score request of a stage of models was answered.
    Scores,
    /// The candidate model of a rollout has failed on the row, which falls back to this stable view of its
    /// map (rule 80).
    CandidateFailed(Arc<MapView>),
    /// The write's predecessor, the previous write of its entity or its batch, was appended.
    Predecessor,
    /// The stage's timer has expired.
    Deadline,
    /// The partition has switched to a catalog version in which the map, its scoring or a model has changed
    /// (rule 9).
    Cutover,
    /// The entry processor, a model or an earlier record of the batch has failed.
    Failed(Box<Error>),
}

impl WritePath<'_> {
    /// Resumes a parked operation. One that has ended meanwhile is ignored.
    pub(crate) fn wake(&mut self, id: OpId, wake: Wake, effects: &mut Vec<Effect>) {
        let Some((mut op, stage)) = self.unpark(id) else { return };
        let now_us = self.log.env.now.mono_us;

        let mut next = match (stage, wake) {
            (Stage::Lock, Wake::Key) => Stage::Resolve,
            (Stage::Process(_), Wake::Output(output)) => {
                op.output = Some(output);
                op.score_from_us = now_us;
                Stage::Resolve
            }
            (Stage::Lock | Stage::Process(_), Wake::Deadline) => Stage::rejection(deadline_error(&op)),
            // The stage itself finds out whether to repeat its reads or to go on.
            (Stage::Context(write, reads), Wake::Values | Wake::Deadline) => Stage::Context(write, reads),
            (Stage::Score(write), Wake::Scores) if write.scores.has_later_stage() => Stage::Score(write),
            (Stage::Score(write), Wake::Scores) => Stage::Order(write),
            (Stage::Score(mut write), Wake::Deadline) => {
                write.scores.end_stage();
                Stage::Score(write)
            }
            (Stage::Score(mut write), Wake::CandidateFailed(stable)) => {
                // The deadlines start again: the stable revision must not be late through the candidate's
                // fault.
                op.score_from_us = now_us;
                write.assignment = Some(Assignment { stable: stable.clone(), by: ServedBy::CandidateFailed });
                write.map = stable;
                write.scores = ScoreSet::default();
                Stage::Score(write)
            }
            (Stage::Feedback(write), Wake::Predecessor) => Stage::Feedback(write),
            (Stage::Order(write), Wake::Predecessor) => Stage::Order(write),
            (Stage::Context(write, reads), Wake::Cutover) => {
                self.restart(&op, write, |write| Stage::Context(write, reads))
            }
            (Stage::Feedback(write), Wake::Cutover) => self.restart(&op, write, Stage::Feedback),
            (Stage::Score(write) | Stage::Order(write), Wake::Cutover) => {
                self.restart(&op, write, Stage::Compute)
            }
            (stage, Wake::Failed(error)) => {
                debug_assert!(
                    stage.write().is_none_or(|write| write.event.is_none()),
                    "an admitted event is rejected"
                );
                Stage::rejection(*error)
            }
            // The stages are listed, so that a new stage does not compile until its wakes are decided.
            (
                stage @ (Stage::Lock
                | Stage::Resolve
                | Stage::Process(_)
                | Stage::Prepare(_)
                | Stage::Context(..)
                | Stage::Feedback(_)
                | Stage::Compute(_)
                | Stage::Score(_)
                | Stage::Order(_)
                | Stage::Assemble(_)
                | Stage::Append(_)),
                wake,
            ) => unreachable!(
                "{wake:?} cannot end the wait of operation {id:?} in {:?}",
                std::mem::discriminant(&stage)
            ),
        };

        if let Some(write) = next.write_mut() {
            write.refresh_old(&op, &self.log);
        }
        self.advance(op, next, effects);
    }

    /// The stage in which a write goes on after a cut-over has changed its map. An admitted event keeps its
    /// features and its place in its entity's queue, and goes on with `resume` (rule 29). Any other write
    /// starts over.
    fn restart(
        &self,
        op: &Operation,
        mut write: Box<Write>,
        resume: impl FnOnce(Box<Write>) -> Stage,
    ) -> Stage {
        if write.event.is_some()
            && let Some(map) = self.view.maps.get(&op.request.map)
        {
            write.map = map.clone();
            write.scores = ScoreSet::default();
            return resume(write);
        }

        // A source's record fails instead, and its batch is sent again. If it were resolved again, it might
        // be rejected after a later record of the batch has been admitted as an event, which must be
        // committed.
        if op.policy.is_batched {
            return Stage::rejection(Error::unavailable("the map or its bindings have changed"));
        }
        Stage::Resolve
    }

    /// Drains the run queue.
    pub(crate) fn wake_ready(&mut self, effects: &mut Vec<Effect>) {
        while let Some((id, wake)) = self.table.ready.pop_front() {
            // A write whose predecessor was appended may itself still wait for its context or its scores. It
            // checks for predecessors when it reaches `Feedback` or `Order`.
            if matches!(wake, Wake::Predecessor) && !self.table.awaits_predecessor(id) {
                continue;
            }
            self.wake(id, wake, effects);
        }
    }

    /// Resumes the operations whose timers have expired.
    pub(crate) fn wake_expired(&mut self, effects: &mut Vec<Effect>) {
        while let Some((until_us, id)) = self.table.deadlines.first()
            && until_us <= self.log.env.now.mono_us
        {
            self.wake(id, Wake::Deadline, effects);
            // The next operation on the key gets its lock before the next timer fires, even if its own
            // deadline has passed too.
            self.wake_ready(effects);
        }
    }

    /// Restarts the parked writes of the maps that a cut-over has changed, in order of arrival.
    pub(crate) fn wake_outdated(&mut self, is_changed: impl Fn(MapId) -> bool, effects: &mut Vec<Effect>) {
        let mut outdated: Vec<_> =
            self.table.writes().filter(|(_, map, _)| is_changed(*map)).map(|(id, ..)| id).collect();
        outdated.sort_unstable();

        // The run queue is drained only after all are restarted. Otherwise an event could follow its
        // predecessor into the log with the scores of the old model.
        for id in outdated {
            self.wake(id, Wake::Cutover, effects);
        }
        self.wake_ready(effects);
    }
}

fn deadline_error(op: &Operation) -> Error {
    Error::deadline(match op.request.op {
        Op::Invoke(_) => "the request's deadline passed before its processor had finished",
        _ => "the request's deadline passed while its key was busy",
    })
}
