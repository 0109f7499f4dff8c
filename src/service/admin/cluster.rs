//! The handlers of an operator's calls on nodes and partitions: draining a node (moving its replicas away) or
//! forgetting it, resetting lost partitions, resolving diverged copies (those with committed writes that
//! their partition has continued without), and resetting the time.
//!
//! The caller's grants have been checked already. Each handler only names its subject for the audit log, and
//! passes the change on to the cluster.

use embergrid_api::admin::{
    AffectedNode, AffectedPartitions, ClusterTime, DrainNode, ForgetNode, Keep, ResetLost, ResetTime, Resolve,
};
use embergrid_catalog::{Catalog, Command, MemberState};
use embergrid_types::{Error, NodeId, Result};

use crate::{
    access::{Context, Handle},
    service::Service,
};

impl Handle<ResetLost> for Service {
    async fn handle(
        &self,
        cx: &mut Context,
        ResetLost { unavailable }: ResetLost,
    ) -> Result<AffectedPartitions> {
        cx.act.set_subject(if unavailable { "lost and unavailable" } else { "lost" }.to_owned());
        partitions_reset(self.grid.propose(Command::ResetLost { unavailable }).await?)
    }
}

impl Handle<Resolve> for Service {
    async fn handle(&self, cx: &mut Context, Resolve { keep }: Resolve) -> Result<AffectedPartitions> {
        cx.act.set_subject(if keep == Keep::Returned { "keep returned" } else { "keep current" }.to_owned());
        partitions_reset(self.grid.propose(Command::Resolve(keep)).await?)
    }
}

impl Handle<ResetTime> for Service {
    async fn handle(&self, _: &mut Context, _: ResetTime) -> Result<ClusterTime> {
        Ok(ClusterTime { time: self.grid.reset_time().await?.to_string() })
    }
}

impl Handle<DrainNode> for Service {
    async fn handle(&self, cx: &mut Context, DrainNode { node }: DrainNode) -> Result<AffectedNode> {
        let node = member_named(&cx.catalog, &node, MemberState::Up)?;
        self.grid.drain(node).await?;
        Ok(AffectedNode { id: node.to_string() })
    }
}

impl Handle<ForgetNode> for Service {
    async fn handle(&self, cx: &mut Context, ForgetNode { node, force }: ForgetNode) -> Result<AffectedNode> {
        cx.act.add_details(force.then(|| "forced".to_owned()));
        let node = member_named(&cx.catalog, &node, MemberState::Down)?;
        self.grid.propose(Command::ForgetNode { node, force }).await?;
        Ok(AffectedNode { id: node.to_string() })
    }
}

/// Finds a node by its id or its name. Among namesakes, those in the `preferred` state take precedence.
fn member_named(catalog: &Catalog, name: &str, preferred: MemberState) -> Result<NodeId> {
    let id = u64::from_str_radix(name, 16).ok().map(NodeId);
    if let Some(id) = id.filter(|id| catalog.member(*id).is_some()) {
        return Ok(id);
    }

    let mut named: Vec<_> = catalog.members().filter(|member| member.node.name == name).collect();
    if named.iter().any(|member| member.state == preferred) {
        named.retain(|member| member.state == preferred);
    }
    match named[..] {
        [member] => Ok(member.node.id),
        [] => Err(Error::not_found(format!("no node of this cluster has the id or the name `{name}`"))
            .hint("`embergrid cluster status` lists them")),
        _ => Err(Error::conflict(format!("several nodes have the name `{name}`"))
            .hint("specify the node by its id: `embergrid cluster status` lists them")),
    }
}

fn partitions_reset(response: embergrid_catalog::Response) -> Result<AffectedPartitions> {
    match response {
        embergrid_catalog::Response::Reset { partitions } => {
            Ok(AffectedPartitions { partitions: partitions.into() })
        }
        _ => Err(Error::internal("unexpected kind of reply to a reset")),
    }
}

#[cfg(test)]
mod tests {
    use embergrid_catalog::{Founding, Node};
    use embergrid_types::Incarnation;

    use super::*;

    fn node(id: u64, name: &str) -> Node {
        let name = name.to_owned();
        let address = format!("127.0.0.1:{id}");
        Node { id: NodeId(id), name, address: address.clone(), peer_address: address, ..Node::default() }
    }

    #[test]
    fn a_name_means_the_node_in_the_preferred_state() {
        let mut catalog = Catalog::default();
        let founding =
            Founding { others: vec![node(2, "b"), node(3, "b")], ..Founding::alone(9, 6, node(1, "a")) };
        catalog.apply(&Command::Found(founding)).unwrap();
        assert_eq!(member_named(&catalog, "a", MemberState::Up).unwrap(), NodeId(1));
        assert!(
            member_named(&catalog, "b", MemberState::Up).unwrap_err().to_string().contains("several nodes")
        );
        catalog.apply(&Command::FailNode { node: NodeId(2), incarnation: Incarnation(1) }).unwrap();
        assert_eq!(member_named(&catalog, "b", MemberState::Up).unwrap(), NodeId(3));
        assert_eq!(member_named(&catalog, "b", MemberState::Down).unwrap(), NodeId(2));
        assert_eq!(member_named(&catalog, "0000000000000002", MemberState::Up).unwrap(), NodeId(2));
        assert!(member_named(&catalog, "c", MemberState::Up).unwrap_err().to_string().contains("no node"));
    }
}
