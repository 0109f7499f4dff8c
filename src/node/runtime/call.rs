//! Remote calls to one node or to all members, which fail as soon as the cluster marks the callee as down.
//!
//! A call to a paused or unreachable node would otherwise wait for its whole timeout. So each call races
//! against a watch of the catalog, where the failure detector records which nodes are up.

use std::{sync::Arc, time::Duration};

use embergrid_catalog::{Catalog, Node, NodeState};
use embergrid_net::Call;
use embergrid_types::{Error, NodeId, Result};
use futures_util::future::{join, join_all};
use tokio::sync::watch;

use super::grid::Grid;

/// The time for which a stopping node waits for operations that were forwarded to it.
const FORWARDED_WITHIN: Duration = Duration::from_secs(2);

impl Grid {
    /// Delays this node's shutdown announcement while the guard lives, so that the caller of a forwarded
    /// write learns its outcome.
    pub fn delay_goodbye(&self) -> impl Send + use<> {
        self.inner.forwarded.subscribe()
    }

    /// Waits until no forwarded operation is in progress here, or until the timeout.
    pub(super) async fn finish_forwarded(&self) {
        if tokio::time::timeout(FORWARDED_WITHIN, self.inner.forwarded.closed()).await.is_err() {
            tracing::debug!("timed out waiting for forwarded operations to finish");
        }
    }

    /// Calls another node. The call fails as soon as the cluster marks the node as down, because the
    /// connection to a paused or partitioned node times out much later. It is then unknown whether the node
    /// has executed the call.
    ///
    /// The call also fails if the cluster finds meanwhile that the network between the two nodes is broken.
    /// Later calls are then relayed by a third node.
    pub async fn call_node<C: Call>(&self, node: NodeId, call: &C, within: Duration) -> Result<C::Answer> {
        let net = self.net().ok_or_else(|| Error::unavailable("this node has no network"))?;
        tokio::select! {
            biased;
            answer = unless_down(self.follow(), node, net.call(node, call, within)) => answer,
            () = cut_off(self.follow(), node, self.me()) => {
                Err(Error::unavailable(format!("the network link to node {node} is down")))
            }
        }
    }

    /// Calls all members at the same time, and returns the answer of each. `local` is the answer of this
    /// node.
    pub async fn call_members<C: Call>(
        &self,
        call: &C,
        within: Duration,
        local: impl Future<Output = Result<C::Answer>>,
    ) -> Vec<(Node, Result<C::Answer>)> {
        let (me, peers): (Vec<Node>, Vec<Node>) =
            self.catalog().members().map(|member| member.node.clone()).partition(|node| node.id == self.me());
        let calls: Vec<_> = peers.iter().map(|node| self.call_node(node.id, call, within)).collect();
        let (own, answers) = join(local, join_all(calls)).await;

        me.into_iter().zip([own]).chain(peers.into_iter().zip(answers)).collect()
    }

    /// Collects the parts of a report with [`Grid::call_members`]. Returns them, and a warning for each node
    /// that gives none, unless it has left the cluster.
    pub async fn gather<C: Call>(
        &self,
        call: &C,
        within: Duration,
        local: impl Future<Output = Result<C::Answer>>,
    ) -> (Vec<(Node, C::Answer)>, Vec<String>) {
        let answers = self.call_members(call, within, local).await;
        let health = self.health();

        let mut parts = Vec::new();
        let mut warnings = Vec::new();
        for (node, answer) in answers {
            let mut warn = |why: &str| warnings.push(format!("the node `{}` is left out: {why}", node.name));
            match (answer, health.node(node.id)) {
                (Ok(part), _) => parts.push((node, part)),
                (Err(_), NodeState::Left) => {}
                (Err(_), state) if !state.is_up() => warn(&format!("it is {}", state.name())),
                (Err(error), _) => warn(&error.message),
            }
        }
        (parts, warnings)
    }
}

/// Awaits work that needs another node, or fails with `unavailable` as soon as the cluster marks that node as
/// down.
pub(super) async fn unless_down<T>(
    catalog: watch::Receiver<Arc<Catalog>>,
    node: NodeId,
    work: impl Future<Output = Result<T>>,
) -> Result<T> {
    tokio::select! {
        // Prefer the response: a stopping node responds first, and is then marked as down.
        biased;
        outcome = work => outcome,
        () = down(catalog, node) => Err(Error::unavailable(format!("node {node} is down"))),
    }
}

/// Waits until a node is down or no longer a member.
async fn down(mut catalog: watch::Receiver<Arc<Catalog>>, node: NodeId) {
    if catalog.wait_for(|catalog| !catalog.is_up(node)).await.is_err() {
        // The control group has shut down, so no change will come.
        std::future::pending().await
    }
}

/// Waits for the next time that a node is drained because it cannot reach the node `me`.
async fn cut_off(mut catalog: watch::Receiver<Arc<Catalog>>, node: NodeId, me: NodeId) {
    let is_cut =
        |catalog: &Arc<Catalog>| catalog.member(node).is_some_and(|member| member.cut_from.contains(&me));
    // Wait for a transition. If the node is already cut off, the call goes through a relay and may succeed.
    if catalog.wait_for(|catalog| !is_cut(catalog)).await.is_err() || catalog.wait_for(is_cut).await.is_err()
    {
        // The control group has shut down, so no change will come.
        std::future::pending().await
    }
}

#[cfg(test)]
mod tests {
    use embergrid_catalog::{Command, Founding, Node};
    use embergrid_types::Incarnation;

    use super::*;

    #[tokio::test]
    async fn a_node_is_given_up_as_soon_as_the_cluster_has_given_it_up() {
        let node = |id| Node {
            id: NodeId(id),
            name: format!("n{id}"),
            address: "a:1".into(),
            peer_address: "a:2".into(),
            ..Node::default()
        };
        let mut catalog = Catalog::default();
        let founding = Founding { others: vec![node(5)], ..Founding::alone(9, 3, node(8)) };
        catalog.apply(&Command::Found(founding)).expect("a cluster");
        let (told, watching) = watch::channel(Arc::new(catalog.clone()));
        let waiting = tokio::spawn(unless_down::<()>(watching.clone(), NodeId(5), std::future::pending()));
        tokio::task::yield_now().await;
        assert!(!waiting.is_finished(), "it is up");

        catalog
            .apply(&Command::FailNode { node: NodeId(5), incarnation: Incarnation(1) })
            .expect("it was heard");
        told.send_replace(Arc::new(catalog));
        assert_eq!(
            waiting.await.expect("no panic"),
            Err(Error::unavailable("node 0000000000000005 is down"))
        );
        assert_eq!(unless_down(watching.clone(), NodeId(5), async { Ok(1) }).await, Ok(1), "a response wins");
        down(watching, NodeId(7)).await;
    }
}
