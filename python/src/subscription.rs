//! Subscriptions to the changes of a map, for Python.
//!
//! A task reads the SDK's subscription ahead into a bounded queue. Python waits for an event with `ready`,
//! and removes it with `take`. These are two steps so that a cancelled wait loses no event.

use std::{sync::Arc, time::Duration};

use embergrid_client::{Event, EventKind, RemovalCause, Result, Scalar};
use parking_lot::Mutex;
use pyo3::{IntoPyObjectExt, prelude::*};
use tokio::sync::{Notify, mpsc};

use crate::{
    exception,
    runtime::{AbortOnDrop, Call, ForkSafe},
    value::{self, PyRow},
};

/// Events that are read ahead. Beyond them the node feels back-pressure.
const READ_AHEAD: usize = 256;

#[pyclass(frozen)]
pub(crate) struct Subscription {
    inbox: ForkSafe<Arc<Inbox>>,
    reader: ForkSafe<AbortOnDrop>,
}

struct Inbox {
    events: Mutex<mpsc::Receiver<Result<Delivery>>>,
    changed: Notify,
}

struct Delivery {
    event: Event,
    /// The token from which a new subscription resumes after this event.
    token: Option<String>,
}

impl Inbox {
    fn is_ready(&self) -> bool {
        let events = self.events.lock();
        !events.is_empty() || events.is_closed()
    }
}

impl Subscription {
    pub(crate) fn start(mut source: embergrid_client::Subscription) -> Self {
        let (sender, events) = mpsc::channel(READ_AHEAD);
        let inbox = Arc::new(Inbox { events: Mutex::new(events), changed: Notify::new() });
        let filled = inbox.clone();

        // The task ends after it has passed on an error, or when the queue is closed.
        let reader = tokio::spawn(async move {
            let mut is_open = true;
            while is_open {
                let next = source.next().await.map(|event| Delivery { event, token: source.token() });
                is_open = next.is_ok();
                is_open &= sender.send(next).await.is_ok();
                filled.changed.notify_waiters();
            }
        });

        Subscription {
            inbox: ForkSafe::new(inbox),
            reader: ForkSafe::new(AbortOnDrop(reader.abort_handle())),
        }
    }
}

#[pymethods]
impl Subscription {
    /// Waits until there is an event or the subscription has ended. Returns false on timeout.
    fn ready(&self, timeout: Option<Duration>) -> Call {
        let inbox = self.inbox.clone();
        Call::new(async move {
            let changed = inbox.changed.notified();
            Ok(inbox.is_ready()
                || tokio::time::timeout(timeout.unwrap_or(Duration::MAX), changed).await.is_ok())
        })
    }

    /// The token and the fields of an `embergrid.Event`, if one has arrived.
    fn take(&self, py: Python<'_>) -> PyResult<Option<(Option<String>, Py<PyAny>)>> {
        let Ok(next) = self.inbox.events.lock().try_recv() else { return Ok(None) };
        let Delivery { event, token } = next.map_err(exception)?;

        let key =
            value::to_python(py, event.key.as_ref().map_or(Scalar::Null, |key| Scalar::from(key.payload())))?;
        let affinity = event.key.as_ref().and_then(|key| key.affinity());
        let row = event.row.map(PyRow);
        let old = event.old.map(PyRow);
        let cause = event.cause.map(RemovalCause::name);
        let partition = (event.kind == EventKind::Unavailable).then_some(event.partition.0);
        let fields = (event.kind.name(), key, row, old, event.version.0, affinity, cause, partition);
        Ok(Some((token, fields.into_py_any(py)?)))
    }

    fn close(&self) {
        self.reader.0.abort();
        self.inbox.events.lock().close();
        self.inbox.changed.notify_waiters();
    }
}
