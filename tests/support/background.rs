//! Load that runs in the background of a test.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use tokio::task::JoinHandle;

use super::nodes::soon;

/// Something that goes on until it is told to stop.
pub(crate) struct Load<T> {
    enough: Arc<AtomicBool>,
    running: JoinHandle<T>,
}

impl<T: Send + 'static> Load<T> {
    pub(crate) fn start<F: Future<Output = T> + Send + 'static>(
        run: impl FnOnce(Arc<AtomicBool>) -> F,
    ) -> Self {
        let enough = Arc::new(AtomicBool::new(false));
        Load { running: tokio::spawn(run(Arc::clone(&enough))), enough }
    }

    pub(crate) async fn end(self) -> T {
        self.enough.store(true, Ordering::Relaxed);
        soon(self.running).await.unwrap()
    }
}
