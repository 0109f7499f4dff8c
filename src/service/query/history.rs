//! The query for all events in the archive of a map, from which exports are made.
//!
//! It is no distributed scan: the node that was asked [reads the history](read_history) as background work.
//! Operators list and cancel it like any query.

use std::time::Duration;

use embergrid_api::report::query::QueryKind;
use embergrid_catalog::{Action, ScanProgress, supervisor::MemoryOwner};
use embergrid_client::wire::v1;
use embergrid_core::{
    job::{HistorySink, HostFuture, TimeSlice, read_history},
    store::Record,
};
use embergrid_definitions::expr::StepBudget;
use embergrid_types::Result;
use futures_util::{
    FutureExt, StreamExt,
    stream::{BoxStream, unfold},
};
use tokio::{
    sync::{mpsc, watch},
    time::sleep,
};

use super::{
    Query, allowance,
    open::OpenQuery,
    running::Subject,
    scanner::Scanner,
    selection::{RowPage, Selection, SelectionSpec},
    task,
};
use crate::{
    access::{Caller, audit::detail},
    service::Service,
    stream,
};

/// The name of the call in the audit log.
const CALL: &str = "Grid/Query";
/// The most memory for the events that a query sorts, in bytes.
const MAX_SORT_BYTES: usize = 512 << 20;
/// The memory of the rows on their way from the archive to the client.
const BATCH_BYTES: usize = 2 << 20;
/// The time between two reports of progress.
const PROGRESS_EVERY: Duration = Duration::from_millis(250);

impl Service {
    /// Like [`query`](Self::query), for all events in the archive of a map, with their latest labels. The
    /// features that they lack are computed, and with `recomputes` all windows are. Replies without rows
    /// report the progress.
    ///
    /// # Errors
    /// `invalid` if the map has no archive. The stream also ends with an error if the archive cannot be read.
    pub fn query_archive(
        &self,
        caller: &Caller,
        Query { map, condition, limit, form }: Query,
        recomputes: bool,
    ) -> Result<BoxStream<'static, Result<v1::QueryReply>>> {
        caller.check(CALL, Action::Read(&map.map.name))?;
        let (sources, progress) = self.grid.sources(caller.tenant());
        let map = sources.view.maps.get(&map.map.id).cloned().unwrap_or(map);
        map.map.require_archive()?;

        let spec = SelectionSpec { condition, now: self.grid.cluster_time(), form };
        let selection = Selection::compile(self.node(), &map, &spec)?;
        let memory_bytes = BATCH_BYTES + selection.plan_bytes(&spec);
        let memory = self.grid.budget().reserve(MemoryOwner::Queries, caller.tenant(), memory_bytes)?;
        let open = self.open_archive_query(caller, &map.map.name, QueryKind::Rows, &spec.condition);
        caller.note_scan(CALL, &map.map.name, || {
            format!("{}, with the archive", detail::rows(Some(&spec.condition)))
        });

        let grid = self.grid.clone();
        let budget = self.sort_budget();
        let replies = task::spawn(self.limits, caller.clone(), move |client| async move {
            let _memory = memory;
            let mut sink = Replies { selection, client: client.pages.clone() };
            let reading =
                async move { read_history(&sources, map.map.id, recomputes, budget, &mut sink).await };
            let reading = async { grid.run_in_background(reading.boxed()).await? };

            let reply = |progress| v1::QueryReply { progress: Some(progress), ..Default::default() };
            client.serve(open.running.clone(), with_progress(reading, progress, &client.pages, reply)).await
        });
        Ok(stream::until(limited(replies.boxed(), limit), caller.clone().ended()))
    }

    /// Registers a query that reads an archive, and so no partition.
    pub(super) fn open_archive_query(
        &self,
        caller: &Caller,
        map: &str,
        kind: QueryKind,
        text: &str,
    ) -> OpenQuery {
        let user = caller.user().cloned();
        let subject = Subject { user, map: map.to_owned(), kind, text: text.to_owned(), partitions: 0 };
        self.scans.open.begin(subject, allowance(&self.grid), self.limits.slow_query_ms)
    }

    /// The memory for the events that one query sorts. It leaves half of that for queries to the others.
    pub(super) fn sort_budget(&self) -> usize {
        MAX_SORT_BYTES.min(self.grid.budget().ceiling(MemoryOwner::Queries) / 2)
    }
}

/// Runs `work`, and meanwhile sends the progress of its scan to the client, in the form of a `reply`.
pub(super) async fn with_progress<T, R>(
    work: impl Future<Output = T>,
    mut progress: watch::Receiver<Option<ScanProgress>>,
    client: &mpsc::Sender<R>,
    reply: impl Fn(v1::ArchiveProgress) -> R,
) -> T {
    let reporting = async {
        while progress.changed().await.is_ok() {
            let latest = *progress.borrow_and_update();
            if let Some(ScanProgress { read, total }) = latest {
                drop(client.send(reply(v1::ArchiveProgress { read, total })).await);
            }
            sleep(PROGRESS_EVERY).await;
        }
        std::future::pending().await
    };
    tokio::select! {
        biased;
        never = reporting => never,
        output = work => output,
    }
}

/// Ends the replies after `limit` rows. That drops them, which ends their task.
fn limited(
    replies: BoxStream<'static, Result<v1::QueryReply>>,
    limit: u64,
) -> BoxStream<'static, Result<v1::QueryReply>> {
    let next = |(mut replies, mut left): (BoxStream<'static, Result<v1::QueryReply>>, u64)| async move {
        if left == 0 {
            return None;
        }

        let mut reply = replies.next().await?;
        if let Ok(reply) = &mut reply {
            reply.rows.truncate(usize::try_from(left).unwrap_or(usize::MAX));
            left -= reply.rows.len() as u64;
        }
        Some((reply, (replies, left)))
    };
    unfold((replies, limit), next).boxed()
}

/// Sends the rows that satisfy the condition to the client.
struct Replies {
    selection: Selection,
    client: mpsc::Sender<v1::QueryReply>,
}

impl HistorySink for Replies {
    fn take(&mut self, rows: Vec<Record>) -> HostFuture<'_, ()> {
        Box::pin(async move {
            let mut page = RowPage::default();
            let mut slice = TimeSlice::default();
            for row in &rows {
                let steps = StepBudget::for_row();
                self.selection.add(&mut page, row, &steps)?;
                slice.spend(steps.spent()).await;
            }

            if page.reply.rows.is_empty() {
                return Ok(());
            }
            task::unless_stalled(self.client.send(page.reply)).await
        })
    }
}
