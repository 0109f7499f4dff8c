//! Audit log: a separate file with one JSON line for each administrative action, each scan or change of rows
//! that names no keys, and each refusal.
//!
//! A line records the user, the client address, the call and its outcome. It never contains tokens, keys,
//! rows or the literals of SQL.
//!
//! There are two ways to record an event. [`Audit::note`] returns once the line is written, and is for
//! actions that have changed something. [`Audit::count`] only queues the event, and is for those that a
//! client can repeat cheaply: identical ones are merged, rate-limited, and written once a second.

pub(crate) mod detail;
mod file;
mod recent;
mod record;
mod unwritten;

use std::{net::IpAddr, path::Path, sync::Arc, time::Duration};

use embergrid_node::runtime::{Grid, TokenRequest};
use embergrid_types::{Error, Result, Timestamp};
use parking_lot::Mutex;

use self::{file::RotatingFile, unwritten::Unwritten};
pub(crate) use self::{
    recent::serve,
    record::{Actor, Record},
};

/// Identical refusals and scans within this interval share a line.
const FLUSH_EVERY: Duration = Duration::from_secs(1);

/// The audit log of a node. The default value discards all records.
#[derive(Clone, Default)]
pub(crate) struct Audit(Option<Arc<Log>>);

struct Log {
    grid: Grid,
    unwritten: Mutex<Unwritten>,
    /// Held during a flush, so that the last one returns only when all records are written.
    flushing: tokio::sync::Mutex<()>,
    file: Mutex<RotatingFile>,
}

impl Audit {
    /// Appends to the file at `path`.
    pub(crate) fn open(path: &Path, grid: &Grid) -> Result<Self> {
        let file = RotatingFile::open(path).map_err(|error| {
            Error::invalid(format!("the audit log `{}` cannot be written: {error}", path.display()))
                .hint("set `node.audit_file` to another file")
        })?;

        // Create the metric at 0 now, because an alert on its increase needs an initial value.
        grid.metrics().lost_audit_lines().add(0);

        let log = Log {
            grid: grid.clone(),
            unwritten: Mutex::default(),
            flushing: Default::default(),
            file: Mutex::new(file),
        };
        Ok(Audit(Some(Arc::new(log))))
    }

    /// Records a refusal.
    pub(crate) fn refuse(
        &self,
        user: Option<&str>,
        from: Option<IpAddr>,
        call: &'static str,
        on: Option<String>,
        error: &Error,
    ) {
        self.count(|| Record::new(user, from, call, on, Some(error)));
    }

    /// Records an event that a client can repeat at little cost. It is written within a second, merged with
    /// identical ones.
    pub(crate) fn count(&self, record: impl FnOnce() -> Record) {
        if let Audit(Some(log)) = self {
            let record = record();
            log.unwritten.lock().add(record);
        }
    }

    /// Like [`count`](Self::count), for a call that clients poll. Its repeats are recorded once a minute.
    pub(crate) fn count_poll(&self, record: Record) {
        if let Audit(Some(log)) = self {
            log.unwritten.lock().add_poll(record);
        }
    }

    /// Like [`count`](Self::count), without the rate limit.
    pub(crate) fn count_unlimited(&self, record: Record) {
        if let Audit(Some(log)) = self {
            log.unwritten.lock().add_unlimited(record);
        }
    }

    /// Records an administrative action, and waits until it is written.
    pub(crate) async fn note(&self, record: Record) {
        if let Audit(Some(log)) = self {
            // The record stands for one event.
            log.clone().write(vec![(record, 1)]).await;
        }
    }

    /// Records a token request made through the data directory, and waits until it is written.
    pub(crate) async fn note_token_request(self, request: TokenRequest, error: Option<Error>) {
        self.note(Record::by(Actor::DataDirectory, "user recover", request.user, error.as_ref())).await;
    }

    /// Writes the queued records.
    pub(crate) async fn flush(&self) {
        let Audit(Some(log)) = self else { return };
        let _flushing = log.flushing.lock().await;
        let records = log.unwritten.lock().take();
        if !records.is_empty() {
            log.clone().write(records).await;
        }
    }

    /// Writes the queued records every second.
    pub(crate) async fn run(self) {
        loop {
            tokio::time::sleep(FLUSH_EVERY).await;
            if let Some(log) = &self.0 {
                log.unwritten.lock().tick();
            }
            self.flush().await;
        }
    }
}

impl Log {
    /// Writes on a blocking thread, so that a slow disk does not stall clients.
    async fn write(self: Arc<Self>, records: Vec<(Record, u64)>) {
        let at = self.grid.time_of_day();
        let count = records.len() as u64;
        let lost = self.grid.metrics().lost_audit_lines();
        let written =
            tokio::task::spawn_blocking(move || self.file.lock().append(lines(at, &records).as_bytes()));
        let error = match written.await {
            Ok(Ok(())) => return,
            Ok(Err(error)) => error.to_string(),
            Err(ended) => ended.to_string(),
        };

        lost.add(count);
        tracing::error!("failed to write {count} lines of the audit log: {error}");
    }
}

fn lines(at: Timestamp, records: &[(Record, u64)]) -> String {
    records.iter().map(|(record, count)| record.line(at, *count)).collect()
}
