//! Runs the SDK's futures for blocking callers and for event loops.
//!
//! Every request is a [`Call`]: a future that has not been polled. A blocking caller drives it on its own
//! thread with [`Runtime::wait`]. An event loop has [`Runtime::start`] spawn it, and watches the socket of
//! its [`Completions`] to learn when the result is ready.
//!
//! No thread of the runtime ever attaches to the interpreter. So a result stays a Rust value until a Python
//! thread takes it.

use std::{
    io::{Read, Write},
    ops::Deref,
    os::{fd::AsRawFd, unix::net::UnixStream},
    pin::Pin,
    process,
    sync::{Arc, Weak},
    thread::{self, Thread},
    time::Duration,
};

use embergrid_client::{Error, Result};
use parking_lot::Mutex;
use pyo3::{IntoPyObjectExt, prelude::*};
use tokio::{
    task::AbortHandle,
    time::{sleep, timeout},
};

use crate::exception;

/// The interval at which a blocked caller checks for Ctrl-C, and idle connections are polled.
const TICK: Duration = Duration::from_millis(100);

/// A result that becomes a Python object once a Python thread asks for it.
type Reply = Result<Box<dyn FnOnce(Python<'_>) -> PyResult<Py<PyAny>> + Send>>;
type Request = Pin<Box<dyn Future<Output = Reply> + Send>>;

/// A request that has not been sent.
#[pyclass(frozen)]
pub(crate) struct Call(Mutex<Option<Request>>);

impl Call {
    pub(crate) fn new<T>(request: impl Future<Output = Result<T>> + Send + 'static) -> Self
    where
        T: for<'py> IntoPyObject<'py> + Send + 'static,
    {
        let request = async move {
            let value = request.await?;
            Reply::Ok(Box::new(|py| value.into_py_any(py)))
        };
        Call(Mutex::new(Some(Box::pin(request))))
    }

    fn take(&self) -> PyResult<Request> {
        let request = self.0.lock().take();
        request.ok_or_else(|| exception(Error::internal("a call was run twice")))
    }
}

/// A single-threaded tokio runtime that lives as long as the process.
#[pyclass(frozen)]
pub(crate) struct Runtime {
    tokio: &'static tokio::runtime::Runtime,
    /// The thread that polls the runtime while no caller does.
    driver: Thread,
    /// Each started call holds a clone until it ends.
    started: Arc<()>,
}

impl Runtime {
    /// Creates a runtime, and a thread that runs `drive`. The `Weak` lets that thread count the started
    /// calls.
    fn driven_by(drive: fn(&tokio::runtime::Runtime, Weak<()>)) -> PyResult<Self> {
        let tokio = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let tokio = &*Box::leak(Box::new(tokio));

        let started = Arc::new(());
        let counted = Arc::downgrade(&started);
        let driver = thread::Builder::new().name("embergrid".into()).spawn(move || drive(tokio, counted))?;
        Ok(Runtime { tokio, driver: driver.thread().clone(), started })
    }
}

#[pymethods]
impl Runtime {
    /// Creates the runtime for blocking callers. Callers of `wait` do their own I/O, which saves two thread
    /// switches per call. A thread keeps the connections alive between calls. It also does all I/O while
    /// calls from `start` are running, which is how gevent's greenlets make their calls.
    #[staticmethod]
    fn blocking() -> PyResult<Self> {
        Runtime::driven_by(|runtime, started| {
            loop {
                thread::park_timeout(TICK);
                runtime.block_on(async {
                    // The short sleep lets the tasks of the connections run. The count is above 1 while a
                    // started call is running, since the runtime holds one reference itself.
                    sleep(Duration::from_millis(1)).await;
                    while started.strong_count() > 1 {
                        sleep(TICK).await;
                    }
                });
            }
        })
    }

    /// Creates the runtime for event loops, which use `start`. A thread does all I/O.
    #[staticmethod]
    fn background() -> PyResult<Self> {
        Runtime::driven_by(|runtime, _| runtime.block_on(std::future::pending()))
    }

    /// Runs a call to completion, without the GIL. An exception from a signal handler cancels it.
    fn wait(&self, py: Python<'_>, call: &Call) -> PyResult<Py<PyAny>> {
        let mut request = call.take()?;
        loop {
            match py.detach(|| self.tokio.block_on(async { timeout(TICK, &mut request).await })) {
                Ok(reply) => return reply.map_err(exception)?(py),
                Err(_) => py.check_signals()?,
            }
        }
    }

    /// Starts a call. Its `id` is added to `completions` when it completes.
    fn start(&self, call: &Call, completions: &Completions, id: u64) -> PyResult<Task> {
        let request = call.take()?;
        let reply = Arc::new(Mutex::new(None));
        let slot = reply.clone();
        let notice = Notice { queue: completions.0.clone(), id };
        let started = self.started.clone();

        let task = self.tokio.spawn(async move {
            let _guards = (notice, started);
            let reply = request.await;
            *slot.lock() = Some(reply);
        });

        self.driver.unpark();
        Ok(Task { reply, _running: ForkSafe::new(AbortOnDrop(task.abort_handle())) })
    }
}

/// A started call. Dropping it cancels the call.
#[pyclass(frozen)]
pub(crate) struct Task {
    reply: Arc<Mutex<Option<Reply>>>,
    _running: ForkSafe<AbortOnDrop>,
}

#[pymethods]
impl Task {
    fn result(&self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        let reply = self.reply.lock().take();
        reply
            .unwrap_or_else(|| Err(Error::internal("a call completed without a result")))
            .map_err(exception)?(py)
    }
}

pub(crate) struct AbortOnDrop(pub(crate) AbortHandle);

impl Drop for AbortOnDrop {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// Completion queue of one event loop. Its socket holds one byte while the queue is not empty.
#[pyclass(frozen)]
pub(crate) struct Completions(Arc<Queue>);

struct Queue {
    ids: Mutex<Vec<u64>>,
    reader: UnixStream,
    writer: UnixStream,
}

#[pymethods]
impl Completions {
    #[new]
    fn new() -> PyResult<Self> {
        let (reader, writer) = UnixStream::pair()?;
        Ok(Completions(Arc::new(Queue { ids: Mutex::default(), reader, writer })))
    }

    fn fileno(&self) -> i32 {
        self.0.reader.as_raw_fd()
    }

    /// The ids of the completed calls, oldest first.
    fn peek(&self) -> Vec<u64> {
        self.0.ids.lock().clone()
    }

    /// Removes the oldest `count` ids.
    fn consume(&self, count: usize) -> PyResult<()> {
        let mut ids = self.0.ids.lock();
        let count = count.min(ids.len());
        ids.drain(..count);
        if count > 0 && ids.is_empty() {
            (&self.0.reader).read_exact(&mut [0])?;
        }
        Ok(())
    }
}

/// Reports the end of a call when dropped, so also after a panic.
struct Notice {
    queue: Arc<Queue>,
    id: u64,
}

impl Drop for Notice {
    fn drop(&mut self) {
        let mut ids = self.queue.ids.lock();
        if ids.is_empty() {
            // The socket is empty, and the queue owns its other end: this cannot fail.
            let _ = (&self.queue.writer).write_all(&[0]);
        }
        ids.push(self.id);
    }
}

/// A value that a forked child never drops: its destructor takes locks that a thread of the parent may have
/// held.
pub(crate) struct ForkSafe<T> {
    value: Arc<T>,
    process: u32,
}

impl<T> ForkSafe<T> {
    pub(crate) fn new(value: T) -> Self {
        ForkSafe { value: Arc::new(value), process: process::id() }
    }
}

impl<T> Deref for ForkSafe<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.value
    }
}

impl<T> Drop for ForkSafe<T> {
    fn drop(&mut self) {
        if self.process != process::id() {
            // The leaked reference keeps the count above zero.
            std::mem::forget(self.value.clone());
        }
    }
}
