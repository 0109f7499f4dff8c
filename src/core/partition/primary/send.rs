//! Log replication, the primary's side: sends entries, parts of copies and heartbeats, and handles the
//! answers.
//!
//! Normally the entries of a partition travel by a *link*, which all partitions of two workers share. This
//! file serves the replicas that no link carries: during a take-over or a hand-over, after a stall, and
//! *learners*, the new replicas that are being filled with a copy. It talks to them in *frames*, which are
//! messages for this partition alone.
//!
//! The scheme is that of Raft's AppendEntries. Each frame names the entry before its own, and the replica
//! acknowledges how far its log equals the primary's. After a gap or a timeout, the primary goes back to the
//! last acknowledged entry. The answer to a heartbeat grants the primary a *lease*, the right to serve for a
//! while.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`. A `Mutant` is a deliberate fault that only
//! the simulator can switch on.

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
    replication::peers::{Peer, PeerState},
};

/// The most entries in one frame.
const MAX_FRAME_ENTRIES: usize = 1_024;
/// A frame that holds this many bytes takes no further entry.
const MAX_FRAME_BYTES: usize = 1 << 20;
/// Flow control: the most entries that one replica may have unacknowledged.
const MAX_IN_FLIGHT: u64 = 16_384;

/// Replicates the log to the other replicas.
pub(crate) struct Replication<'a> {
    pub(crate) log: LogWriter<'a>,
}

impl Replication<'_> {
    /// Sends new entries, entries that were not acknowledged in time, parts of copies, and heartbeats.
    pub(crate) fn send_due(&mut self, effects: &mut Vec<Effect>) {
        // A primary that has restarted from its disk may have an outdated log. It sends none of it until it
        // has been compared with the other copies (protocol rule 46).
        if self.log.state.is_verified {
            for index in 0..self.log.peers.all.len() {
                self.log.peers.all[index].retransmit(self.log.env.now.mono_us);
                self.send_entries(index, effects);
                self.send_chunk(index, effects);
            }
        }

        self.send_heartbeats(effects);
    }

    /// Sends a replica the entries that it lacks, as far as flow control allows.
    fn send_entries(&mut self, index: usize, effects: &mut Vec<Effect>) {
        let env = self.log.env;
        let state = &*self.log.state;
        let committed = state.committed().seq;
        let end = state.end().seq;

        let peer = &mut self.log.peers.all[index];
        while is_frame_due(peer, end) {
            let Some((prev, entries)) = next_entries(state, peer.sent) else {
                // The log does not reach back that far, which happens to learners alone.
                return give_up(peer, env, effects);
            };
            let upto = Seq(prev.seq.0 + entries.len() as u64);
            peer.note_sent(upto, env.now.mono_us, &env.timing);
            env.send(peer.replica, Body::Prepare { prev, entries, committed }, effects);
        }
    }

    /// Sends a learner the next part of its copy, if one is due.
    fn send_chunk(&mut self, index: usize, effects: &mut Vec<Effect>) {
        let env = self.log.env;
        let peer = &mut self.log.peers.all[index];
        let PeerState::Filling(sender) = &mut peer.state else { return };

        if let Some(part) = sender.poll(self.log.state, peer.sent, env.now.mono_us, env.timing.retry_us) {
            let body = Body::Fill { fill: sender.fill(), number: sender.number(), part };
            env.send(peer.replica, body, effects);
        }

        // The next part may consist of entries that are only on disk.
        if let Some(range) = sender.take_wanted() {
            effects.push(Effect::ReadLog { learner: peer.replica.join, range });
        }
    }

    /// Sends a heartbeat to every replica if one is due. It announces the commit point, and asks the replica
    /// to extend the lease.
    fn send_heartbeats(&mut self, effects: &mut Vec<Effect>) {
        let env = self.log.env;
        let now_us = env.now.mono_us;
        if self.log.peers.heartbeat_at_us > now_us {
            return;
        }
        self.log.peers.heartbeat_at_us = env.timing.next_beacon_us(now_us);

        // Log records carry the commit point. An idle partition writes none, so it logs that point now (rule
        // 37).
        let committed = self.log.state.committed().seq;
        self.log.state.persistence.note_committed(committed);

        let body = Body::Beacon { sent_us: now_us, committed };
        for peer in self.log.peers.all.iter_mut().filter(|peer| peer.follows()) {
            peer.note_heartbeat(now_us);
            env.send(peer.replica, body.clone(), effects);
        }
    }

    /// Handles a replica's answer to entries, a heartbeat or a part of a copy. One that does not fit the
    /// replica's present state is ignored.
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
                    // A replica that has granted no valid lease has just entered this epoch. It has dropped
                    // the earlier heartbeats, because it was still in another epoch then. So it gets the next
                    // one at once.
                    self.log.peers.heartbeat_at_us = now_us;
                }
            }
            // A backup that has restarted from its disk lacks an entry that it had before, so its copy is
            // outdated (rule 46).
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

    /// Handles a learner's verdict on the part `number` of the copy that began in the epoch `fill`.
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

        // The verdict may be on an earlier part, or on an earlier copy.
        if sender.fill() != fill || sender.number() != number {
            return;
        }

        match verdict {
            Verdict::Taken => {
                let was_pinned = sender.pinned.is_some();
                let is_last = sender.taken(self.log.state, env.now.mono_us) || Mutant::AdmitsUnfilled.is_on();
                let newly_pinned = if was_pinned { None } else { sender.pinned };
                if is_last {
                    peer.state = PeerState::Filled { rest_until_us: 0 };
                }

                // The copy is now *pinned*: it will have the state up to one fixed entry. The learner gets
                // all later entries like a backup, while the copy goes on (rule 17).
                if let Some(pinned) = newly_pinned {
                    peer.follow_from(pinned.seq);
                }
            }
            Verdict::Missed => sender.missed(),
            Verdict::Differs => give_up(peer, env, effects),
            Verdict::Saving => sender.keep_waiting(env.now.mono_us),
            Verdict::WantsLog => sender.ship_log(self.log.state),
            // A returning replica has kept its state, and needs only the entries that it has missed (rule
            // 40).
            Verdict::Has(position) => {
                if let Some(range) = sender.resume(position, self.log.state, env.limits.held_bytes) {
                    effects.push(Effect::ReadLog { learner: from, range });
                }
                self.log.state.log.hold(self.log.peers.learners_need_after());
            }
        }
    }

    /// Handles the entries that were read from disk for a learner.
    pub(crate) fn handle_read(&mut self, learner: JoinId, entries: &[Arc<Entry>]) {
        if let Some(peer) = self.log.peers.find(learner)
            && let PeerState::Filling(sender) = &mut peer.state
        {
            sender.take_read(entries, self.log.state);
        }
    }
}

/// Whether a replica is to get a frame now, given the `end` of the log.
fn is_frame_due(peer: &Peer, end: Seq) -> bool {
    // It gets no frames while a link carries its entries or is about to, nor as a learner before its copy is
    // pinned.
    if !peer.follows() || peer.is_draining() {
        return false;
    }

    // A probe may be empty: its answer tells how far the replica is.
    if !peer.is_probe_due && peer.sent >= end {
        return false;
    }

    // After a loss, it gets one frame at a time until it answers.
    let max_in_flight = if peer.is_probing() { 1 } else { MAX_IN_FLIGHT };
    peer.sent.0 - peer.acked.0 < max_in_flight
}

/// The content of the next frame: the position at `seq`, and the entries after it. `None` if the log does not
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
