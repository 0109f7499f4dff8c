//! The runtime for a node's tasks. Client connections have threads of their own (`Lanes`).

use std::panic::resume_unwind;

use tokio::{
    runtime::{Builder, Runtime},
    task::JoinError,
};

use super::start::cores;
use embergrid_base::types::{Error, Result};

/// Creates a runtime for one node, with one thread per two cores.
///
/// Peer, consensus and maintenance tasks exchange small messages, so each extra thread mainly adds wake-ups.
/// On two cores, scored writes with two copies are about an eighth faster with one thread than with two
/// (the bench `replicated`).
pub fn runtime() -> Result<Runtime> {
    Builder::new_multi_thread()
        .worker_threads(cores().div_ceil(2))
        .enable_all()
        .build()
        .map_err(|error| Error::internal(format!("failed to start the runtime's threads: {error}")))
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
