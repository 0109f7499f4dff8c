//! Chooses the voters of the control group, the Raft group that orders the changes of the catalog.
//!
//! The other nodes are Raft learners, which only receive the log. The leader calls [`next`] to learn the next
//! change of membership.
//!
//! Up to five nodes vote, an odd number where possible: four voters tolerate no more failures than three. A
//! voter that is down is replaced as soon as a live node can take over. It is removed without replacement
//! only if it has been down for long, and that leaves a smaller odd number of voters, all of them live.
//!
//! A draining voter, one that is about to be stopped, is replaced too. Without a replacement it keeps its
//! vote for its return, provided the others are a majority without it. Otherwise the group shrinks to its
//! live voters: in a cluster of two nodes, the one that stays votes alone.
//!
//! The votes are spread as evenly as possible over the *zones* of the live nodes, the groups of nodes that
//! may fail together. If five voters would not survive the loss of a zone but three would, only three vote. A
//! vote moves only to a node that has the log, in one change of membership, so the number of live voters does
//! not drop on the way. The leader's vote never moves for this, because there is always an even spread that
//! includes it.

use std::collections::{BTreeMap, BTreeSet};

use embergrid_base::topology::Zones;
use embergrid_types::NodeId;

use crate::state::Catalog;

/// The maximum number of voters.
const MAX_VOTERS: usize = 5;
/// The smallest number of voters that survives a failure.
const MIN_FAULT_TOLERANT_VOTERS: usize = 3;

/// The state of a member, as the leader sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Standing {
    /// Connected, and nearly caught up with the log.
    Ready,
    /// Not known to be down, but not caught up.
    Behind,
    /// Down, but not for long, or drained because it cannot reach another live node. Some voters do not reach
    /// it, so a spare node is the better voter.
    Silent,
    /// Down for so long that it should lose its vote even without a replacement.
    Dead,
    /// Draining: it should give up its vote.
    Leaving,
}

/// A change of the Raft membership.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// Makes these nodes the voters.
    Voters(BTreeSet<NodeId>),
    /// Removes a learner that is no longer in the catalog.
    Forget(NodeId),
}

/// Decides the next change. `voters` has two sets during joint consensus, `nodes` are all Raft members
/// including learners, and `members` are the nodes in the catalog. `leader` affects only which votes move
/// between zones.
pub fn next(
    voters: &[BTreeSet<NodeId>],
    nodes: &BTreeSet<NodeId>,
    members: &BTreeMap<NodeId, Standing>,
    zones: &Zones,
    leader: Option<NodeId>,
) -> Option<Change> {
    // A joint consensus that has begun is finished first.
    let present = voters.last()?;
    if voters.len() > 1 {
        return Some(Change::Voters(present.clone()));
    }

    let is = |node: &NodeId, standing| members.get(node) == Some(&standing);
    let must_go = |node: &NodeId| {
        is(node, Standing::Dead) || is(node, Standing::Leaving) || !members.contains_key(node)
    };
    let mut spares =
        nodes.iter().copied().filter(|node| !present.contains(node) && is(node, Standing::Ready));

    // The spare nodes first replace the voters that must go, and then those that are merely silent.
    let mut after = present.clone();
    let mut unreplaced = Vec::new();
    for node in present.iter().copied().filter(must_go) {
        match spares.next() {
            Some(spare) => {
                after.remove(&node);
                after.insert(spare);
            }
            None => unreplaced.push(node),
        }
    }
    for node in present.iter().filter(|node| is(node, Standing::Silent)) {
        let Some(spare) = spares.next() else { break };
        after.remove(node);
        after.insert(spare);
    }

    // Two of five are dead and cannot be replaced. Without them, the other three tolerate one more failure.
    if let [one, two, ..] = unreplaced[..]
        && after.len() == MAX_VOTERS
        && after.iter().all(|node| *node == one || *node == two || is(node, Standing::Ready))
    {
        after.remove(&one);
        after.remove(&two);
    }

    // The remaining voters must have a quorum after the draining ones have exited.
    let ready: BTreeSet<NodeId> = after.iter().copied().filter(|node| is(node, Standing::Ready)).collect();
    let has_leaving_voter = after.iter().any(|node| is(node, Standing::Leaving));
    if has_leaving_voter && !ready.is_empty() && !is_majority(std::slice::from_ref(&after), &ready) {
        after = ready;
    }

    // If no voter has to change, the group may grow.
    if after == *present {
        let wanted = wanted(members);
        let spares: Vec<NodeId> = spares.collect();
        let mut target = size(after.len() + spares.len()).min(wanted);

        // Two voters tolerate no failure. If a third node is only catching up, a single voter waits for it.
        if target == 2 && wanted > 2 {
            target = 1;
        }
        let missing = target.saturating_sub(after.len());
        after.extend(spares.into_iter().take(missing));
    }

    let after = ZoneSpread { present, nodes, members, zones, leader }.improve(after);
    if after != *present {
        return Some(Change::Voters(after));
    }

    let is_forgotten = |node: &&NodeId| !members.contains_key(node) && !present.contains(node);
    nodes.iter().find(is_forgotten).copied().map(Change::Forget)
}

/// Spreads the votes over the zones.
struct ZoneSpread<'a> {
    /// The voters before the change.
    present: &'a BTreeSet<NodeId>,
    /// All Raft members, including learners.
    nodes: &'a BTreeSet<NodeId>,
    members: &'a BTreeMap<NodeId, Standing>,
    zones: &'a Zones,
    leader: Option<NodeId>,
}

impl ZoneSpread<'_> {
    /// Takes voters that were chosen without regard to zones, and returns those that should vote instead.
    fn improve(&self, planned: BTreeSet<NodeId>) -> BTreeSet<NodeId> {
        let mut candidates: BTreeSet<NodeId> =
            self.nodes.iter().copied().filter(|node| self.is_ready(*node)).collect();
        for voter in &planned {
            match self.members.get(voter) {
                // A voter that lags may keep its vote, but a learner that lags gets none.
                Some(Standing::Ready | Standing::Behind) => {
                    candidates.insert(*voter);
                }
                // It keeps its vote for its return, as in a rolling restart. No spare node is left, or it
                // would be replaced.
                Some(Standing::Silent | Standing::Leaving) => return planned,
                Some(Standing::Dead) | None => {}
            }
        }

        let voters = self.choose(&candidates, planned.len()).unwrap_or(planned);
        if voters.len() < MAX_VOTERS || self.survives_any_zone(&voters, &candidates) {
            return voters;
        }

        // With nodes in the zones a, a, a, b and c, five voters stop with the zone a, but one voter in each
        // zone does not.
        let Some(fewer) = self.choose(&candidates, MIN_FAULT_TOLERANT_VOTERS) else { return voters };
        let is_safe_change = fewer == *self.present || fewer.iter().all(|node| self.is_ready(*node));
        if is_safe_change && self.survives_any_zone(&fewer, &candidates) { fewer } else { voters }
    }

    /// Chooses `count` voters, each from a zone with the fewest votes so far. Ties go to the present voters,
    /// so that an even spread stays as it is. Returns `None` if there are too few candidates.
    fn choose(&self, candidates: &BTreeSet<NodeId>, count: usize) -> Option<BTreeSet<NodeId>> {
        let mut chosen = Vec::new();
        while chosen.len() < count {
            let rank = |node: &NodeId| {
                let votes_in_zone = self.zones.neighbours(*node, &chosen);
                let is_new = !self.present.contains(node);
                let is_follower = self.leader != Some(*node);
                (votes_in_zone, is_new, is_follower, !self.is_ready(*node))
            };
            let best = candidates.iter().copied().filter(|node| !chosen.contains(node)).min_by_key(rank)?;
            chosen.push(best);
        }
        Some(chosen.into_iter().collect())
    }

    fn survives_any_zone(&self, voters: &BTreeSet<NodeId>, live: &BTreeSet<NodeId>) -> bool {
        in_critical_zones(voters, live, self.zones).is_empty()
    }

    fn is_ready(&self, node: NodeId) -> bool {
        self.members.get(&node) == Some(&Standing::Ready)
    }
}

/// The `live` voters without whose zone the other live voters would be no majority.
pub(crate) fn in_critical_zones(
    voters: &BTreeSet<NodeId>,
    live: &BTreeSet<NodeId>,
    zones: &Zones,
) -> Vec<NodeId> {
    let live_voters: Vec<NodeId> = voters.intersection(live).copied().collect();
    let is_critical = |node: &NodeId| {
        // `neighbours` counts the other voters in the node's zone, and the 1 is the node itself.
        let in_other_zones = live_voters.len() - 1 - zones.neighbours(*node, &live_voters);
        2 * in_other_zones <= voters.len()
    };
    live_voters.iter().copied().filter(is_critical).collect()
}

/// Whether a live node is yet to get a vote, given the `silent` nodes. Until then the group survives fewer
/// failures than it could.
pub fn lacks_voter(voters: &[BTreeSet<NodeId>], catalog: &Catalog, silent: &BTreeSet<NodeId>) -> bool {
    let mut members = BTreeMap::new();
    for member in catalog.members() {
        let node = member.node.id;
        let standing = if !member.is_up() || silent.contains(&node) || member.has_link_fault() {
            Standing::Silent
        } else if member.draining {
            // Like a node that lags, a draining one gets no vote, but counts while it has one.
            Standing::Behind
        } else {
            Standing::Ready
        };
        members.insert(node, standing);
    }

    let nodes = members.keys().copied().collect();
    matches!(next(voters, &nodes, &members, &catalog.zones(), None), Some(Change::Voters(_)))
}

/// Whether `nodes` include a majority of each set of voters.
pub fn is_majority(voters: &[BTreeSet<NodeId>], nodes: &BTreeSet<NodeId>) -> bool {
    voters.iter().all(|config| 2 * config.intersection(nodes).count() > config.len())
}

/// The voters without which the `staying` nodes would not be a majority.
pub fn needed(voters: &[BTreeSet<NodeId>], staying: &BTreeSet<NodeId>) -> BTreeSet<NodeId> {
    let goes_on_without = |node: &NodeId| {
        let others = staying.iter().copied().filter(|other| other != node).collect();
        is_majority(voters, &others)
    };
    voters.iter().flatten().copied().filter(|node| !goes_on_without(node)).collect()
}

/// The target number of voters for the live members.
fn wanted(members: &BTreeMap<NodeId, Standing>) -> usize {
    let live = members.values().filter(|standing| matches!(standing, Standing::Ready | Standing::Behind));
    size(live.count())
}

/// The number of voters in a group of `nodes` nodes.
fn size(nodes: usize) -> usize {
    match nodes {
        0..=3 => nodes,
        4 => 3,
        _ => MAX_VOTERS,
    }
}

#[cfg(test)]
mod tests {
    use super::{Standing::*, *};

    fn ids(ids: &[u64]) -> BTreeSet<NodeId> {
        ids.iter().copied().map(NodeId).collect()
    }

    /// Returns the next voters, given the current ones and the members. All members are in the Raft group.
    fn after(voters: &[u64], members: &[(u64, Standing)]) -> Option<Vec<u64>> {
        after_in(&Zones::default(), None, voters, members)
    }

    fn after_in(
        zones: &Zones,
        leader: Option<u64>,
        voters: &[u64],
        members: &[(u64, Standing)],
    ) -> Option<Vec<u64>> {
        let members: BTreeMap<_, _> = members.iter().map(|(id, standing)| (NodeId(*id), *standing)).collect();
        let nodes = members.keys().copied().chain(ids(voters)).collect();
        match next(&[ids(voters)], &nodes, &members, zones, leader.map(NodeId)) {
            Some(Change::Voters(voters)) => Some(voters.into_iter().map(|node| node.0).collect()),
            Some(Change::Forget(node)) => panic!("{node} is forgotten"),
            None => None,
        }
    }

    /// The zones of the nodes 1, 2 and so on, each named by one letter.
    fn zones(letters: &str) -> Zones {
        Zones::new((0..letters.len()).map(|at| (NodeId(at as u64 + 1), &letters[at..=at])))
    }

    /// The next voters under the leader 1. The nodes are in these zones, and ready unless `others` has their
    /// standing.
    fn spread(letters: &str, voters: &[u64], others: &[(u64, Standing)]) -> Option<Vec<u64>> {
        let ready = (1..=letters.len() as u64).map(|id| (id, Ready));
        let members: Vec<_> = ready.chain(others.iter().copied()).collect();
        after_in(&zones(letters), Some(1), voters, &members)
    }

    #[test]
    fn votes_move_to_new_zones_as_the_cluster_grows() {
        assert_eq!(spread("aaab", &[1, 2, 3], &[]), Some(vec![1, 2, 4]));
        assert_eq!(spread("aaabbc", &[1, 2, 3, 4, 5], &[]), Some(vec![1, 2, 4, 5, 6]));
        // A learner gets no vote before it has the log.
        assert_eq!(spread("aaabbc", &[1, 2, 3, 4, 5], &[(6, Behind)]), None);
    }

    #[test]
    fn three_vote_if_five_would_give_one_zone_the_majority() {
        assert_eq!(spread("abcaa", &[1, 2, 3], &[]), None);
        assert_eq!(spread("abcaa", &[1, 2, 3], &[(3, Behind)]), None);
        assert_eq!(spread("abcaab", &[1, 2, 3], &[]), Some(vec![1, 2, 3, 4, 6]));
        assert_eq!(spread("aaaabc", &[1, 2, 3, 4, 5], &[]), Some(vec![1, 5, 6]));
        // The group does not shrink to voters that lag.
        assert_eq!(spread("aaabc", &[1, 2, 3, 4, 5], &[(5, Behind)]), None);
        // With two zones, fewer voters would not help.
        assert_eq!(spread("aabab", &[1, 2, 3], &[]), Some(vec![1, 2, 3, 4, 5]));
    }

    #[test]
    fn a_voter_is_replaced_from_the_zone_with_the_fewest_votes() {
        for standing in [Silent, Dead, Leaving] {
            assert_eq!(spread("aabbcac", &[1, 2, 3, 4, 5], &[(5, standing)]), Some(vec![1, 2, 3, 4, 7]));
        }
    }

    #[test]
    fn five_shrink_to_three_if_a_zone_has_lost_a_voter_for_good() {
        let with = |fourth| spread("aabbc", &[1, 2, 3, 4, 5], &[(4, fourth)]);
        assert_eq!(with(Silent), None);
        assert_eq!(with(Leaving), None);
        assert_eq!(with(Dead), Some(vec![1, 3, 5]));
    }

    #[test]
    fn any_voters_reach_a_stable_spread_in_one_change_that_keeps_the_leader() {
        const NODES: u32 = 6;
        let all: Vec<u64> = (1..=NODES.into()).collect();
        let members: Vec<_> = all.iter().map(|id| (*id, Ready)).collect();

        for layout in 0..3_usize.pow(NODES) {
            let letters: String =
                (0..NODES).map(|at| ['a', 'b', 'c'][layout / 3_usize.pow(at) % 3]).collect();
            let has_three_zones = "abc".chars().all(|zone| letters.contains(zone));
            let zones = zones(&letters);

            for before in [&all[..3], &all[..5]] {
                let leader = before.last().copied();
                let voters = after_in(&zones, leader, before, &members).unwrap_or(before.to_vec());

                assert!(voters.contains(&leader.unwrap()), "{letters}: {voters:?}");
                let critical = in_critical_zones(&ids(&voters), &ids(&all), &zones);
                assert_eq!(critical.is_empty(), has_three_zones, "{letters}: {voters:?}");
                // The spread stays under any leader.
                for leader in &voters {
                    assert_eq!(
                        after_in(&zones, Some(*leader), &voters, &members),
                        None,
                        "{letters}: {voters:?}"
                    );
                }
            }
        }
    }

    #[test]
    fn the_group_grows_by_odd_numbers() {
        assert_eq!(after(&[1], &[(1, Ready)]), None);
        assert_eq!(after(&[1], &[(1, Ready), (2, Ready)]), Some(vec![1, 2]));
        assert_eq!(after(&[1], &[(1, Ready), (2, Ready), (3, Ready)]), Some(vec![1, 2, 3]));
        // The third node is still catching up.
        assert_eq!(after(&[1], &[(1, Ready), (2, Ready), (3, Behind)]), None);
        // The third node is down: two voters at least keep two copies of the log.
        assert_eq!(after(&[1], &[(1, Ready), (2, Ready), (3, Silent)]), Some(vec![1, 2]));
        assert_eq!(after(&[1, 2], &[(1, Ready), (2, Ready), (3, Ready)]), Some(vec![1, 2, 3]));
        let four = [(1, Ready), (2, Ready), (3, Ready), (4, Ready)];
        assert_eq!(after(&[1, 2, 3], &four), None);
        let five = [(1, Ready), (2, Ready), (3, Ready), (4, Ready), (5, Behind)];
        assert_eq!(after(&[1, 2, 3], &five), None);
        let six = [(1, Ready), (2, Ready), (3, Ready), (4, Ready), (5, Ready), (6, Ready)];
        assert_eq!(after(&[1, 2, 3], &six), Some(vec![1, 2, 3, 4, 5]));
        assert_eq!(after(&[1, 2, 3, 4, 5], &six), None);
    }

    #[test]
    fn a_dead_voter_is_replaced_and_not_merely_taken_out() {
        assert_eq!(after(&[1, 2, 3], &[(1, Ready), (2, Ready), (3, Dead)]), None);
        let spare = |third| after(&[1, 2, 3], &[(1, Ready), (2, Ready), (3, third), (4, Ready)]);
        assert_eq!(spare(Silent), Some(vec![1, 2, 4]));
        assert_eq!(spare(Dead), Some(vec![1, 2, 4]));
        assert_eq!(after(&[1, 2, 3], &[(1, Ready), (2, Ready), (3, Dead), (4, Behind)]), None);
        assert_eq!(after(&[1, 2], &[(1, Ready), (2, Dead)]), None);
    }

    #[test]
    fn a_voter_that_the_cluster_has_forgotten_is_dead() {
        assert_eq!(after(&[1, 2, 3], &[(1, Ready), (2, Ready), (4, Ready)]), Some(vec![1, 2, 4]));
    }

    #[test]
    fn five_shrink_to_three_that_are_heard() {
        let with =
            |third| after(&[1, 2, 3, 4, 5], &[(1, Ready), (2, Ready), (3, third), (4, Dead), (5, Dead)]);
        assert_eq!(with(Ready), Some(vec![1, 2, 3]));
        assert_eq!(with(Silent), None);
        let one = [(1, Ready), (2, Ready), (3, Ready), (4, Ready), (5, Dead)];
        assert_eq!(after(&[1, 2, 3, 4, 5], &one), None);
        let spare = [(1, Ready), (2, Ready), (3, Ready), (4, Dead), (5, Dead), (6, Ready)];
        assert_eq!(after(&[1, 2, 3, 4, 5], &spare), Some(vec![1, 2, 3, 5, 6]));
    }

    #[test]
    fn the_last_but_one_leaves_a_group_that_decides() {
        // The others are a majority without it, so it keeps its vote for its return.
        assert_eq!(after(&[1, 2, 3], &[(1, Ready), (2, Ready), (3, Leaving)]), None);
        assert_eq!(after(&[1, 2], &[(1, Ready), (2, Leaving)]), Some(vec![1]));
        for third in [Silent, Dead, Leaving] {
            assert_eq!(after(&[1, 2, 3], &[(1, Ready), (2, Leaving), (3, third)]), Some(vec![1]));
        }
        // A learner that stays takes over the vote, whichever node leads.
        assert_eq!(after(&[2], &[(1, Ready), (2, Leaving)]), Some(vec![1]));
        assert_eq!(
            after(&[1, 2, 3], &[(1, Ready), (2, Ready), (3, Leaving), (4, Ready)]),
            Some(vec![1, 2, 4])
        );
        // A draining node is not promoted again.
        assert_eq!(after(&[1], &[(1, Ready), (2, Leaving)]), None);
        // No node is ready to take over.
        assert_eq!(after(&[1, 2], &[(1, Behind), (2, Leaving)]), None);
        assert_eq!(after(&[1, 2], &[(1, Silent), (2, Leaving)]), None);
    }

    #[test]
    fn five_that_leave_one_after_the_other_end_with_one_that_decides() {
        let mut voters = vec![1, 2, 3, 4, 5];
        let mut members: Vec<(u64, Standing)> = voters.iter().map(|id| (*id, Ready)).collect();
        for leaving in (1..5).rev() {
            members[leaving].1 = Leaving;
            while let Some(next) = after(&voters, &members) {
                voters = next;
            }
            let leaves = NodeId(leaving as u64 + 1);
            let staying = members[..leaving].iter().map(|(id, _)| NodeId(*id)).collect();
            assert!(!needed(&[ids(&voters)], &staying).contains(&leaves), "{voters:?} without {leaves}");
            members[leaving].1 = Silent;
        }
        assert_eq!(voters, [1]);
    }

    #[test]
    fn a_voter_is_needed_where_the_others_that_stay_are_no_majority() {
        assert_eq!(needed(&[ids(&[1])], &ids(&[1])), ids(&[1]));
        assert_eq!(needed(&[ids(&[1, 2])], &ids(&[1, 2])), ids(&[1, 2]));
        assert_eq!(needed(&[ids(&[1, 2, 3])], &ids(&[1, 2, 3])), ids(&[]));
        assert_eq!(needed(&[ids(&[1, 2, 3])], &ids(&[1, 2, 4])), ids(&[1, 2]));
        // Two nodes that leave at the same time do not rely on each other.
        assert_eq!(needed(&[ids(&[1, 2, 3])], &ids(&[1])), ids(&[1, 2, 3]));
        // Joint consensus needs a majority of both sets.
        assert_eq!(needed(&[ids(&[1, 2, 3]), ids(&[1])], &ids(&[1, 2, 3])), ids(&[1]));
    }

    #[test]
    fn what_was_begun_is_finished_first() {
        let voters = [ids(&[1, 2, 3]), ids(&[1, 2, 4])];
        let members = [1, 2, 3, 4].map(|id| (NodeId(id), Ready)).into();
        assert_eq!(
            next(&voters, &ids(&[1, 2, 3, 4]), &members, &Zones::default(), None),
            Some(Change::Voters(ids(&[1, 2, 4])))
        );
    }

    #[test]
    fn the_log_goes_no_more_to_whom_the_cluster_has_forgotten() {
        let members = [1, 2].map(|id| (NodeId(id), Ready)).into();
        assert_eq!(
            next(&[ids(&[1, 2])], &ids(&[1, 2, 9]), &members, &Zones::default(), None),
            Some(Change::Forget(NodeId(9)))
        );
        assert_eq!(next(&[ids(&[1, 2])], &ids(&[1, 2]), &members, &Zones::default(), None), None);
    }

    #[test]
    fn a_majority_of_each_set_counts() {
        assert!(is_majority(&[ids(&[1])], &ids(&[1])));
        assert!(!is_majority(&[ids(&[1, 2])], &ids(&[1])));
        assert!(is_majority(&[ids(&[1, 2, 3])], &ids(&[1, 3])));
        assert!(!is_majority(&[ids(&[1, 2, 3, 4])], &ids(&[1, 3])));
        assert!(!is_majority(&[ids(&[1, 2, 3]), ids(&[1, 4, 5])], &ids(&[1, 3])));
        assert!(is_majority(&[ids(&[1, 2, 3]), ids(&[1, 4, 5])], &ids(&[1, 3, 4])));
    }
}
