//! How a start of a node is recorded: it asks the leader.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use openraft::BasicNode;
use serde::{Deserialize, Serialize};

use super::{
    group::{Group, failed},
    proposal::Outcome,
    starts::Starts,
};
use crate::net::{Call, Net};
use embergrid_base::types::{Class, Error, Incarnation, NodeId, Result};
use embergrid_core::catalog::Inventory;
use embergrid_core::catalog::{Command, Node, Response};

/// How long the leader may take: it has an entry of the log decided for the new member, and one for the start.
pub(super) const JOINING: Duration = Duration::from_secs(12);

/// Asks for a start to be recorded.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Join {
    pub(super) node: Node,
    /// Tells this start from others.
    pub(super) start: u64,
    /// The last start that the node knows of, zero for none: the one recorded follows it, or nothing is recorded. So a
    /// request that comes late does no harm.
    pub(super) after: Incarnation,
    pub(super) found: Option<Inventory>,
    pub(super) starts: Starts,
}

/// What became of the request.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum Joined {
    /// It is recorded, by the entry at `index`. An outdated folder is from before the node's last start, and counts as damaged.
    Recorded { incarnation: Incarnation, new_generation: bool, index: u64, is_outdated: bool },
    /// The node must not start.
    Refused(Error),
    /// The node is at a later start than it knows of.
    At(Incarnation),
    /// The node that was asked does not lead. Here are those that it knows.
    Elsewhere { leader: Option<NodeId>, known: BTreeMap<NodeId, String> },
}

impl Call for Join {
    const NAME: &'static str = "control.join";
    type Answer = Joined;
}

/// Answers nodes that start from now on.
pub(super) fn answer(group: &Arc<Group>, net: &Net) {
    group.answer(net, async |group, from, join: Join| {
        // Whoever asks to join may not have said yet that it does.
        if from.cluster != 0 || group.cluster() == 0 {
            group.belongs(from)?;
        }
        if join.node.id != from.node {
            return Err(Error::invalid(format!("node {} cannot start node {}", from.node, join.node.id)));
        }
        group.record(join).await
    });
}

impl Group {
    /// Records the start of a node, as the leader.
    pub(super) async fn record(&self, join: Join) -> Result<Joined> {
        if !self.leads() {
            return Ok(Joined::Elsewhere { leader: self.leader(), known: self.addresses() });
        }
        // A node that the log is replicated to and that is no member is forgotten again: not while it becomes one.
        let _one_at_a_time = self.membership.lock().await;
        let catalog = self.confirmed().await?;
        if !catalog.is_founded() {
            return Err(Error::unavailable("the cluster is being founded"));
        }
        catalog.check_release(&join.node.name, join.node.format)?;
        if join.found.as_ref().is_some_and(|found| found.is_later_than(&catalog)) {
            return Ok(Joined::Refused(metadata_behind(&join.node)));
        }
        self.add_learner(&join.node).await?;
        let last = catalog.member(join.node.id).map_or(Incarnation(0), |member| member.incarnation);
        if last == Incarnation(1) && self.named.lock().get(&join.node.id) == Some(&join.start) {
            let index = self.raft.metrics().borrow().last_applied.map_or(0, |applied| applied.index);
            return Ok(Joined::Recorded {
                incarnation: last,
                new_generation: false,
                index,
                is_outdated: false,
            });
        }
        if last != join.after {
            return Ok(Joined::At(last));
        }
        let id = join.node.id;
        let is_outdated = catalog.member(id).is_some_and(|member| !join.starts.knows(member.node.start_id));
        let found = join.found.map(|found| if is_outdated { found.outdated() } else { found });
        let command = Command::StartNode { node: join.node, after: Some(join.after), found };
        match self.decide(command).await {
            Outcome::Applied { index, response: Ok(Response::Started { incarnation, new_generation }) } => {
                Ok(Joined::Recorded { incarnation, new_generation, index, is_outdated })
            }
            Outcome::Applied { response: Err(error), .. } if error.class == Class::Conflict => {
                // Another request of the node was faster, or the cluster is full.
                match self.catalog().member(id).map(|member| member.incarnation) {
                    Some(at) if at != join.after => Ok(Joined::At(at)),
                    _ => Err(error),
                }
            }
            Outcome::Applied { response: Err(error), .. }
            | Outcome::Refused(error)
            | Outcome::Elsewhere(_, error)
            | Outcome::Unknown(error) => Err(error),
            Outcome::Applied { .. } => Err(Error::internal("the start of the node was not recorded")),
        }
    }

    /// Has the log replicated to a node, if it is not yet.
    async fn add_learner(&self, node: &Node) -> Result<()> {
        let id = node.id.0;
        let known = self
            .raft
            .with_raft_state(move |state| state.membership_state.effective().get_node(&id).is_some());
        if known.await.map_err(failed)? {
            return Ok(());
        }
        let added = self.raft.add_learner(node.id.0, BasicNode::new(&node.peer_address), false);
        match tokio::time::timeout(JOINING, added).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(error)) => Err(Error::unavailable(format!("the node could not be added: {error}"))),
            Err(_) => Err(Error::deadline("a quorum of the control group has not answered in time")),
        }
    }
}

fn metadata_behind(node: &Node) -> Error {
    Error::conflict(format!("the rows of the node `{}` are newer than the cluster's metadata: its `control.redb`, or the data folder of the node that leads, was put back from an earlier copy", node.name))
        .hint("nothing was changed. If another node was started from a copy, stop that one. Otherwise put back the `control.redb` that belongs to these rows, or go on with this one by `embergrid cluster force-new`, which gives up the maps that it does not know")
}
