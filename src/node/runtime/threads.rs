//! Builds the tokio runtimes for a node's tasks and for its client connections, and the threads that drive
//! them.

use std::{panic::resume_unwind, thread};

use embergrid_types::{Error, Result};
use tokio::{
    runtime::{Builder, Handle, Runtime},
    sync::oneshot,
    task::JoinError,
};

use super::start::cores;

/// Creates a runtime for one node, with one thread per two cores. If that is a single thread, the runtime
/// starts none, and runs on the thread that calls `block_on`.
///
/// Peer, consensus and maintenance tasks exchange small messages, so each extra thread mainly adds wake-ups.
/// On two cores, scored writes with two copies are about an eighth faster with one thread than with two
/// (the bench `replicated`).
pub fn runtime() -> Result<Runtime> {
    with_threads(cores().div_ceil(2))
}

/// Creates a runtime with this many threads. A single thread runs its tasks strictly in the order of their
/// wake-ups, so that the output of several shares a packet.
pub(super) fn with_threads(threads: usize) -> Result<Runtime> {
    let mut builder = if threads == 1 { Builder::new_current_thread() } else { Builder::new_multi_thread() };
    builder
        .worker_threads(threads)
        .enable_all()
        .build()
        .map_err(|error| Error::internal(format!("failed to start the runtime's threads: {error}")))
}

/// A thread that drives a runtime. Dropping this cancels the tasks, without waiting for them.
#[derive(Debug)]
pub struct RuntimeThread {
    handle: Handle,
    /// Ends the thread when it is dropped.
    _keep: oneshot::Sender<()>,
}

impl RuntimeThread {
    /// Starts the thread. Fails with `internal` if the system refuses that.
    pub fn start(name: &str, runtime: Runtime) -> Result<Self> {
        let handle = runtime.handle().clone();
        let (_keep, ended) = oneshot::channel();
        let started = thread::Builder::new().name(name.to_owned()).spawn(move || {
            // Resolves when the sender is dropped.
            let _ = runtime.block_on(ended);
            runtime.shutdown_background();
        });
        started.map_err(|error| Error::internal(format!("failed to start the thread `{name}`: {error}")))?;
        Ok(RuntimeThread { handle, _keep })
    }

    /// The handle that spawns tasks.
    pub fn handle(&self) -> &Handle {
        &self.handle
    }
}

/// Returns the result of a task; `None` if it was cancelled by shutdown. A panic propagates to the caller and
/// stops the node, because anything that waits for the result would otherwise hang.
pub(super) fn outcome<T>(ended: std::result::Result<T, JoinError>) -> Option<T> {
    match ended.map_err(JoinError::try_into_panic) {
        Ok(outcome) => Some(outcome),
        Err(Ok(panic)) => resume_unwind(panic),
        Err(Err(_)) => None,
    }
}
