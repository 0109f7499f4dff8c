//! Moves long work, such as the decoding of a long message, off the threads that serve connections, where it
//! would delay every other request of the thread.
//!
//! The work runs on one of tokio's blocking threads, under a semaphore with one permit per core. Its closure
//! and result are type-erased on the way, so that the task machinery is compiled only once.

use std::{any::Any, sync::LazyLock, thread::available_parallelism};

use embergrid_control::task_error;
use embergrid_types::Result;
use tokio::{sync::Semaphore, task::spawn_blocking};

/// A message up to this length is not worth a thread switch.
pub(crate) const INLINE_BYTES: usize = 32 << 10;

/// Allows one long message per core at a time, which bounds the threads and the memory used for decoding.
static PERMITS: LazyLock<Semaphore> = LazyLock::new(permit_per_core);

pub(crate) fn permit_per_core() -> Semaphore {
    Semaphore::new(available_parallelism().map_or(1, usize::from))
}

/// Runs `work` on a message of about `bytes` bytes: inline if it is short, otherwise on a blocking thread.
pub async fn offload<T: Send + 'static>(
    bytes: usize,
    work: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    if bytes <= INLINE_BYTES {
        return work();
    }

    // This does not call `always_offload`, because each generic layer is compiled once for every caller.
    downcast(run_blocking(&PERMITS, erase(work)).await)
}

/// Runs `work` on a blocking thread.
pub(crate) async fn always_offload<T: Send + 'static>(
    work: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    offload_with(&PERMITS, work).await
}

/// Like [`always_offload`], but takes its permit from the given semaphore.
pub(crate) async fn offload_with<T: Send + 'static>(
    permits: &'static Semaphore,
    work: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    downcast(run_blocking(permits, erase(work)).await)
}

type AnyResult = Box<dyn Any + Send>;

fn erase<T: Send + 'static>(
    work: impl FnOnce() -> Result<T> + Send + 'static,
) -> Box<dyn FnOnce() -> AnyResult + Send> {
    Box::new(move || Box::new(work()))
}

fn downcast<T: 'static>(result: Result<AnyResult>) -> Result<T> {
    *result?.downcast().expect("the result is that of `work`")
}

/// Not generic, so that all callers share one copy of tokio's task machinery.
async fn run_blocking(
    permits: &'static Semaphore,
    work: Box<dyn FnOnce() -> AnyResult + Send>,
) -> Result<AnyResult> {
    let permit = permits.acquire().await;
    let working = spawn_blocking(move || {
        let _permit = permit;
        work()
    });
    working.await.map_err(|error| task_error("a task of the request has failed", &error))
}

#[cfg(test)]
mod tests {
    use std::thread;

    use embergrid_types::{Class, Error};

    use super::*;

    #[tokio::test]
    async fn only_long_messages_leave_the_thread() {
        let here = thread::current().id();
        assert_eq!(offload(INLINE_BYTES, || Ok(thread::current().id())).await.unwrap(), here);
        assert_ne!(offload(INLINE_BYTES + 1, || Ok(thread::current().id())).await.unwrap(), here);
    }

    #[tokio::test]
    async fn errors_and_panics_reach_the_caller() {
        let failed = offload::<()>(INLINE_BYTES + 1, || Err(Error::invalid("no"))).await;
        assert_eq!(failed, Err(Error::invalid("no")));
        let panicked = offload::<()>(INLINE_BYTES + 1, || panic!("a fault")).await;
        assert_eq!(panicked.unwrap_err().class, Class::Internal);
    }

    #[tokio::test]
    async fn a_node_that_shuts_down_is_unavailable() {
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        let handle = runtime.handle().clone();
        runtime.shutdown_background();
        let _entered = handle.enter();
        assert_eq!(always_offload(|| Ok(())).await.unwrap_err().class, Class::Unavailable);
    }
}
