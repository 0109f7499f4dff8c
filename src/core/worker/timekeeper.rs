//! Cluster time: the time of day that most nodes' clocks agree on (protocol rule 55).
//!
//! Rows expire and events are dated by this time, so one wrong clock could expire rows that should be kept. A
//! node therefore never dates anything by its wall clock. It adds an [`Offset`] to its monotonic clock, and
//! chooses that offset again with every heartbeat, from its own wall clock and the [`Reading`]s in the
//! heartbeats of the others. So a wall clock that steps has no effect before it has been compared with the
//! others.
//!
//! If most clocks agree with their median, the node follows them. Otherwise it keeps its offset, which is
//! called *holdover*. A node that has just started, and finds neither a majority nor a node that knows the
//! time, does not know the time either.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`. A `Mutant` is a deliberate fault that only
//! the simulator can switch on.

use std::collections::BTreeMap;

use embergrid_base::mutant::Mutant;
use embergrid_types::{NodeId, Now, Timestamp};
use serde::{Deserialize, Serialize};

/// Clocks that differ by at most this much agree.
const TOLERANCE_MS: u64 = 2_000;
/// A reading counts for this long after the heartbeat that it echoes was sent. That also bounds its error.
const READING_US: u64 = 1_000_000;
/// Partition time, the time that a partition's entries carry, is reported if it is further ahead of cluster
/// time than this. Clocks that agree cannot cause that.
const AHEAD_MS: u64 = 5 * TOLERANCE_MS;

/// Cluster time minus the monotonic clock, in milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Offset(pub i64);

impl Offset {
    /// The offset of a node that does not know cluster time.
    pub const UNKNOWN: Offset = Offset(i64::MIN);

    /// The offset at which the monotonic clock shows `time` at `mono_us`.
    fn of(time: Timestamp, mono_us: u64) -> Offset {
        Offset(time.0.saturating_sub_unsigned(mono_us / 1_000))
    }

    /// Both clocks, with cluster time as the time of day.
    #[inline]
    pub fn now(self, mono_us: u64) -> Now {
        let wall = match self {
            Offset::UNKNOWN => Timestamp::UNKNOWN,
            Offset(ms) => Timestamp(ms.saturating_add_unsigned(mono_us / 1_000)),
        };
        Now { mono_us, wall }
    }

    fn agrees(self, other: Offset) -> bool {
        self.0.abs_diff(other.0) <= TOLERANCE_MS
    }
}

/// The state of a node's time, as status and metrics show it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClockStatus {
    /// Its wall clock minus cluster time; `None` while it does not know cluster time.
    pub skew_ms: Option<i64>,
    /// The lead of partition time over cluster time in the partitions whose primaries it holds, if that is
    /// more than clocks may differ.
    pub partitions_ahead_ms: Option<u64>,
}

impl ClockStatus {
    /// The skew of a wall clock that is too far off to be used.
    pub fn wrong_by_ms(&self) -> Option<i64> {
        self.skew_ms.filter(|skew_ms| skew_ms.unsigned_abs() > TOLERANCE_MS)
    }
}

/// The part of a heartbeat that tells the time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reading {
    /// The sender's wall clock.
    wall: Timestamp,
    status: ClockStatus,
    /// The time at which the receiver sent the last heartbeat that has reached the sender, on the receiver's
    /// monotonic clock. As in NTP, the round trip bounds the age of the reading. One that has waited in a
    /// queue would otherwise look like a clock that is behind.
    echo_us: Option<u64>,
}

/// The last reading of another node.
#[derive(Debug)]
struct Peer {
    /// The time at which it sent the heartbeat, on its own monotonic clock. The next reading for it echoes
    /// this.
    sent_us: u64,
    /// Its wall clock, as an offset from this node's monotonic clock.
    wall: Offset,
    status: ClockStatus,
    /// The time from which the reading is too old to count.
    valid_until_us: u64,
}

/// Keeps a node's cluster time.
#[derive(Debug)]
pub(super) struct Timekeeper {
    /// The offset that gives cluster time.
    offset: Offset,
    /// This node's wall clock at the last tick, as an offset from its monotonic clock.
    own: Option<Offset>,
    /// The latest partition time that was noted for this node's primaries.
    partition_time: Timestamp,
    peers: BTreeMap<NodeId, Peer>,
}

impl Timekeeper {
    pub(super) fn new() -> Self {
        Timekeeper {
            offset: Offset::UNKNOWN,
            own: None,
            partition_time: Timestamp::UNKNOWN,
            peers: BTreeMap::new(),
        }
    }

    pub(super) fn offset(&self) -> Offset {
        self.offset
    }

    /// Takes the reading of a heartbeat that was sent at `sent_us`, on its sender's clock.
    pub(super) fn hear(&mut self, now_us: u64, from: NodeId, sent_us: u64, reading: Reading) {
        // Without an echo, the age of the reading is unknown, so it does not count. An echo from the future
        // is that of an earlier start of this node.
        let valid_until_us = match reading.echo_us {
            Some(echo_us) if echo_us <= now_us => echo_us + READING_US,
            _ => 0,
        };

        let wall = Offset::of(reading.wall, now_us);
        self.peers.insert(from, Peer { sent_us, wall, status: reading.status, valid_until_us });
    }

    /// Recomputes cluster time from the wall clock in `now`, in a cluster of `members` nodes. If the wall
    /// clock has stepped since the last call, returns the step in milliseconds.
    pub(super) fn tick(&mut self, now: Now, members: usize) -> Option<i64> {
        let own = Offset::of(now.wall, now.mono_us);
        self.offset = self.choose_offset(own, now.mono_us, members);

        let before = self.own.replace(own)?;
        if before.agrees(own) {
            return None;
        }
        Some(own.0.saturating_sub(before.0))
    }

    /// Chooses the offset of cluster time. `own` is that of this node's wall clock.
    fn choose_offset(&self, own: Offset, now_us: u64, members: usize) -> Offset {
        if members == 1 || Mutant::TrustsOwnClock.is_on() {
            return own;
        }

        // Of two middle clocks, the earlier one is the median.
        let mut clocks: Vec<Offset> = self.fresh_peers(now_us).map(|peer| peer.wall).chain([own]).collect();
        clocks.sort_unstable();
        let median = clocks[(clocks.len() - 1) / 2];

        // A majority needs at least two clocks, or a node that hears no other would always trust its own.
        let agreeing = clocks.iter().filter(|clock| clock.agrees(median)).count();
        let has_majority = agreeing >= 2 && 2 * agreeing > clocks.len();
        if has_majority {
            return if own.agrees(median) { own } else { median };
        }

        // Holdover: without a majority, time goes on by the monotonic clock.
        if self.offset != Offset::UNKNOWN {
            return self.offset;
        }
        if Mutant::StartsByOwnClock.is_on() {
            return own;
        }

        // This node has just started. It adopts the cluster time of another, which is that node's wall clock
        // minus its skew.
        let known_offsets = self.fresh_peers(now_us).filter_map(|peer| {
            let skew_ms = peer.status.skew_ms?;
            Some(Offset(peer.wall.0.saturating_sub(skew_ms)))
        });
        if let Some(earliest) = known_offsets.min() {
            return earliest;
        }

        // Two members have no third to ask. They take the earlier clock, which expires no row that the other
        // would keep.
        if members == 2 && clocks.len() == 2 { median } else { Offset::UNKNOWN }
    }

    /// The other nodes whose readings still count.
    fn fresh_peers(&self, now_us: u64) -> impl Iterator<Item = &Peer> {
        self.peers.values().filter(move |peer| now_us < peer.valid_until_us)
    }

    /// Takes the wall clock as cluster time, because an operator vouches for it. A majority still overrules
    /// it. If cluster time is known already, this may only set it back, since setting it forward would expire
    /// rows.
    pub(super) fn trust(&mut self, now: Now) {
        let own = Offset::of(now.wall, now.mono_us);
        self.offset = if self.offset == Offset::UNKNOWN { own } else { self.offset.min(own) };
    }

    pub(super) fn note_partition_time(&mut self, latest: Timestamp) {
        self.partition_time = latest;
    }

    /// Forgets the nodes that are no longer members.
    pub(super) fn keep_nodes(&mut self, is_member: impl Fn(NodeId) -> bool) {
        self.peers.retain(|node, _| is_member(*node));
    }

    /// The reading for a heartbeat to another node, right after a [`tick`](Self::tick).
    pub(super) fn reading(&self, now: Now, to: NodeId) -> Reading {
        let echo_us = self.peers.get(&to).map(|peer| peer.sent_us);
        Reading { wall: now.wall, status: self.status(now.mono_us), echo_us }
    }

    /// The state of this node's time. It is empty while cluster time is unknown.
    pub(super) fn status(&self, now_us: u64) -> ClockStatus {
        let Some(own) = self.own else { return ClockStatus::default() };
        if self.offset == Offset::UNKNOWN {
            return ClockStatus::default();
        }

        let cluster_time = self.offset.now(now_us).wall;
        let ahead_ms = self.partition_time.0.saturating_sub(cluster_time.0);
        ClockStatus {
            skew_ms: Some(own.0.saturating_sub(self.offset.0)),
            partitions_ahead_ms: u64::try_from(ahead_ms).ok().filter(|ahead_ms| *ahead_ms > AHEAD_MS),
        }
    }

    /// The status of the other nodes, from their last heartbeats.
    pub(super) fn others(&self) -> impl Iterator<Item = (NodeId, ClockStatus)> {
        self.peers.iter().map(|(node, peer)| (*node, peer.status))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BIRTH_MS: i64 = 1_700_000_000_000;
    const DAYS_MS: i64 = 60 * 86_400_000;

    /// Nodes with wall clocks that are off by so much; those that are down hear and say nothing.
    struct Nodes {
        keepers: Vec<Timekeeper>,
        off_ms: Vec<i64>,
        down: Vec<usize>,
        now_us: u64,
    }

    impl Nodes {
        fn new(off_ms: &[i64]) -> Nodes {
            let keepers = off_ms.iter().map(|_| Timekeeper::new()).collect();
            Nodes { keepers, off_ms: off_ms.to_vec(), down: Vec::new(), now_us: 0 }
        }

        fn now(&self, node: usize) -> Now {
            Now {
                mono_us: self.now_us,
                wall: Timestamp(BIRTH_MS + self.now_us as i64 / 1_000 + self.off_ms[node]),
            }
        }

        /// Exchanges heartbeats for two seconds. Returns each node's errors against true time, none for an
        /// unknown time, in the order in which it had them.
        fn run(&mut self) -> Vec<Vec<Option<i64>>> {
            let members = self.keepers.len();
            let up: Vec<usize> = (0..members).filter(|node| !self.down.contains(node)).collect();
            let mut errors = vec![Vec::new(); members];
            for &node in up.iter().cycle().take(40 * up.len()) {
                self.now_us += 50_000 * u64::from(node == up[0]);
                let now = self.now(node);
                self.keepers[node].tick(now, members);
                let offset = self.keepers[node].offset();
                errors[node].push((offset != Offset::UNKNOWN).then(|| offset.0 - BIRTH_MS));
                for &to in up.iter().filter(|to| **to != node) {
                    let reading = self.keepers[node].reading(now, NodeId(to as u64));
                    self.keepers[to].hear(now.mono_us, NodeId(node as u64), now.mono_us, reading);
                }
            }
            errors.iter_mut().for_each(Vec::dedup);
            errors
        }

        fn wrong(&self) -> Vec<Option<i64>> {
            self.keepers.iter().map(|keeper| keeper.status(self.now_us).wrong_by_ms()).collect()
        }
    }

    #[test]
    fn one_clock_of_three_never_counts_whenever_it_goes_wrong() {
        for off_ms in [DAYS_MS, -DAYS_MS, 2_001] {
            let mut nodes = Nodes::new(&[0, off_ms, 0]);
            assert_eq!(nodes.run(), [[None, Some(0)]; 3]);
            assert_eq!(nodes.wrong(), [None, Some(off_ms), None]);
            nodes.off_ms[1] = 0;
            assert_eq!(nodes.run(), [[Some(0)]; 3]);
            nodes.off_ms[0] = off_ms;
            assert_eq!(nodes.run(), [[Some(0)]; 3]);
            assert_eq!(nodes.wrong(), [Some(off_ms), None, None]);
        }
    }

    #[test]
    fn without_a_majority_time_is_held_over_and_passed_on() {
        let mut nodes = Nodes::new(&[0, 0, 0]);
        nodes.run();

        nodes.down = vec![1, 2];
        nodes.off_ms[0] = DAYS_MS;
        assert_eq!(nodes.run()[0], [Some(0)]);

        nodes.down = vec![2];
        nodes.keepers[1] = Timekeeper::new();
        assert_eq!(nodes.run()[..2], [vec![Some(0)], vec![None, Some(0)]]);
    }

    #[test]
    fn nodes_that_start_without_a_majority_know_no_time_until_an_operator_vouches() {
        let mut nodes = Nodes::new(&[0, -DAYS_MS, 0]);
        nodes.down = vec![0, 2];
        assert_eq!(nodes.run()[1], [None]);
        nodes.down = vec![2];
        assert_eq!(nodes.run()[..2], [[None], [None]]);
        let now = nodes.now(0);
        nodes.keepers[0].trust(now);
        assert_eq!(nodes.run()[..2], [[Some(0)], [Some(0)]]);
    }

    #[test]
    fn an_operator_cannot_move_a_known_time_forward() {
        let mut nodes = Nodes::new(&[DAYS_MS, 0, 0]);
        nodes.run();
        nodes.down = vec![2];
        nodes.run();
        let now = nodes.now(0);
        nodes.keepers[0].trust(now);
        assert_eq!(nodes.run()[..2], [[Some(0)], [Some(0)]]);
    }

    #[test]
    fn clocks_that_are_set_together_are_followed() {
        let mut nodes = Nodes::new(&[DAYS_MS; 3]);
        nodes.run();
        nodes.off_ms = vec![0; 3];
        assert!(nodes.run().iter().all(|errors| errors.last() == Some(&Some(0))));
    }

    #[test]
    fn two_members_that_disagree_take_the_earlier_clock() {
        let mut nodes = Nodes::new(&[DAYS_MS, 0]);
        assert_eq!(nodes.run(), [[None, Some(0)]; 2]);
        assert_eq!(nodes.wrong(), [Some(DAYS_MS), None]);
    }

    #[test]
    fn heartbeats_that_waited_for_a_paused_node_do_not_set_it_back() {
        let mut nodes = Nodes::new(&[0, 0, 0]);
        nodes.run();
        let queued = [1, 2].map(|from| (from, nodes.keepers[from].reading(nodes.now(from), NodeId(0))));
        nodes.now_us += 60_000_000;
        let now = nodes.now(0);
        for (from, reading) in queued {
            nodes.keepers[0].hear(now.mono_us, NodeId(from as u64), 0, reading);
        }
        nodes.keepers[0].tick(now, 3);
        assert_eq!(nodes.keepers[0].offset().now(now.mono_us), now);
    }

    #[test]
    fn a_lone_node_follows_its_clock_and_reports_the_step_and_what_it_left() {
        let mut nodes = Nodes::new(&[DAYS_MS]);
        assert_eq!(nodes.run(), [[Some(DAYS_MS)]]);
        let ahead = nodes.now(0);
        nodes.off_ms[0] = 0;
        let now = nodes.now(0);
        let keeper = &mut nodes.keepers[0];
        keeper.note_partition_time(ahead.wall);
        assert_eq!(keeper.status(now.mono_us).partitions_ahead_ms, None);
        assert_eq!([keeper.tick(now, 1), keeper.tick(now, 1)], [Some(-DAYS_MS), None]);
        assert_eq!(keeper.status(now.mono_us).partitions_ahead_ms, Some(DAYS_MS as u64));
    }
}
