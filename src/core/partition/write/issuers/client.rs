//! The end of a client's request: its entry records the answer for retries (protocol rules 11 and 85).
//!
//! A client that loses its connection cannot know whether its write took effect, and sends it again under the
//! same request id. The answer is therefore replicated in the same log entry as the changes, so that any
//! later primary can repeat it instead of executing the request twice. Final rejections are recorded too. A
//! rejection that the client will retry is not, or the retry could never succeed.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`. A `Mutant` is a deliberate fault that only
//! the simulator can switch on.

use embergrid_api::report::slow_writes::WriteStage;
use embergrid_base::mutant::Mutant;
use embergrid_types::Error;
use smallvec::SmallVec;

use crate::partition::{
    commit::{admission::Cost, log_writer::NewEntry},
    delivery::ranks::skip_ranks,
    messages::{effect::Effect, reply::HeldReply},
    replica::entry::Answered,
    request::Request,
    write::{WritePath, append::Completion, operation::Operation},
};

impl WritePath<'_> {
    /// Removes the idempotency key from a write that is rejected because it has overtaken its predecessor,
    /// the write that its client has told it to follow (rule 58).
    ///
    /// The client sends the write again under the same key, so the rejection must not be recorded. The
    /// retries that wait for this attempt have other predecessors, and are told to try again.
    pub(crate) fn detach_idempotency_key(&mut self, op: &mut Operation, effects: &mut Vec<Effect>) {
        if !op.request.is_keyed() {
            return;
        }
        let Some(id) = op.request.id.take() else { return };

        self.log.state.sessions.release(id);
        for reply_to in op.retries.drain(..) {
            let error = Error::unavailable("an earlier attempt of the write was rejected").hint("retry");
            effects.push(Effect::rejection(reply_to, error));
        }
    }

    /// Appends the changes of a client's request with its answer. The replies are sent when that entry
    /// commits.
    pub(crate) fn complete_request(
        &mut self,
        op: &mut Operation,
        completion: Completion,
        effects: &mut Vec<Effect>,
    ) {
        let Completion { mut answer, changes, delivery_wait_us, .. } = completion;
        if let Some(output) = op.output.take()
            && let Ok(outcome) = &mut answer
        {
            outcome.value = output.value;
        }

        // Later rows of the request's batch wait for its *ranks*, its places in their order. So it gives up
        // those that it has left unused.
        skip_ranks(&mut op.request.ranks, |_| false, self.log.env, effects);

        // A missed deadline is final for a session, which gives the request up. A client with an idempotency
        // key retries even that.
        let is_keyed = op.request.is_keyed();
        let is_retried =
            answer.as_ref().is_err_and(|error| !error.is_final() || (is_keyed && error.is_transient()));

        let Request { reply_to, id, acknowledged_below, fingerprint, .. } = *op.request;
        let answered = match id {
            None => None,
            Some(id) if is_retried => {
                self.log.state.sessions.release(id);
                None
            }
            Some(id) => {
                // The answer under an idempotency key is dropped together with its map.
                let map = is_keyed.then_some(op.request.map);
                Some(Answered { id, acknowledged_below, fingerprint, map, answer: answer.clone() })
            }
        };

        // An entry waits for this node's disk, and then for the backups that have not acknowledged it by
        // then.
        let is_appended = answered.is_some() || !changes.is_empty();
        let is_logged = is_appended && self.log.state.persistence.is_logging();
        let stage = if is_logged { WriteStage::Disk } else { WriteStage::Replication };
        op.timeline.enter(stage, self.log.env.now.mono_us);

        let mut replies: SmallVec<HeldReply, 1> = SmallVec::new();
        for &retry in &op.retries {
            replies.push(HeldReply::repeated(retry, answer.clone()));
        }
        replies.push(HeldReply::Client(reply_to, answer, op.timeline));
        if Mutant::RejectsAtOnce.is_on() && matches!(replies[0], HeldReply::Client(_, Err(_), _)) {
            for reply in replies.drain(..) {
                reply.send(effects);
            }
        }

        if !is_appended {
            // There is nothing to append. But the answer may rest on uncommitted entries: a conflict, for
            // example, must not reveal a write that a failover could still drop (rule 7).
            for reply in replies {
                self.log.head.uncommitted.reply_after_all(reply, effects);
            }
        } else {
            let cost = Some(Cost::of(&op.request));
            let entry = NewEntry { answered, changes, replies, cost, delivery_wait_us, skips_archive: false };
            self.log.append(entry, effects);
        }
    }
}
