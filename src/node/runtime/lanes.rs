//! *Lanes*: the threads that serve client connections.
//!
//! All tasks of a connection (socket, protocol, sessions) stay on one thread. They pass small messages to
//! each other, and gain nothing from parallelism. Migrating them between threads would cost cache misses and
//! constant wake-ups.

use embergrid_types::Result;
use tokio::runtime::Handle;

use super::{
    grid::Grid,
    threads::{RuntimeThread, with_threads},
};

/// A set of single-threaded runtimes. If one thread carries all peer traffic, it is the first of them: a
/// replicated write then wakes no other. Dropping the set stops the other threads and cancels their tasks.
#[derive(Debug)]
pub struct Lanes {
    peer_thread: Option<Handle>,
    own: Vec<RuntimeThread>,
}

impl Lanes {
    /// Provides [`Grid::parallelism`] threads.
    pub fn start(grid: &Grid) -> Result<Self> {
        let peer_thread = grid.inner.shared.peer_thread().cloned();
        let numbers = usize::from(peer_thread.is_some())..grid.parallelism();
        let own = numbers
            .map(|number| RuntimeThread::start(&format!("lane-{number}"), with_threads(1)?))
            .collect::<Result<_>>()?;
        Ok(Lanes { peer_thread, own })
    }

    /// The runtime handle of each thread.
    pub fn runtimes(&self) -> impl Iterator<Item = &Handle> {
        self.peer_thread.iter().chain(self.own.iter().map(RuntimeThread::handle))
    }
}

#[cfg(test)]
mod tests {
    use std::thread;

    use super::*;
    use crate::runtime::{Node, Options};

    #[tokio::test]
    async fn the_first_lane_is_the_thread_of_the_peers_if_there_can_be_any() {
        for secret in ["", "a secret of the tests"] {
            let peer_listen = "127.0.0.1:0".to_owned();
            let options =
                Options { secret: secret.into(), peer_listen, workers: Some(2), ..Options::default() };
            let node = Node::start(options).await.unwrap();
            let lanes = Lanes::start(&node.grid()).unwrap();
            let mut is_shared = Vec::new();
            for runtime in lanes.runtimes() {
                let thread = runtime.spawn(async { thread::current().id() }).await.unwrap();
                is_shared.push(thread == thread::current().id());
            }
            assert_eq!(is_shared, [!secret.is_empty(), false]);
            node.shutdown().await;
        }
    }
}
