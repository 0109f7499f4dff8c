//! The periodic task of a connection. It drives the deadlines and retries of the session, and starts the
//! tasks that open streams: one for each new node, and a *discovery* from the user's addresses if no node is
//! connected.

use std::{sync::Arc, time::Duration};

use embergrid_types::NodeId;
use tokio::time::{MissedTickBehavior, interval};

use super::{Shared, maintain};

/// The resolution of deadlines and retries.
pub(super) const TICK: Duration = Duration::from_millis(10);
/// After this many ticks without any stream, discovery restarts from the user's addresses.
const MAX_DISCONNECTED_TICKS: u32 = 10;

/// Runs the session's timers until the connection is closed, and starts a task for each node that joins the
/// cluster.
pub(super) async fn run_timers(shared: Arc<Shared>) {
    let mut tick = interval(TICK);
    tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut answers = Vec::new();
    let mut wakers = Vec::new();
    let mut disconnected_ticks = 0;

    loop {
        tick.tick().await;
        let now_us = shared.now_us();
        let mut state = shared.state.lock();
        if state.is_closed {
            return;
        }

        state.session.handle_tick(now_us, &mut answers);

        let nodes = state.session.topology().map_or(&[][..], |topology| &topology.nodes);
        let joined: Vec<NodeId> =
            nodes.iter().map(|node| node.id).filter(|node| !state.maintained.contains(node)).collect();
        state.maintained.extend(&joined);

        disconnected_ticks = if state.session.is_disconnected() { disconnected_ticks + 1 } else { 0 };
        let is_lost = disconnected_ticks >= MAX_DISCONNECTED_TICKS && !state.is_discovering;
        state.is_discovering |= is_lost;

        shared.finish(state, &mut answers, &mut wakers);
        for node in joined {
            tokio::spawn(maintain::maintain_stream(shared.clone(), node, None));
        }
        if is_lost {
            tokio::spawn(maintain::discover(shared.clone()));
        }
    }
}
