//! Take-over: a promoted replica commits the entries that it has inherited, then serves (protocol rule 5).
//! And its end: the primary steps down.

use embergrid_base::mutant::Mutant;
use embergrid_catalog::Configuration;
use embergrid_types::{Error, NodeId};

use super::{Primary, PrimaryState};
use crate::partition::{
    messages::{effect::Effect, input::Input, job_batch::JobBatch},
    replication::phase::Phase,
    request::Request,
};

const UNKNOWN: &str =
    "the partition lost its primary before the change was committed: it is unknown whether it took effect";

impl Primary<'_> {
    /// Takes the take-over as far as it can go now. The inherited entries are replicated like any others
    /// meanwhile.
    pub(crate) fn take_over(&mut self, effects: &mut Vec<Effect>) {
        let Phase::TakingOver { from_us, upto } = self.primary.phase else { return };
        if !self.state.is_verified {
            self.primary.survey.advance(self.env, self.state, effects);
        }
        if !self.state.is_verified || self.env.now.mono_us < from_us {
            return;
        }
        self.log().advance(effects);
        // While the node's catalog is older than the log's, it does not know what it would serve (rule 9).
        let is_informed = self.env.latest.version >= self.primary.head.catalog
            || Mutant::ServesUninformed.is_on()
            || Mutant::CutsBack.is_on();
        let has_committed = self.state.committed().seq >= upto || Mutant::ServesBeforeTail.is_on();
        if !has_committed || !is_informed || !self.has_lease_after_hand_over() {
            return;
        }

        self.primary.maintenance.begin_scans(&self.state.store);
        self.serve(effects);
    }

    /// Begins to serve, or goes on after a hand-over that failed.
    pub(super) fn serve(&mut self, effects: &mut Vec<Effect>) {
        self.primary.phase = Phase::Serving;
        self.cut_over(effects);
        self.lease().renew();
        self.end_sessions(effects);
        self.resume_deferred(effects);
    }

    /// After a hand-over, requests wait until the new primary has a lease: without one it would have to
    /// refuse them.
    fn has_lease_after_hand_over(&self) -> bool {
        let until_us = self.primary.peers.lease_until_us(self.env.control_lease_us);
        !self.env.configuration.handed_over || self.env.now.mono_us < until_us
    }

    /// Adopts the next configuration, in which this replica is still the primary.
    pub(crate) fn reconfigure(&mut self, effects: &mut Vec<Effect>) {
        self.primary.peers.reconfigure(self.env, self.state.committed().seq);
        self.primary.survey.reconfigure();
        if let Phase::HandingOver(_) = self.primary.phase {
            // A proposal from the previous epoch can no longer take effect.
            self.abort_hand_over(effects);
        }
        self.lease().renew();
        self.log().advance(effects);
    }
}

impl PrimaryState {
    /// Steps down. Unresolved requests are forwarded if the role was handed over, or else
    /// refused. For requests whose entries are uncommitted the outcome is unknown: a session repeats them,
    /// and the next primary knows.
    pub(crate) fn step_down(self, next: &Configuration, not_primary: Error, effects: &mut Vec<Effect>) {
        let is_forwarded = next.handed_over && !Mutant::RefusesAtHandOver.is_on();
        let successor = next.primary_node().filter(|_| is_forwarded);
        let refuse = |origin| Effect::WorkReply(origin, Err(not_primary.clone()));
        // A source or a job sends its batch again, and watermarks or positions tell how far it has come.
        effects
            .extend(self.operations.ingestion.origins().chain(self.operations.updates.origins()).map(refuse));
        for op in self.operations.into_client_operations() {
            for origin in op.retries {
                let retry = Box::new(Request { origin, ..Request::clone(&op.request) });
                effects.push(forward_or_refuse(retry, successor, &not_primary));
            }
            effects.push(forward_or_refuse(op.request, successor, &not_primary));
        }
        for input in self.deferred.into_inputs() {
            match input {
                Input::Request(request) => {
                    effects.push(forward_or_refuse(request, successor, &not_primary));
                }
                Input::Job(JobBatch { origin, .. }) | Input::Source(origin, _) => {
                    effects.push(refuse(origin))
                }
                _ => {}
            }
        }
        self.maintenance.outbox.into_replies().for_each(|reply| reply.send(effects));
        // Not `not_primary`, which says that nothing was done.
        let unknown = Error::unavailable(UNKNOWN);
        effects.extend(self.head.pending.into_replies().map(|reply| reply.fail(unknown.clone())));
    }
}

fn forward_or_refuse(request: Box<Request>, successor: Option<NodeId>, not_primary: &Error) -> Effect {
    match successor {
        Some(to) if Mutant::ForwardsWithoutId.is_on() => {
            Effect::Forward { to, request: Box::new(Request { id: None, ..*request }) }
        }
        Some(to) => Effect::Forward { to, request },
        None => Effect::Reply { origin: request.origin, answer: Err(not_primary.clone()) },
    }
}
