//! PURE: derives the cluster events that a node logs from changes of the catalog.

use std::fmt;

use embergrid_base::types::NodeId;
use embergrid_core::catalog::{Catalog, Configuration, FormerHolder, Node};

/// A change between two catalogs that matters to an operator.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum News<'a> {
    /// A node has become a member.
    Joined(&'a Node),
    /// A member has exceeded the failure timeout.
    Down(&'a Node),
    /// A member has shut down after a drain.
    Left(&'a Node),
    /// A member has shut down for a planned restart.
    Restarts(&'a Node),
    /// The cluster has stopped waiting for a restarting member.
    Overdue(&'a Node),
    /// A member has left its partitions because of a disk fault.
    DiskFault(&'a Node),
    /// A member is reachable again, or its disk has recovered.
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

impl News<'_> {
    /// Whether the event needs an operator's attention.
    pub(super) fn is_bad(&self) -> bool {
        matches!(
            self,
            News::Down(_)
                | News::DiskFault(_)
                | News::Overdue(_)
                | News::Lost(_)
                | News::Recovered(_)
                | News::Waived(_)
                | News::Diverged(_)
        )
    }
}

impl fmt::Display for News<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            News::Joined(node) => write!(f, "{} ({}) has joined the cluster", node.name, node.id),
            News::Down(node) => {
                write!(f, "{} ({}) is down: its heartbeats have timed out", node.name, node.id)
            }
            News::Left(node) => write!(f, "{} ({}) has left: it was drained", node.name, node.id),
            News::Restarts(node) => {
                write!(f, "{} ({}) is restarting: the cluster waits for it", node.name, node.id)
            }
            News::Overdue(node) => write!(
                f,
                "{} ({}) is down: it did not restart in time, or another node has failed or is stopping",
                node.name, node.id
            ),
            News::DiskFault(node) => write!(
                f,
                "the disk of {} ({}) is full or hangs: the other nodes take over until it recovers",
                node.name, node.id
            ),
            News::Up(node) => write!(f, "{} ({}) is up again", node.name, node.id),
            News::Took(partitions) => write!(f, "this node is the primary of {partitions} more partitions"),
            News::Recovered(partitions) => write!(
                f,
                "{partitions} partitions resume from the newest copy on disk: their last writes may be missing"
            ),
            News::Waived(partitions) => write!(
                f,
                "{partitions} restarted partitions resume without comparing their other copies, whose nodes \
                 are unreachable"
            ),
            News::Diverged(partitions) => write!(
                f,
                "a node has returned with acknowledged writes that {partitions} partitions lack. It keeps its copies until `embergrid cluster resolve` decides"
            ),
            News::Lost(partitions) => write!(
                f,
                "{partitions} partitions are lost: no node has all their rows; run `embergrid cluster \
                 reset-lost` to continue with the remaining rows"
            ),
        }
    }
}

/// The events between two catalogs, as seen by the node `me`. There are none for the first catalog of a
/// cluster.
pub(super) fn news<'a>(me: NodeId, before: &Catalog, after: &'a Catalog) -> Vec<News<'a>> {
    if !before.is_founded() {
        return Vec::new();
    }
    let mut news = Vec::new();
    for member in after.members() {
        let was_up = before.member(member.node.id).map(|before| before.is_up());
        let had_disk_fault = before.member(member.node.id).is_some_and(|before| before.has_disk_fault);
        let is_awaited = |catalog: &Catalog| catalog.is_restarting(member.node.id);
        news.extend(match (was_up, member.is_up()) {
            (None, _) => Some(News::Joined(&member.node)),
            (Some(true), false) if after.has_left(member) => Some(News::Left(&member.node)),
            (Some(true), false) if is_awaited(after) => Some(News::Restarts(&member.node)),
            (Some(false), false) if is_awaited(before) && !is_awaited(after) && !after.has_left(member) => {
                Some(News::Overdue(&member.node))
            }
            (Some(true), false) => Some(News::Down(&member.node)),
            (Some(false), true) => Some(News::Up(&member.node)),
            (Some(_), _) if member.has_disk_fault && !had_disk_fault => Some(News::DiskFault(&member.node)),
            (Some(_), _) if !member.has_disk_fault && had_disk_fault => Some(News::Up(&member.node)),
            (Some(_), _) => None,
        });
    }
    let begun = |is: &dyn Fn(&Configuration) -> bool| {
        let pairs = before.configurations().iter().zip(after.configurations());
        pairs.filter(|(before, after)| !is(before) && is(after)).count()
    };
    // Planned handovers are not logged.
    let took = begun(&|held| held.primary_node() == Some(me) && !held.handed_over);
    let lost = begun(&|held| held.is_lost() && !held.is_recovering);
    let recovered = begun(&|held| !held.is_lost() && held.start.inherited.is_some());
    news.extend((recovered > 0).then_some(News::Recovered(recovered)));
    let waived = begun(&|held| held.former.iter().any(|former| former.divergence.is_some()));
    let diverged = begun(&|held| held.former.iter().any(FormerHolder::has_diverged));
    news.extend((waived > 0).then_some(News::Waived(waived)));
    news.extend((diverged > 0).then_some(News::Diverged(diverged)));
    news.extend((took > 0).then_some(News::Took(took)));
    news.extend((lost > 0).then_some(News::Lost(lost)));
    news
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::Burden;
    use embergrid_base::types::Incarnation;
    use embergrid_core::catalog::{Command, Founding};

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
        let led = Burden::of(node, catalog).primaries;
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
        assert_eq!(news(NodeId(1), &founded, &restarted), [News::Lost(theirs)]);
        assert!(News::Lost(theirs).is_bad());
    }

    #[test]
    fn a_node_that_was_drained_has_left() {
        let founding = Founding { others: vec![node(2)], ..Founding::alone(9, 3, node(1)) };
        let founded = after(&Catalog::default(), Command::Found(founding));
        let drain = Command::DrainNode { node: NodeId(2), incarnation: Incarnation(1) };
        let draining = after(&founded, drain);
        assert_eq!(news(NodeId(1), &founded, &draining), []);
        let fail = Command::FailNode { node: NodeId(2), incarnation: Incarnation(1) };
        let left = after(&draining, fail);
        assert_eq!(news(NodeId(3), &draining, &left), [News::Left(&node(2))]);
        assert!(!News::Left(&node(2)).is_bad());
    }

    #[test]
    fn nodes_come_and_go_and_partitions_with_them() {
        let founding = Founding { others: vec![node(2)], ..Founding::alone(9, 3, node(1)) };
        let founded = after(&Catalog::default(), Command::Found(founding));
        assert_eq!(news(NodeId(1), &Catalog::default(), &founded), []);

        let theirs = led_by(NodeId(2), &founded);
        let fail = Command::FailNode { node: NodeId(2), incarnation: Incarnation(1) };
        let failed = after(&founded, fail);
        assert_eq!(news(NodeId(1), &founded, &failed), [News::Down(&node(2)), News::Took(theirs)]);
        assert!(News::Down(&node(2)).is_bad());

        let back = Command::ReturnNode { node: NodeId(2), incarnation: Incarnation(1) };
        let returned = after(&failed, back);
        assert_eq!(news(NodeId(1), &failed, &returned), [News::Up(&node(2))]);

        let joined = after(&returned, Command::StartNode { node: node(3), after: None, found: None });
        assert_eq!(news(NodeId(1), &returned, &joined), [News::Joined(&node(3))]);
    }
}
