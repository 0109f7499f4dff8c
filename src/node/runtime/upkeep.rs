//! A node's periodic tasks.

use std::{sync::atomic::Ordering, time::Duration};

use tokio::time::{MissedTickBehavior, interval};

use super::{grid::Grid, subscription::expire_remote_subscribers};
use embergrid_core::worker::Input;

/// The interval for checking the workers' deadlines and the size of the subscriber queues.
const WAKE_EVERY: Duration = Duration::from_millis(5);
/// The interval of bookmarks for idle subscribers.
const BOOKMARK_EVERY: Duration = Duration::from_secs(1);

/// Wakes the workers whose deadline has passed.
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

/// Sends bookmarks to idle subscribers, expires abandoned subscribers, uploads, instances and snapshots, and updates
/// gauges.
pub(super) async fn bookmark(grid: Grid) {
    let shared = &grid.inner.shared;
    let mut ticks = interval(BOOKMARK_EVERY);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        if shared.subscribers.len() > 0 {
            shared.broadcast(|| Input::Bookmark);
        }
        expire_remote_subscribers(shared);
        grid.expire_uploads();
        shared.processors.instances.sweep();
        grid.inner.backups.expire(grid.mono_us());
        shared.metrics.unavailable_models().set(grid.unavailable_models().len() as u64);
        shared.metrics.subscriptions().set(shared.subscribers.len() as u64);
        shared.metrics.sessions().set(grid.inner.sessions.len() as u64);
    }
}

/// Proposes a command that the previous release cannot decode, until it is accepted.
#[cfg(feature = "next-release")]
pub(super) async fn propose_canary(grid: Grid) {
    while let Err(error) = grid.inner.control.propose(embergrid_core::catalog::Command::Canary).await {
        tracing::debug!(%error, "the canary waits");
        tokio::time::sleep(BOOKMARK_EVERY).await;
    }
    tracing::info!("the canary is applied");
}
