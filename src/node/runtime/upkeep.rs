//! What a node does by the clock.

use std::{sync::atomic::Ordering, time::Duration};

use tokio::time::{MissedTickBehavior, interval};

use super::{grid::Grid, subscription::expire_lent};
use embergrid_core::worker::Input;

/// How often workers are looked at for something due, and subscribers for too much that waits.
const WAKE_EVERY: Duration = Duration::from_millis(5);
/// How often idle subscribers are told how far they are.
const BOOKMARK_EVERY: Duration = Duration::from_secs(1);

/// Wakes workers that have something due.
pub(super) async fn wake_workers(grid: Grid) {
    let shared = &grid.inner.shared;
    let mut ticks = interval(WAKE_EVERY);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        shared.subscribers.bound_bytes();
        let now_us = grid.mono_us();
        for (number, status) in shared.status.iter().enumerate() {
            if status.deadline_us.load(Ordering::Relaxed) <= now_us {
                shared.post_to(number, Input::Tick);
            }
        }
    }
}

/// Tells idle subscribers how far they are, and ends what other nodes have abandoned here.
pub(super) async fn bookmark(grid: Grid) {
    let shared = &grid.inner.shared;
    let mut ticks = interval(BOOKMARK_EVERY);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        if shared.subscribers.len() > 0 {
            shared.broadcast(|| Input::Bookmark);
        }
        expire_lent(shared);
        grid.expire_uploads();
        grid.inner.backups.expire(grid.mono_us());
        shared.metrics.unavailable_models().set(grid.unavailable_models().len() as u64);
        shared.metrics.subscriptions().set(shared.subscribers.len() as u64);
        shared.metrics.sessions().set(grid.inner.sessions.len() as u64);
    }
}

/// Proposes what the release before cannot read, until it is taken.
#[cfg(feature = "next-release")]
pub(super) async fn propose_canary(grid: Grid) {
    while let Err(error) = grid.inner.control.propose(embergrid_core::catalog::Command::Canary).await {
        tracing::debug!(%error, "the canary waits");
        tokio::time::sleep(BOOKMARK_EVERY).await;
    }
    tracing::info!("the canary is applied");
}
