//! Moves the decoding and encoding of long messages off the threads that serve connections.

use std::{sync::LazyLock, thread::available_parallelism};

use tokio::{sync::Semaphore, task::spawn_blocking};

use embergrid_base::types::Result;
use embergrid_service::stream::fault;

/// A message up to this length is not worth a thread switch.
const INLINE_BYTES: usize = 32 << 10;

/// One long message for each core at a time: that bounds threads, and the memory that decoding takes.
static PERMITS: LazyLock<Semaphore> =
    LazyLock::new(|| Semaphore::new(available_parallelism().map_or(1, usize::from)));

/// Does work on a message of about so many bytes: here if it is short, else on another thread.
pub(super) async fn offload<T: Send + 'static>(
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
