//! Moves the decoding and encoding of long messages off the threads that serve connections.

use std::{sync::LazyLock, thread::available_parallelism};

use tokio::{sync::Semaphore, task::spawn_blocking};

use crate::stream::fault;
use embergrid_base::types::Result;

/// A message up to this length is not worth a thread switch.
const INLINE_BYTES: usize = 32 << 10;

/// Allows one long message per core at a time, which bounds the threads and the memory used for decoding.
static PERMITS: LazyLock<Semaphore> =
    LazyLock::new(|| Semaphore::new(available_parallelism().map_or(1, usize::from)));

/// Runs `work` on a message of about `bytes` bytes: inline if it is short, otherwise on a blocking thread.
pub async fn offload<T: Send + 'static>(
    bytes: usize,
    work: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    if bytes <= INLINE_BYTES {
        return work();
    }
    let permit = PERMITS.acquire().await;
    let working = spawn_blocking(move || {
        let _permit = permit;
        work()
    });
    working.await.map_err(|_| fault())?
}
