//! PURE: derives the cluster events that a node logs from changes of the catalog.
//!
//! The catalog is the cluster's replicated metadata. The supervision task compares each version with the
//! previous one, and logs what an operator should know: nodes that join, fail or return, and partitions that
//! fail over or may have lost writes.

use std::fmt;

use embergrid_catalog::{Catalog, Configuration, FormerHolder, Member, Node};
use embergrid_types::NodeId;

/// A change between two catalogs that matters to an operator.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum ClusterEvent<'a> {
    /// A node has become a member.
    Joined(&'a Node),
    /// A member has exceeded the failure timeout.
    Down(&'a Node),
    /// A member has shut down after a drain, which has moved its replicas to other nodes.
    Left(&'a Node),
    /// A member has shut down for a planned restart.
    Restarts(&'a Node),
    /// The cluster has stopped waiting for a restarting member.
    Overdue(&'a Node),
    /// A member has left its partitions because of a disk fault.
    DiskFault(&'a Node),
    /// A member is drained because it cannot reach the nodes of these names.
    LinkFault(&'a Node, String),
    /// A member is reachable again, or its disk or its links have recovered.
    Up(&'a Node),
    /// This node has become the primary of this many partitions, other than by handover.
    Took(usize),
    /// This many partitions are lost.
    Lost(usize),
    /// This many partitions resume from a copy that may lack the last writes.
    Recovered(usize),
    /// This many partitions resume without an unreachable node that may have a newer copy.
    Waived(usize),
    /// A node has returned with writes that this many partitions lack.
    Diverged(usize),
}

impl ClusterEvent<'_> {
    /// Whether the event needs an operator's attention.
    pub(super) fn is_bad(&self) -> bool {
        matches!(
            self,
            ClusterEvent::Down(_)
                | ClusterEvent::DiskFault(_)
                | ClusterEvent::LinkFault(..)
                | ClusterEvent::Overdue(_)
                | ClusterEvent::Lost(_)
                | ClusterEvent::Recovered(_)
                | ClusterEvent::Waived(_)
                | ClusterEvent::Diverged(_)
        )
    }
}

impl fmt::Display for ClusterEvent<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ClusterEvent::Joined(node) => write!(f, "{} ({}) has joined the cluster", node.name, node.id),
            ClusterEvent::Down(node) => {
                write!(f, "{} ({}) is down: its heartbeats have timed out", node.name, node.id)
            }
            ClusterEvent::Left(node) => write!(f, "{} ({}) has left: it was drained", node.name, node.id),
            ClusterEvent::Restarts(node) => {
                write!(f, "{} ({}) is restarting: the cluster waits for it", node.name, node.id)
            }
            ClusterEvent::Overdue(node) => write!(
                f,
                "{} ({}) is down: it did not restart in time, or another node has failed or is stopping",
                node.name, node.id
            ),
            ClusterEvent::DiskFault(node) => write!(
                f,
                "the disk of {} ({}) is full or hangs: the other nodes take over until it recovers",
                node.name, node.id
            ),
            ClusterEvent::LinkFault(node, peers) => write!(
                f,
                "{} ({}) cannot reach {peers}: the other nodes take over until the network between them \
                 works again",
                node.name, node.id
            ),
            ClusterEvent::Up(node) => write!(f, "{} ({}) is up again", node.name, node.id),
            ClusterEvent::Took(partitions) => {
                write!(f, "this node is the primary of {partitions} more partitions")
            }
            ClusterEvent::Recovered(partitions) => write!(
                f,
                "{partitions} partitions resume from the newest copy on disk: their last writes may be \
                 missing"
            ),
            ClusterEvent::Waived(partitions) => write!(
                f,
                "{partitions} restarted partitions resume without comparing their other copies, whose nodes \
                 are unreachable"
            ),
            ClusterEvent::Diverged(partitions) => write!(
                f,
                "a node has returned with acknowledged writes that {partitions} partitions lack. It keeps \
                 its copies until `embergrid cluster resolve` decides"
            ),
            ClusterEvent::Lost(partitions) => write!(
                f,
                "{partitions} partitions are lost: no node has all their rows; run `embergrid cluster \
                 reset-lost` to continue with the remaining rows"
            ),
        }
    }
}

/// The events between two catalogs, as seen by the node `me`. There are none for the first catalog of a
/// cluster.
pub(super) fn cluster_events<'a>(me: NodeId, before: &Catalog, after: &'a Catalog) -> Vec<ClusterEvent<'a>> {
    if !before.is_founded() {
        return Vec::new();
    }

    let mut events = Vec::new();
    for member in after.members() {
        let was_up = before.member(member.node.id).map(|before| before.is_up());
        let had_disk_fault = before.member(member.node.id).is_some_and(|before| before.has_disk_fault);
        let had_link_fault = before.member(member.node.id).is_some_and(Member::has_link_fault);
        let is_awaited = |catalog: &Catalog| catalog.is_restarting(member.node.id);

        let event = match (was_up, member.is_up()) {
            (None, _) => Some(ClusterEvent::Joined(&member.node)),
            (Some(true), false) if after.has_left(member) => Some(ClusterEvent::Left(&member.node)),
            (Some(true), false) if is_awaited(after) => Some(ClusterEvent::Restarts(&member.node)),
            (Some(false), false) if is_awaited(before) && !is_awaited(after) && !after.has_left(member) => {
                Some(ClusterEvent::Overdue(&member.node))
            }
            (Some(true), false) => Some(ClusterEvent::Down(&member.node)),
            (Some(false), true) => Some(ClusterEvent::Up(&member.node)),
            (Some(_), _) if member.has_disk_fault && !had_disk_fault => {
                Some(ClusterEvent::DiskFault(&member.node))
            }
            (Some(_), _) if !member.has_disk_fault && had_disk_fault => Some(ClusterEvent::Up(&member.node)),
            (Some(_), _) if !member.has_link_fault() && had_link_fault => {
                Some(ClusterEvent::Up(&member.node))
            }
            (Some(_), _) => None,
        };
        if let Some(event) = event {
            events.push(event);
        }

        if member.has_link_fault() && !had_link_fault {
            events.push(ClusterEvent::LinkFault(&member.node, after.names(&member.cut_from)));
        }
    }

    // Counts the partitions for which a condition has become true.
    let count_new = |holds: &dyn Fn(&Configuration) -> bool| {
        let pairs = before.configurations().iter().zip(after.configurations());
        pairs.filter(|(before, after)| !holds(before) && holds(after)).count()
    };
    // Planned handovers are not logged.
    let took = count_new(&|config| config.primary_node() == Some(me) && !config.handed_over);
    let lost = count_new(&|config| config.is_lost() && !config.is_recovering);
    let recovered = count_new(&|config| !config.is_lost() && config.start.inherited.is_some());
    let waived = count_new(&|config| config.has_protected_copy());
    let diverged = count_new(&|config| config.former.iter().any(FormerHolder::has_diverged));

    if recovered > 0 {
        events.push(ClusterEvent::Recovered(recovered));
    }
    if waived > 0 {
        events.push(ClusterEvent::Waived(waived));
    }
    if diverged > 0 {
        events.push(ClusterEvent::Diverged(diverged));
    }
    if took > 0 {
        events.push(ClusterEvent::Took(took));
    }
    if lost > 0 {
        events.push(ClusterEvent::Lost(lost));
    }
    events
}

#[cfg(test)]
mod tests {
    use embergrid_catalog::{Command, Founding};
    use embergrid_types::Incarnation;

    use super::*;
    use crate::runtime::ReplicaCounts;

    fn node(id: u64) -> Node {
        Node {
            id: NodeId(id),
            name: format!("n{id}"),
            address: "a:1".into(),
            peer_address: "a:2".into(),
            ..Node::default()
        }
    }

    fn after(catalog: &Catalog, command: Command) -> Catalog {
        let mut after = catalog.clone();
        after.apply(&command).expect("a command that fits");
        after
    }

    fn led_by(node: NodeId, catalog: &Catalog) -> usize {
        let led = ReplicaCounts::of(node, catalog).primaries;
        assert!(led > 0);
        led
    }

    #[test]
    fn what_only_a_restarted_node_had_is_lost() {
        let alone = Founding { backup_count: 0, ..Founding::alone(9, 3, node(1)) };
        let founding = Founding { others: vec![node(2)], ..alone };
        let founded = after(&Catalog::default(), Command::Found(founding));
        let theirs = led_by(NodeId(2), &founded);
        let again = Command::StartNode { node: node(2), after: Some(Incarnation(1)), found: None };
        let restarted = after(&founded, again);
        assert_eq!(cluster_events(NodeId(1), &founded, &restarted), [ClusterEvent::Lost(theirs)]);
        assert!(ClusterEvent::Lost(theirs).is_bad());
    }

    #[test]
    fn a_node_that_was_drained_has_left() {
        let founding = Founding { others: vec![node(2)], ..Founding::alone(9, 3, node(1)) };
        let founded = after(&Catalog::default(), Command::Found(founding));
        let drain = Command::DrainNode { node: NodeId(2), incarnation: Incarnation(1) };
        let draining = after(&founded, drain);
        assert_eq!(cluster_events(NodeId(1), &founded, &draining), []);
        let fail = Command::FailNode { node: NodeId(2), incarnation: Incarnation(1) };
        let left = after(&draining, fail);
        assert_eq!(cluster_events(NodeId(3), &draining, &left), [ClusterEvent::Left(&node(2))]);
        assert!(!ClusterEvent::Left(&node(2)).is_bad());
    }

    #[test]
    fn nodes_come_and_go_and_partitions_with_them() {
        let founding = Founding { others: vec![node(2)], ..Founding::alone(9, 3, node(1)) };
        let founded = after(&Catalog::default(), Command::Found(founding));
        assert_eq!(cluster_events(NodeId(1), &Catalog::default(), &founded), []);

        let theirs = led_by(NodeId(2), &founded);
        let fail = Command::FailNode { node: NodeId(2), incarnation: Incarnation(1) };
        let failed = after(&founded, fail);
        assert_eq!(
            cluster_events(NodeId(1), &founded, &failed),
            [ClusterEvent::Down(&node(2)), ClusterEvent::Took(theirs)]
        );
        assert!(ClusterEvent::Down(&node(2)).is_bad());

        let back = Command::ReturnNode { node: NodeId(2), incarnation: Incarnation(1) };
        let returned = after(&failed, back);
        assert_eq!(cluster_events(NodeId(1), &failed, &returned), [ClusterEvent::Up(&node(2))]);

        let joined = after(&returned, Command::StartNode { node: node(3), after: None, found: None });
        assert_eq!(cluster_events(NodeId(1), &returned, &joined), [ClusterEvent::Joined(&node(3))]);
    }
}
