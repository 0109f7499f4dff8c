//! The task of a query, and its time limit. A stream that its client does not read is never polled, so only a
//! task can free the query's memory in time.

use std::{sync::Arc, time::Duration};

use embergrid_control::task_error;
use embergrid_types::{Error, Result};
use futures_util::{Stream, stream::try_unfold};
use tokio::{sync::mpsc, time::timeout};

use super::running::Running;
use crate::{access::Caller, flow_control::limits::Limits};

/// The longest time for which a result that is held in memory waits for a client that does not read. Other
/// queries need the memory.
const MAX_STALL: Duration = Duration::from_secs(60);

/// The task's end of the stream.
pub(super) struct QueryClient<T> {
    pub(super) pages: mpsc::Sender<T>,
    limits: Limits,
    caller: Caller,
}

impl<T> QueryClient<T> {
    /// Runs `work` until it ends, the client hangs up or loses its access, the query is cancelled, or the
    /// time is over. It returns only when the last page has been taken, so that the query's reservation
    /// covers that too.
    pub(super) async fn serve(
        &self,
        query: Arc<Running>,
        work: impl Future<Output = Result<()>>,
    ) -> Result<()> {
        let delivered = async {
            work.await?;
            // The channel holds one page, so a slot is free again once the client has taken the last.
            drop(self.pages.reserve().await);
            Ok(())
        };
        self.while_wanted(query.unless_cancelled(delivered)).await
    }

    /// Runs `work` until it ends, the client hangs up or loses its access, or the time is over.
    pub(super) async fn while_wanted(&self, work: impl Future<Output = Result<()>>) -> Result<()> {
        tokio::select! {
            outcome = within_time_limit(self.limits, work) => outcome,
            () = self.pages.closed() => Ok(()),
            reason = self.caller.clone().ended() => Err(reason),
        }
    }
}

/// Starts the task of a query. The returned stream yields its pages, and then its error, if any.
pub(super) fn spawn<T, F>(
    limits: Limits,
    caller: Caller,
    run: impl FnOnce(QueryClient<T>) -> F,
) -> impl Stream<Item = Result<T>>
where
    F: Future<Output = Result<()>> + Send + 'static,
{
    let (pages, received) = mpsc::channel(1);
    let task = tokio::spawn(run(QueryClient { pages, limits, caller }));
    try_unfold((received, task), |(mut received, task)| async move {
        match received.recv().await {
            Some(page) => Ok(Some((page, (received, task)))),
            None => task.await.map_err(|error| task_error("the query has failed", &error))?.map(|()| None),
        }
    })
}

/// Awaits the `sending` of a page, for a query that holds groups, sorted rows or events meanwhile. Its
/// outcome is ignored, because the task sees by itself that the client has gone.
pub(super) async fn unless_stalled(sending: impl Future) -> Result<()> {
    timeout(MAX_STALL, sending).await.map(drop).map_err(|_| {
        Error::deadline(format!("the client has read no rows of the result for {MAX_STALL:?}"))
            .hint("this result holds memory of the node: read it without long pauses")
    })
}

/// Cancels a query at its time limit.
pub(super) async fn within_time_limit<T>(
    limits: Limits,
    query: impl Future<Output = Result<T>>,
) -> Result<T> {
    let seconds = limits.query_timeout_s;
    timeout(Duration::from_secs(seconds.into()), query).await.map_err(|_| {
        Error::deadline(format!("the query has reached its time limit of {seconds} s")).hint(
            "narrow it with WHERE, read its result without long pauses, or raise `server.query_timeout_s`",
        )
    })?
}
