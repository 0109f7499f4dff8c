//! A running query as operators and the slow query log see it: its description, its progress, and its
//! cancellation.

use std::{
    fmt,
    str::FromStr,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU32, Ordering::Relaxed},
    },
    time::Duration,
};

use embergrid_api::report::query::{QueryKind, RunningQuery};
use embergrid_catalog::User;
use embergrid_definitions::expr::mask_literals;
use embergrid_node::runtime::Clock;
use embergrid_types::{Error, Result, shown_name};
use serde::{Deserialize, Serialize};
use tokio_util::sync::CancellationToken;

/// The longest text in a listing or a log, in characters.
const MAX_SHOWN_CHARS: usize = 1_000;

/// The id of a query. It is random, and so unique in the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct QueryId(u64);

impl fmt::Display for QueryId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl FromStr for QueryId {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        u64::from_str_radix(text, 16).map(QueryId).map_err(|_| {
            Error::invalid(format!("expected a query id (16 hexadecimal digits), got `{}`", shown_name(text)))
                .hint("`embergrid query list` shows the ids")
        })
    }
}

/// The facts by which a query is listed and logged.
#[derive(Debug)]
pub(super) struct Subject {
    pub(super) user: Option<Arc<User>>,
    pub(super) map: String,
    pub(super) kind: QueryKind,
    /// The SQL with its literals. They are masked only when the query is listed or logged, which few are.
    pub(super) text: String,
    pub(super) partitions: u32,
}

/// The state that a query shares with the registry of its node.
#[derive(Debug)]
pub(super) struct Running {
    pub(super) id: QueryId,
    pub(super) subject: Subject,
    /// It counts from the start of the query.
    clock: Clock,
    /// The partitions of the second phase of a statement with a subquery, once that has begun.
    added_partitions: AtomicU32,
    partitions_done: AtomicU32,
    cancelled: CancellationToken,
    /// The name of the user who has cancelled it. Unset in a cluster without users.
    cancelled_by: OnceLock<String>,
}

impl Running {
    pub(super) fn new(subject: Subject) -> Self {
        Running {
            id: QueryId(fastrand::u64(..)),
            subject,
            clock: Clock::start(),
            added_partitions: AtomicU32::new(0),
            partitions_done: AtomicU32::new(0),
            cancelled: CancellationToken::new(),
            cancelled_by: OnceLock::new(),
        }
    }

    /// The time since its start.
    pub(super) fn age(&self) -> Duration {
        Duration::from_micros(self.clock.mono_us())
    }

    /// Records that the query has to read `partitions` in addition to those of its subject.
    pub(super) fn add_partitions(&self, partitions: usize) {
        self.added_partitions.fetch_add(partitions as u32, Relaxed);
    }

    /// Records that `partitions` further partitions have been read to their end.
    pub(super) fn note_finished(&self, partitions: usize) {
        self.partitions_done.fetch_add(partitions as u32, Relaxed);
    }

    pub(super) fn cancel(&self, by: Option<String>) {
        if let Some(user) = by {
            self.cancelled_by.get_or_init(|| user);
        }
        self.cancelled.cancel();
    }

    /// Runs `work` until the query is cancelled. That error is not transient, so no client repeats the query
    /// by itself.
    pub(super) async fn unless_cancelled<T>(&self, work: impl Future<Output = Result<T>>) -> Result<T> {
        tokio::select! {
            biased;
            () = self.cancelled.cancelled() => {
                let user = self.cancelled_by.get();
                let by = user.map(|user| format!(" by the user `{user}`")).unwrap_or_default();
                Err(Error::conflict(format!("the query {} was cancelled{by}", self.id))
                    .hint("its result is incomplete; `embergrid query cancel` ends a query"))
            }
            outcome = work => outcome,
        }
    }

    /// Describes the query, without its literals. The name of the node is left for the node that collects the
    /// descriptions.
    pub(super) fn describe(&self) -> RunningQuery {
        let Subject { user, map, kind, text, partitions } = &self.subject;
        let masked = if text.trim().is_empty() { String::new() } else { mask_literals(text) };
        RunningQuery {
            query: self.id.to_string(),
            node: String::new(),
            user: user.as_ref().map(|user| user.name.clone()),
            map: map.clone(),
            kind: *kind,
            text: masked.trim().chars().take(MAX_SHOWN_CHARS).collect(),
            seconds: self.age().as_secs_f64(),
            partitions_done: self.partitions_done.load(Relaxed),
            partitions: partitions + self.added_partitions.load(Relaxed),
        }
    }
}
