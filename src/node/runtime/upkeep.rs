//! A node's housekeeping tasks, which run for as long as it does: the timers of the workers, the memory limit
//! of subscribers, the freeing of garbage, and the cleanup once a second.

use std::{sync::atomic::Ordering, time::Duration};

use embergrid_catalog::supervisor::MemoryOwner;
use embergrid_core::worker::{Garbage, Input};
use embergrid_net::on_beat;
use tokio::{sync::mpsc, task::spawn_blocking};

use super::{
    grid::Grid,
    memory::{definition_bytes, report_models},
    subscription,
};

/// The shortest time between two wake-ups of the workers, in microseconds. Deadlines that are close together
/// share one.
const WAKE_GAP_US: u64 = 5_000;
/// The interval of the periodic tasks, and so of the heartbeats for subscribers.
const INTERVAL: Duration = Duration::from_secs(1);

/// Wakes the workers whose deadline has passed.
pub(super) async fn wake_workers(grid: Grid) {
    let shared = &grid.inner.shared;
    loop {
        let now_us = grid.mono_us();
        for (number, status) in shared.status.iter().enumerate() {
            // Either this sees a worker's new deadline, or the worker sees that the alarm was cleared.
            match status.deadline_us.load(Ordering::SeqCst) {
                due_us if due_us <= now_us => shared.workers().hand_over(number, Input::Tick.into()),
                due_us => shared.alarm.set(due_us),
            }
        }
        shared.alarm.expired(shared.clock, now_us + WAKE_GAP_US).await;
    }
}

/// Frees the garbage of the workers as [background work](super::background), one partition at a time. At a
/// purge, all partitions of all nodes have some at the same moment.
pub(super) async fn free_garbage(grid: Grid, mut unfreed: mpsc::UnboundedReceiver<Garbage>) {
    while let Some(garbage) = unfreed.recv().await {
        // This fails only if the runtime shuts down.
        let _ = spawn_blocking(move || drop(garbage)).await;
        grid.pacer().give_way().await;
    }
}

/// Cuts off the slowest subscribers whenever their queues exceed the limit.
pub(super) async fn bound_subscribers(grid: Grid) {
    let subscribers = &grid.inner.shared.subscribers;
    loop {
        subscribers.limit_exceeded().await;
        subscribers.bound_bytes();
    }
}

/// Sends heartbeats to subscribers, expires abandoned subscribers, uploads and instances, evicts stalled
/// clients, and updates gauges.
pub(super) async fn every_second(grid: Grid) {
    let shared = &grid.inner.shared;
    let mut ticks = on_beat(INTERVAL);
    let mut measured = None;
    loop {
        ticks.tick().await;
        subscription::tick(&grid);
        grid.expire_uploads();
        shared.processors.instances.sweep(&grid.view());
        shared.budget.sweep();

        report_models(&grid);
        let catalog = grid.catalog();
        // Measuring the definitions takes time in proportion to them, so it is done once per catalog version.
        if measured.replace(catalog.version) != Some(catalog.version) {
            shared.budget.report(MemoryOwner::Definitions, definition_bytes(&catalog));
        }

        shared.metrics.unavailable_models().set(grid.unavailable_models().len() as u64);
        shared.metrics.subscriptions().set(shared.subscribers.len() as u64);
        shared.metrics.sessions().set(grid.inner.sessions.len() as u64);
        shared.metrics.background_paused().mirror(shared.pacer.paused());
        for (number, thread) in shared.worker_threads.iter().enumerate() {
            // Each of these runtimes has a single thread, with the index 0.
            let busy = thread.metrics().worker_total_busy_duration(0);
            shared.metrics.worker_busy(&number.to_string()).mirror(busy);
        }
    }
}

/// Proposes a command that the previous release cannot decode, until it is accepted. This stands in for a new
/// feature in tests of rolling upgrades.
#[cfg(feature = "next-release")]
pub(super) async fn propose_canary(grid: Grid) {
    while let Err(error) = grid.inner.control.propose(embergrid_catalog::Command::Canary).await {
        tracing::debug!(%error, "the canary waits");
        tokio::time::sleep(INTERVAL).await;
    }
    tracing::info!("the canary is applied");
}
