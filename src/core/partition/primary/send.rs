//! Log replication, the primary's side: sends entries, chunks of copies and heartbeats, and takes the
//! answers.

use std::sync::Arc;

use embergrid_base::mutant::Mutant;
use embergrid_types::{Epoch, JoinId, Position, Seq};

use super::membership::give_up;
use crate::partition::{
    commit::log_writer::LogWriter,
    messages::{
        effect::Effect,
        frame::{Body, Verdict},
        proposal::Proposal,
    },
    replica::{entry::Entry, state::ReplicaState},
    replication::peers::PeerState,
};

/// Entries in one frame at most.
const MAX_FRAME_ENTRIES: usize = 1_024;
/// A frame that holds this many bytes takes no further entry.
const MAX_FRAME_BYTES: usize = 1 << 20;
/// Flow control: unacknowledged entries of one replica at most.
const MAX_IN_FLIGHT: u64 = 16_384;

/// Replicates the log to the other replicas.
pub(crate) struct Replication<'a> {
    pub(crate) log: LogWriter<'a>,
}

impl Replication<'_> {
    /// Sends new entries, entries that were not acknowledged in time, chunks of copies, and heartbeats.
    pub(crate) fn send_due(&mut self, effects: &mut Vec<Effect>) {
        let followers = if self.log.state.is_verified { self.log.peers.all.len() } else { 0 };
        for index in 0..followers {
            self.log.peers.all[index].retransmit(self.log.env.now.mono_us);
            self.send_entries(index, effects);
            self.send_chunk(index, effects);
        }
        self.send_heartbeats(effects);
    }

    fn send_entries(&mut self, index: usize, effects: &mut Vec<Effect>) {
        let env = self.log.env;
        let state = &*self.log.state;
        let committed = state.committed().seq;
        let end = state.end().seq;
        let peer = &mut self.log.peers.all[index];
        while peer.follows()
            && !peer.is_draining()
            && (peer.is_probe_due || peer.sent < end)
            && peer.sent.0 - peer.acked.0 < if peer.is_probing() { 1 } else { MAX_IN_FLIGHT }
        {
            let Some((prev, entries)) = next_entries(state, peer.sent) else {
                // The log does not reach back that far, which happens to learners alone.
                return give_up(peer, env, effects);
            };
            let upto = Seq(prev.seq.0 + entries.len() as u64);
            peer.note_sent(upto, env.now.mono_us, &env.timing);
            env.send(peer.replica, Body::Prepare { prev, entries, committed }, effects);
        }
    }

    fn send_chunk(&mut self, index: usize, effects: &mut Vec<Effect>) {
        let env = self.log.env;
        let peer = &mut self.log.peers.all[index];
        let PeerState::Filling(sender) = &mut peer.state else { return };
        let now_us = env.now.mono_us;
        let retry_us = env.timing.retry_us;
        if let Some(part) = sender.poll(self.log.state, peer.sent, now_us, retry_us) {
            let body = Body::Fill { fill: sender.fill(), number: sender.number(), part };
            env.send(peer.replica, body, effects);
        }
        effects
            .extend(sender.take_wanted().map(|range| Effect::ReadLog { learner: peer.replica.join, range }));
    }

    /// Sends a heartbeat to every replica, which asks it to extend the lease.
    fn send_heartbeats(&mut self, effects: &mut Vec<Effect>) {
        let env = self.log.env;
        let now_us = env.now.mono_us;
        if self.log.peers.heartbeat_at_us > now_us {
            return;
        }
        self.log.peers.heartbeat_at_us = env.timing.next_beacon_us(now_us);
        let committed = self.log.state.committed().seq;
        self.log.state.persistence.note_committed(committed);
        let body = Body::Beacon { sent_us: now_us, committed };
        for peer in self.log.peers.all.iter_mut().filter(|peer| peer.follows()) {
            peer.note_heartbeat(now_us);
            env.send(peer.replica, body.clone(), effects);
        }
    }

    /// Takes a replica's answer.
    pub(crate) fn handle_answer(&mut self, from: JoinId, body: Body, effects: &mut Vec<Effect>) {
        let env = self.log.env;
        let now_us = env.now.mono_us;
        let end = self.log.state.end().seq;
        let Some(peer) = self.log.peers.find(from) else { return };
        match body {
            Body::Prepared { upto } if peer.follows() && upto <= end => {
                peer.acknowledge(upto, now_us);
                self.log.advance(effects);
            }
            Body::Behind { .. } if peer.follows() => {
                peer.note_gap();
                if peer.lease_until_us <= now_us {
                    // It has just entered this epoch, and dropped earlier heartbeats as those of a foreign
                    // one.
                    self.log.peers.heartbeat_at_us = now_us;
                }
            }
            Body::Lacks { seq } if peer.should_have(seq) && !Mutant::KeepsStaleBackup.is_on() => {
                env.propose(Proposal::RemoveStale { join: from }, effects);
            }
            Body::Lease { sent_us } if sent_us <= now_us => {
                peer.grant(sent_us, now_us, &env.timing);
                self.log.lease().renew();
            }
            Body::Filled { fill, number, verdict } => {
                self.handle_filled(from, fill, number, verdict, effects);
            }
            _ => {}
        }
    }

    fn handle_filled(
        &mut self,
        from: JoinId,
        fill: Epoch,
        number: u32,
        verdict: Verdict,
        effects: &mut Vec<Effect>,
    ) {
        let env = self.log.env;
        let Some(peer) = self.log.peers.find(from) else { return };
        let PeerState::Filling(sender) = &mut peer.state else { return };
        if sender.fill() != fill || sender.number() != number {
            return;
        }
        match verdict {
            Verdict::Taken => {
                let was_pinned = sender.pinned.is_some();
                let is_last = sender.taken(self.log.state, env.now.mono_us) || Mutant::AdmitsUnfilled.is_on();
                let pinned = sender.pinned.filter(|_| !was_pinned);
                if is_last {
                    peer.state = PeerState::Filled { rest_until_us: 0 };
                }
                if let Some(pinned) = pinned {
                    peer.follow_from(pinned.seq);
                }
            }
            Verdict::Missed => sender.missed(),
            Verdict::Differs => give_up(peer, env, effects),
            Verdict::Saving => sender.keep_waiting(env.now.mono_us),
            Verdict::WantsLog => sender.ship_log(self.log.state),
            Verdict::Has(has) => {
                let range = sender.resume(has, self.log.state, env.limits.held_bytes);
                effects.extend(range.map(|range| Effect::ReadLog { learner: from, range }));
                self.log.state.log.hold(self.log.peers.learners_need_after());
            }
        }
    }

    /// Takes the entries that were read from disk for a learner.
    pub(crate) fn handle_read(&mut self, learner: JoinId, entries: &[Arc<Entry>]) {
        if let Some(PeerState::Filling(sender)) = self.log.peers.find(learner).map(|peer| &mut peer.state) {
            sender.take_read(entries, self.log.state);
        }
    }
}

/// The content of the next frame: the position at `seq`, and the entries after it. None if the log does not
/// reach back that far.
fn next_entries(state: &ReplicaState, seq: Seq) -> Option<(Position, Vec<Arc<Entry>>)> {
    let mut entries = Vec::new();
    let mut bytes = 0;
    for entry in state.after(seq)?.take(MAX_FRAME_ENTRIES) {
        if bytes >= MAX_FRAME_BYTES {
            break;
        }
        bytes += entry.payload();
        entries.push(entry);
    }
    Some((state.position_at(seq)?, entries))
}
