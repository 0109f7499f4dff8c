//! Discovery of nodes through seed addresses.

use std::{collections::HashMap, net::SocketAddr, sync::Arc, time::Duration};

use super::{
    dial::{REDIAL, close_with},
    hello::Purpose,
    refusal::{Reason, Refusal},
    resolve::resolve,
    shared::Shared,
};
use embergrid_types::NodeId;

/// The interval of lookups while all nodes of a seed are connected.
const LOOKUP_INTERVAL: Duration = Duration::from_secs(5);

/// Looks for nodes at a seed until the task is aborted. A name may resolve to several nodes, which come and go.
pub(super) async fn watch(shared: Arc<Shared>, seed: String) {
    let mut backoff = REDIAL;
    let mut known = HashMap::new();
    loop {
        let all_known = probe_all(&shared, &seed, &mut known).await.unwrap_or_else(|refusal| {
            shared.not_connected(&seed, &refusal);
            false
        });
        if all_known {
            backoff.reset();
            tokio::time::sleep(LOOKUP_INTERVAL).await;
        } else {
            tokio::time::sleep(backoff.next_delay(fastrand::u64(..))).await;
        }
    }
}

/// Probes each address of a seed whose node is not connected. Returns whether all of them answered.
async fn probe_all(
    shared: &Arc<Shared>,
    seed: &str,
    known: &mut HashMap<SocketAddr, NodeId>,
) -> Result<bool, Refusal> {
    let addresses = resolve(seed, shared.local).await?;
    known.retain(|at, _| addresses.contains(at));
    let mut all_known = true;
    for at in addresses {
        let is_connected = |node: &NodeId| *node == shared.me() || shared.seen.borrow().contains_key(node);
        if known.get(&at).is_some_and(is_connected) {
            continue;
        }
        match shared.dial_at(at, None, Purpose::Probe).await {
            Ok(found) => {
                known.insert(at, found.hello.peer.node);
                shared.links.discover(shared, found.hello.peer.node, &found.hello.address, at);
                close_with(&found.connection, Refusal::new(Reason::Done, "the node is known"));
            }
            Err(refusal) if refusal.reason == Reason::Done => drop(known.insert(at, shared.me())),
            Err(refusal) => {
                shared.not_connected(format_args!("the seed {seed} at {at}"), &refusal);
                all_known = false;
            }
        }
    }
    Ok(all_known)
}
