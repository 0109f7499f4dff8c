//! The other replicas of a partition, as its primary tracks them: acknowledged entries, granted leases,
//! failures.

use embergrid_base::mutant::Mutant;
use embergrid_catalog::{AdaptiveTimeout, Replica};
use embergrid_types::{Epoch, JoinId, NodeId, Seq};
use smallvec::SmallVec;

use super::{env::ReplicaEnv, fill::Sender};
use crate::partition::timing::Timing;

/// The retransmission timeout grows linearly, up to this many times the first one.
const MAX_BACKOFF: u32 = 8;
/// The failure timeout of replicas that no commit waits for, in normal failure timeouts.
const SPARE_TIMEOUT_FACTOR: u64 = 25;

/// One other replica.
#[derive(Debug)]
pub(crate) struct Peer {
    pub(crate) replica: Replica,
    pub(crate) state: PeerState,
    /// It was removed from the in-sync set and lacks nothing (rule 4).
    is_eligible: bool,
    /// It has acknowledged something in this epoch.
    pub(crate) is_confirmed: bool,
    carrier: Carrier,
    /// The last entry that it has acknowledged.
    pub(crate) acked: Seq,
    /// The last entry that was sent.
    pub(crate) sent: Seq,
    /// A frame is due even if it holds no entry: the answer tells how far the replica is.
    pub(crate) is_probe_due: bool,
    /// The end of the lease that it has granted.
    pub(crate) lease_until_us: u64,
    /// Since when an acknowledgement is outstanding.
    waiting_since_us: Option<u64>,
    retransmit_at_us: u64,
    /// The number of retransmissions without an answer.
    retransmissions: u32,
    /// The first heartbeat that was not answered.
    heartbeat_us: Option<u64>,
    timeout: AdaptiveTimeout,
    /// It is not reported again before.
    reported_until_us: u64,
}

/// The way in which entries and heartbeats reach a replica (rule 86).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Carrier {
    /// A link, which also watches their timeouts.
    Link,
    /// Frames, of which the replica has acknowledged none since it was detached.
    Probe,
    /// Frames. `detached_at` is the last entry that the replica acknowledged by link: until that commits, it
    /// would hold a commit mark back.
    Frames { detached_at: Seq },
    /// Frames, of which no new ones are sent, so that a link can take over. Its `Attach` might overtake those
    /// in flight.
    Draining,
}

/// The state of a replica, which determines whether commits and leases need it.
#[derive(Debug)]
pub(crate) enum PeerState {
    /// Every commit and every lease needs it.
    InSync,
    /// A learner that is being filled.
    Filling(Box<Sender>),
    /// A filled learner, or an eligible replica. It gets every entry, and no commit waits for it.
    Filled {
        /// Backoff: the earliest time to propose this learner for the in-sync set.
        rest_until_us: u64,
    },
    /// A filled replica that every commit needs from now on, so that its admission can be proposed.
    Joining {
        /// Since when.
        since_us: u64,
    },
    /// Its admission is proposed and the outcome is unknown: every commit and every lease needs it (rule 2).
    Proposed {
        /// The number of copies of the proposal that may still take effect.
        open: u32,
        /// When to propose again.
        again_us: u64,
    },
}

impl Peer {
    /// A member of the in-sync set, which has every committed entry.
    fn in_sync(replica: Replica, committed: Seq) -> Self {
        Peer {
            replica,
            state: PeerState::InSync,
            is_eligible: false,
            is_confirmed: false,
            carrier: Carrier::Frames { detached_at: Seq(0) },
            acked: committed,
            sent: committed,
            is_probe_due: true,
            lease_until_us: 0,
            waiting_since_us: None,
            retransmit_at_us: 0,
            retransmissions: 0,
            heartbeat_us: None,
            timeout: AdaptiveTimeout::default(),
            reported_until_us: 0,
        }
    }

    /// An eligible replica, which has every committed entry too: nothing was committed without it.
    fn eligible(replica: Replica, committed: Seq) -> Self {
        let state = PeerState::Filled { rest_until_us: 0 };
        Peer { state, is_eligible: true, ..Peer::in_sync(replica, committed) }
    }

    fn learner(replica: Replica, epoch: Epoch) -> Self {
        let state = PeerState::Filling(Box::new(Sender::new(epoch)));
        Peer { state, is_probe_due: false, ..Peer::in_sync(replica, Seq(0)) }
    }

    fn is_in_sync(&self) -> bool {
        matches!(self.state, PeerState::InSync)
    }

    /// Whether it had the entry at `seq` when this epoch began. Later reports of a gap may be overtaken by
    /// acknowledgements.
    pub(crate) fn should_have(&self, seq: Seq) -> bool {
        (self.is_in_sync() || self.is_eligible) && !self.is_confirmed && seq <= self.acked
    }

    /// Whether a link can take over from the frames: the replica answers, and would hold no commit mark back.
    pub(crate) fn may_attach(&self, committed: Seq, now_us: u64) -> bool {
        matches!(self.carrier, Carrier::Frames { detached_at } if detached_at <= committed)
            && self.is_in_sync()
            && self.is_responsive(now_us)
            && !self.is_probe_due
    }

    /// Attaches the replica, and returns true, if no frame is in flight. Otherwise the frames are drained
    /// first.
    pub(crate) fn attach(&mut self) -> bool {
        self.carrier = if self.acked < self.sent { Carrier::Draining } else { Carrier::Link };
        self.is_attached()
    }

    pub(crate) fn is_draining(&self) -> bool {
        self.carrier == Carrier::Draining
    }

    fn end_draining(&mut self) {
        if self.is_draining() {
            self.carrier = Carrier::Frames { detached_at: Seq(0) };
        }
    }

    pub(crate) fn is_attached(&self) -> bool {
        self.carrier == Carrier::Link
    }

    /// Frames take over from the link. The first asks how far the replica is. Its wait behind the entries of
    /// other partitions counts for at most half of its failure timeout.
    pub(crate) fn detach(&mut self, now_us: u64, timing: &Timing) {
        (self.carrier, self.is_probe_due) = (Carrier::Probe, true);
        let earliest_us = now_us.saturating_sub(self.timeout_us(timing) / 2);
        for since_us in self.waiting_since_us.iter_mut().chain(&mut self.heartbeat_us) {
            *since_us = earliest_us.max(*since_us);
        }
    }

    /// Whether it gets new entries in frames.
    pub(crate) fn follows(&self) -> bool {
        match &self.state {
            PeerState::Filling(sender) => sender.pinned.is_some(),
            _ => !self.is_attached(),
        }
    }

    fn is_needed_to_commit(&self) -> bool {
        match self.state {
            PeerState::InSync => true,
            PeerState::Joining { .. } | PeerState::Proposed { .. } => !Mutant::CommitsWithoutJoiner.is_on(),
            _ => false,
        }
    }

    fn is_needed_to_serve(&self) -> bool {
        match self.state {
            PeerState::InSync => true,
            PeerState::Proposed { .. } => !Mutant::ServesWithoutJoiner.is_on(),
            _ => false,
        }
    }

    /// A learner follows the log from here on.
    pub(crate) fn follow_from(&mut self, pinned: Seq) {
        self.acked = pinned;
        self.sent = pinned;
        self.is_probe_due = true;
    }

    /// A frame was sent, with entries up to `upto`.
    pub(crate) fn note_sent(&mut self, upto: Seq, now_us: u64, timing: &Timing) {
        self.sent = self.sent.max(upto);
        self.is_probe_due = false;
        self.waiting_since_us.get_or_insert(now_us);
        let timeout_us = timing.retry_us.saturating_mul(u64::from(1 + self.retransmissions));
        self.retransmit_at_us = now_us.saturating_add(timeout_us);
    }

    /// It has every entry up to `upto`.
    pub(crate) fn acknowledge(&mut self, upto: Seq, now_us: u64) {
        self.is_confirmed = true;
        if self.carrier == Carrier::Probe {
            self.carrier = Carrier::Frames { detached_at: self.acked };
        }
        if upto >= self.sent {
            self.waiting_since_us = None;
            self.end_draining();
        } else if upto > self.acked {
            self.waiting_since_us = Some(now_us);
        }
        if upto >= self.sent || upto > self.acked {
            self.retransmissions = 0;
        }
        self.acked = self.acked.max(upto);
        self.sent = self.sent.max(self.acked);
    }

    /// Whether it answers, and its lease has not run out.
    pub(crate) fn is_responsive(&self, now_us: u64) -> bool {
        self.is_confirmed && !self.is_probing() && now_us < self.lease_until_us
    }

    /// Sends the unacknowledged entries again.
    fn rewind(&mut self) {
        self.end_draining();
        self.sent = self.acked;
        self.is_probe_due = true;
    }

    /// It reports a gap. A single frame will show whether a retransmission closes it.
    pub(crate) fn note_gap(&mut self) {
        self.retransmissions = self.retransmissions.max(1);
        self.rewind();
    }

    /// Prepares a retransmission if the timeout has passed.
    pub(crate) fn retransmit(&mut self, now_us: u64) {
        if !self.is_attached() && self.waiting_since_us.is_some() && self.retransmit_at_us <= now_us {
            self.retransmissions = (self.retransmissions + 1).min(MAX_BACKOFF);
            self.rewind();
        }
    }

    /// Whether entries were sent to it in vain. As in Raft's probe state, it gets one frame at a time until
    /// it answers.
    pub(crate) fn is_probing(&self) -> bool {
        self.retransmissions > 0
    }

    /// A heartbeat was sent.
    pub(crate) fn note_heartbeat(&mut self, now_us: u64) {
        self.heartbeat_us.get_or_insert(now_us);
    }

    /// It has answered the heartbeat that was sent at `sent_us`, and so granted a lease.
    pub(crate) fn grant(&mut self, sent_us: u64, now_us: u64, timing: &Timing) {
        let sent_us = if Mutant::LeasesFromAnswer.is_on() { now_us } else { sent_us };
        // Heartbeats queue behind entries, so the round trip shows the load as well.
        self.timeout.record(now_us.saturating_sub(sent_us), timing.failure_us);
        self.lease_until_us = self.lease_until_us.max(sent_us.saturating_add(timing.lease_us));
        if self.heartbeat_us.is_some_and(|first| sent_us >= first) {
            self.heartbeat_us = None;
        }
    }

    /// Since when an answer is outstanding. An eligible replica owes none: it is removed already.
    fn silent_since_us(&self) -> Option<u64> {
        if self.is_eligible {
            return None;
        }
        let chunk = match &self.state {
            PeerState::Filling(sender) => sender.waiting_since_us(),
            _ => None,
        };
        [self.waiting_since_us, self.heartbeat_us, chunk].into_iter().flatten().min()
    }

    /// The failure timeout: short for replicas that commits wait for, long for the others.
    fn timeout_us(&self, timing: &Timing) -> u64 {
        match self.state {
            PeerState::InSync | PeerState::Proposed { .. } => self.timeout.timeout_us(timing.failure_us),
            _ => timing.failure_us.saturating_mul(SPARE_TIMEOUT_FACTOR),
        }
    }

    /// Whether its failure is to be reported now: it has exceeded its timeout, and was not reported lately.
    pub(crate) fn has_failed(&mut self, now_us: u64, timing: &Timing) -> bool {
        let since_us = self.silent_since_us();
        let timeout_us = self.timeout_us(timing);
        let is_late = since_us.is_some_and(|since_us| since_us.saturating_add(timeout_us) <= now_us);
        is_late && !self.is_attached() && self.may_report(now_us, timing)
    }

    /// Whether it may be reported now. If so, it may not be again for a while.
    pub(crate) fn may_report(&mut self, now_us: u64, timing: &Timing) -> bool {
        let may = self.reported_until_us <= now_us;
        if may {
            self.reported_until_us = now_us.saturating_add(timing.proposal_us);
        }
        may
    }

    /// When something is due for this replica.
    pub(crate) fn next_us(&self, now_us: u64, timing: &Timing) -> Option<u64> {
        let retransmission = self.waiting_since_us.map(|_| self.retransmit_at_us);
        let timeout_us = self.timeout_us(timing);
        let failure = self.silent_since_us();
        let failure = failure.map(|since| since.saturating_add(timeout_us).max(self.reported_until_us));
        let own = match &self.state {
            PeerState::InSync => None,
            PeerState::Filling(sender) => sender.next_us(now_us),
            // No timer is needed once the backoff has ended.
            PeerState::Filled { rest_until_us } => Some(*rest_until_us).filter(|until_us| *until_us > now_us),
            PeerState::Joining { since_us } => Some(since_us.saturating_add(timing.failure_us)),
            PeerState::Proposed { again_us, .. } => Some(*again_us),
        };
        [retransmission, failure, own].into_iter().flatten().min()
    }
}

/// All other replicas.
#[derive(Debug)]
pub(crate) struct Peers {
    pub(crate) all: SmallVec<[Peer; 2]>,
    /// When the next heartbeats are due.
    pub(crate) heartbeat_at_us: u64,
    /// The size of the in-sync set, with the primary.
    in_sync_count: usize,
    min_in_sync: usize,
}

impl Peers {
    /// The replicas of the present configuration. In-sync and eligible replicas have all that is committed.
    pub(crate) fn new(env: &ReplicaEnv, committed: Seq) -> Self {
        let configuration = &env.configuration;
        let others = configuration.in_sync.iter().filter(|replica| replica.join != env.me);
        let in_sync = others.map(|replica| Peer::in_sync(*replica, committed));
        let eligible = configuration.eligible.iter().map(|replica| Peer::eligible(*replica, committed));
        let learners = configuration.learners.iter();
        let learners = learners.map(|replica| Peer::learner(*replica, configuration.epoch));
        Peers {
            // Eligible replicas come before learners: they need no copy, so they are admitted first.
            all: in_sync.chain(eligible).chain(learners).collect(),
            heartbeat_at_us: env.now.mono_us,
            in_sync_count: configuration.in_sync.len(),
            min_in_sync: env.limits.min_in_sync,
        }
    }

    /// Adopts the next configuration of the same primary. What is known of replicas that stay remains valid.
    pub(crate) fn reconfigure(&mut self, env: &ReplicaEnv, committed: Seq) {
        let before = std::mem::replace(self, Peers::new(env, committed));
        for mut peer in before.all {
            let Some(next) = self.find(peer.replica.join) else { continue };
            peer.state = match (next.is_in_sync(), peer.state) {
                (true, _) => PeerState::InSync,
                (false, PeerState::Filling(mut sender)) => {
                    sender.retransmit(env.now.mono_us);
                    PeerState::Filling(sender)
                }
                // A proposal from the previous epoch can no longer take effect.
                (false, _) => PeerState::Filled { rest_until_us: 0 },
            };
            peer.is_eligible = next.is_eligible;
            // It may have failed since.
            peer.is_confirmed = false;
            debug_assert!(!peer.is_attached(), "a partition is detached before its epoch ends");
            // It drops the frames of the previous epoch, and is not to blame for missing answers.
            peer.heartbeat_us = None;
            peer.waiting_since_us = None;
            if peer.follows() {
                peer.rewind();
            }
            *next = peer;
        }
    }

    pub(crate) fn find(&mut self, join: JoinId) -> Option<&mut Peer> {
        self.all.iter_mut().find(|peer| peer.replica.join == join)
    }

    /// The attached backup on a node.
    pub(crate) fn attached(&mut self, node: NodeId) -> Option<&mut Peer> {
        self.all.iter_mut().find(|peer| peer.is_attached() && peer.replica.node == node)
    }

    /// Whether any replica depends on frames.
    pub(crate) fn is_one_detached(&self) -> bool {
        self.all.iter().any(|peer| !peer.is_attached())
    }

    /// When a frame or a proposal is due.
    pub(crate) fn next_us(&self, now_us: u64, timing: &Timing) -> Option<u64> {
        let detached = self.all.iter().filter(|peer| !peer.is_attached());
        detached.map(|peer| peer.next_us(now_us, timing).unwrap_or(u64::MAX).min(self.heartbeat_at_us)).min()
    }

    /// The other members of the in-sync set.
    pub(crate) fn in_sync(&self) -> impl Iterator<Item = &Peer> {
        self.all.iter().filter(|peer| peer.is_in_sync())
    }

    /// The replicas whose acknowledgement every commit needs.
    pub(crate) fn needed_to_commit(&self) -> impl Iterator<Item = &Peer> {
        self.all.iter().filter(|peer| peer.is_needed_to_commit())
    }

    /// The last entry that every replica has that a commit needs; `own` is the primary's last one. None while
    /// the in-sync set is too small to commit.
    pub(crate) fn commit_point(&self, own: Seq) -> Option<Seq> {
        if self.in_sync_count < self.min_in_sync && !Mutant::IgnoresMinInSync.is_on() {
            return None;
        }
        let acked = self.needed_to_commit().map(|peer| peer.acked);
        if Mutant::CommitsAlone.is_on() {
            return Some(own);
        }
        if Mutant::CommitsAtFirst.is_on() {
            return Some(acked.max().unwrap_or(own));
        }
        Some(acked.fold(own, Seq::min))
    }

    /// The end of the primary's lease: the earliest end of those granted by the replicas that serving needs.
    /// A sole replica needs the control leader's lease instead, and one that may or may not be sole needs
    /// both.
    pub(crate) fn lease_until_us(&self, control_lease_us: u64) -> u64 {
        let is_sole = self.in_sync_count == 1 && !Mutant::ServesUngranted.is_on();
        let of_control_us = if is_sole { control_lease_us } else { u64::MAX };
        let needed = self.all.iter().filter(|peer| peer.is_needed_to_serve());
        let granted = needed.map(|peer| peer.lease_until_us);
        if Mutant::ServesByOneLease.is_on() {
            return granted.max().unwrap_or(u64::MAX).min(of_control_us);
        }
        granted.fold(of_control_us, u64::min)
    }

    /// Whether a replica is on its way into the in-sync set.
    pub(crate) fn is_one_joining(&self) -> bool {
        let is_joining =
            |peer: &Peer| matches!(peer.state, PeerState::Joining { .. } | PeerState::Proposed { .. });
        self.all.iter().any(is_joining)
    }

    /// The log must be kept after this entry, for replicas that are not in sync.
    pub(crate) fn learners_need_after(&self) -> Option<Seq> {
        let needs = |peer: &Peer| match &peer.state {
            PeerState::InSync => None,
            PeerState::Filling(sender) if sender.pinned.is_none() => sender.needs_after(),
            _ => Some(peer.acked),
        };
        self.all.iter().filter_map(needs).min()
    }
}
