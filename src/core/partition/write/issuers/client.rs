//! The end of a client's request: its entry records the answer for retries (protocol rules 11 and 85).

use embergrid_base::mutant::Mutant;
use embergrid_types::Error;
use smallvec::SmallVec;

use crate::partition::{
    commit::{admission::Cost, log_writer::NewEntry},
    delivery::turns::skip_turns,
    messages::{effect::Effect, reply::PendingReply},
    replica::entry::Answered,
    request::Request,
    write::{WritePath, append::Completion, operation::Operation},
};

impl WritePath<'_> {
    /// Detaches a write that has overtaken its predecessor (rule 58) from its key, so that the refusal is not
    /// recorded: the write is sent again under the same key. Its retries belong to other chains, and are told
    /// to try again.
    pub(crate) fn detach_idempotency_key(&mut self, op: &mut Operation, effects: &mut Vec<Effect>) {
        let Some(id) = op.request.id.take_if(|id| id.session.is_keyed()) else { return };
        self.log.state.sessions.release(id);
        for origin in op.retries.drain(..) {
            let error = Error::unavailable("an earlier attempt of the write was refused").hint("retry");
            effects.push(Effect::Reply { origin, answer: Err(error) });
        }
    }

    /// Appends the changes of a client's request, with its replies.
    pub(crate) fn complete_request(
        &mut self,
        op: &mut Operation,
        completion: Completion,
        effects: &mut Vec<Effect>,
    ) {
        let Completion { mut answer, changes, delivery_wait_us, .. } = completion;
        if let (Some(output), Ok(outcome)) = (op.output.take(), &mut answer) {
            outcome.value = output.value;
        }
        skip_turns(&mut op.request.turns, |_| false, self.log.env, effects);
        let cost = Cost::of(&op.request);
        let Request { origin, id, acknowledged_below, fingerprint, .. } = *op.request;
        // A session gives a request up at its deadline. The client of a key retries it.
        let is_retried = |error: &Error| !error.is_final() || (op.request.is_keyed() && error.is_transient());
        let recorded = match id {
            Some(id) if answer.as_ref().is_err_and(|error| is_retried(error)) => {
                self.log.state.sessions.release(id);
                None
            }
            id => id,
        };
        let map = op.request.is_keyed().then_some(op.request.map);
        let answered =
            recorded.map(|id| Answered { id, acknowledged_below, fingerprint, map, answer: answer.clone() });
        let mut replies: SmallVec<[PendingReply; 1]> = SmallVec::new();
        for &retry in &op.retries {
            replies.push(PendingReply::Client(retry, answer.clone()));
        }
        replies.push(PendingReply::Client(origin, answer));
        if Mutant::RefusesAtOnce.is_on() && matches!(replies[0], PendingReply::Client(_, Err(_))) {
            replies.drain(..).for_each(|reply| reply.send(effects));
        }
        if answered.is_none() && changes.is_empty() {
            // The answer may rest on uncommitted entries, and must not reveal them before they commit (rule
            // 7).
            for reply in replies {
                self.log.head.pending.reply_after_all(reply, effects);
            }
        } else {
            self.log
                .append(NewEntry { answered, changes, replies, cost: Some(cost), delivery_wait_us }, effects);
        }
    }
}
