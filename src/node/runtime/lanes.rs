//! Threads that serve client connections.
//!
//! All tasks of a connection (socket, protocol, sessions) stay on one thread. They pass small messages to
//! each other, and gain nothing from parallelism. Migrating them between threads would cost cache misses and
//! constant wake-ups.

use std::thread;

use tokio::{
    runtime::{Builder, Handle},
    sync::oneshot,
};

use embergrid_base::types::{Error, Result};

/// A set of single-threaded runtimes. Dropping it stops the threads and cancels their tasks.
#[derive(Debug)]
pub struct Lanes(Vec<Lane>);

#[derive(Debug)]
struct Lane {
    runtime: Handle,
    /// Ends the thread when it is dropped.
    _keep: oneshot::Sender<()>,
}

impl Lanes {
    /// Starts `count` threads, at least one.
    pub fn start(count: usize) -> Result<Self> {
        let lanes = (0..count.max(1)).map(Lane::start).collect::<std::io::Result<Vec<_>>>();
        lanes
            .map(Lanes)
            .map_err(|error| Error::internal(format!("failed to start the connection threads: {error}")))
    }

    /// The runtime handle of each thread.
    pub fn runtimes(&self) -> impl ExactSizeIterator<Item = &Handle> {
        self.0.iter().map(|lane| &lane.runtime)
    }
}

impl Lane {
    fn start(number: usize) -> std::io::Result<Self> {
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let handle = runtime.handle().clone();
        let (keep, ended) = oneshot::channel();
        thread::Builder::new().name(format!("lane-{number}")).spawn(move || {
            // Resolves when the sender is dropped.
            let _ = runtime.block_on(ended);
            runtime.shutdown_background();
        })?;
        Ok(Lane { runtime: handle, _keep: keep })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_lane_is_one_thread_for_all_its_tasks() {
        let lanes = Lanes::start(2).unwrap();
        let mut threads = Vec::new();
        for runtime in lanes.runtimes() {
            let of = async || thread::current().id();
            let (outer, inner) =
                runtime.spawn(async move { (of().await, tokio::spawn(of()).await.unwrap()) }).await.unwrap();
            assert_eq!(outer, inner);
            threads.push(outer);
        }
        assert_ne!(threads[0], threads[1]);
    }
}
