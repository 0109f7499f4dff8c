//! Merges the pages of a `SELECT`, and hands its rows to the client.
//!
//! This runs at the node that was asked. It feeds the pages of a [`DistributedScan`] to a [`Merger`]. Plain
//! rows pass through as they arrive; groups and sorted rows are collected, and drained once the scan has
//! ended.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use embergrid_control::task_error;
use embergrid_core::{
    partition::MapView,
    query::{Batch, Merger},
};
use embergrid_types::{Error, Result};
use futures_util::{
    StreamExt, TryStreamExt,
    stream::{BoxStream, empty},
};
use tokio::{sync::mpsc, task::spawn_blocking, time::timeout};

use super::{
    distributed::DistributedScan,
    ranking::RankingLimit,
    scanner::CompiledScan,
    select::{SelectPage, SelectScanner},
    task::{self, within_time_limit},
};
use crate::{
    access::Caller,
    flow_control::offload::{INLINE_BYTES, offload},
    service::Service,
    stream::{self, fault},
};

/// The longest time for which groups and sorted rows wait for a client that does not read. Other queries need
/// the memory.
const MAX_STALL: Duration = Duration::from_secs(60);

/// Runs a scan until its first rows are known. Returns those, and the others.
///
/// A point read runs in the caller's future, and is usually complete then. Any other scan, and the rest of a
/// long point read, gets a task that works at most two batches ahead of the stream, and ends when the stream
/// is dropped.
pub(super) async fn start(
    service: &Service,
    caller: &Caller,
    map: &MapView,
    scan: CompiledScan<SelectScanner>,
) -> Result<(Bytes, BoxStream<'static, Result<Bytes>>)> {
    // "Lookup" here means a point read: the rows are found by their keys or by an index.
    let is_lookup = scan.access.is_lookup(&map.map);
    let mut merge = Merge::new(service, caller, scan)?;
    let mut first = BytesMut::new();

    if is_lookup {
        let is_complete = tokio::select! {
            biased;
            filled = within_time_limit(service.limits, merge.fill(&mut first)) => filled?,
            reason = caller.clone().ended() => return Err(reason),
        };
        if is_complete {
            return Ok((first.freeze(), empty().boxed()));
        }
    }

    let batches = task::spawn(service.limits, caller.clone(), |client| async move {
        let outcome = client.serve(merge.scan.running(), merge.run(&client.pages)).await;
        merge.free().await.and(outcome)
    });
    let mut rest = stream::until(batches, caller.clone().ended()).fuse().boxed();
    let first = if first.is_empty() { rest.try_next().await?.unwrap_or_default() } else { first.freeze() };
    Ok((first, rest))
}

struct Merge {
    scan: DistributedScan<SelectScanner>,
    /// Whether the scan has ended.
    is_scanned: bool,
    /// `None` while another thread has it.
    merger: Option<Merger>,
    /// The limit on the time of models; `None` if the statement runs none.
    limit: Option<RankingLimit>,
}

impl Merge {
    fn new(service: &Service, caller: &Caller, scan: CompiledScan<SelectScanner>) -> Result<Merge> {
        let plan = scan.scanner.plan.clone();
        Ok(Merge {
            scan: DistributedScan::new(service, caller, scan)?,
            is_scanned: false,
            limit: RankingLimit::of(&plan, service, caller),
            merger: Some(Merger::new(plan)),
        })
    }

    /// Collects rows until they, or the merger's state, fill about one page. Returns whether they are the
    /// whole result.
    async fn fill(&mut self, rows: &mut BytesMut) -> Result<bool> {
        while rows.len() < self.scan.page_bytes() && self.merger()?.bytes() <= self.scan.page_bytes() {
            let Some(batch) = self.next().await? else { return Ok(true) };
            rows.extend_from_slice(&batch.into_values());
        }
        Ok(false)
    }

    async fn run(&mut self, client: &mpsc::Sender<Bytes>) -> Result<()> {
        while let Some(batch) = self.next().await? {
            if !self.is_scanned {
                send(client, batch).await;
                continue;
            }

            timeout(MAX_STALL, send(client, batch)).await.map_err(|_| {
                Error::deadline(format!("the client has read no rows of the result for {MAX_STALL:?}"))
                    .hint("groups and sorted rows hold memory of the node: read them without long pauses")
            })?;
        }
        Ok(())
    }

    /// Does the next piece of work. Returns its rows, which may be none, or `None` at the end.
    async fn next(&mut self) -> Result<Option<Batch>> {
        if !self.is_scanned {
            let rows_wanted = self.merger()?.rows_wanted();
            match self.scan.next(rows_wanted).await? {
                Some(page) => return self.merge(page).await.map(Some),
                None => self.is_scanned = true,
            }
        }

        if self.merger()?.is_empty() {
            return Ok(None);
        }

        let work = self.merger()?.bytes();
        let max_bytes = self.scan.page_bytes();
        self.scan.set_working(true);
        let batch = self.step(work, move |merger| merger.drain(max_bytes)).await;
        self.scan.set_working(false);
        batch.map(Some)
    }

    async fn merge(&mut self, SelectPage { partial, work, .. }: SelectPage) -> Result<Batch> {
        if let Some(limit) = &mut self.limit {
            limit.admit(self.scan.compiled(), work).await?;
        }

        // Rows that only pass through take no work.
        let bytes = if partial.rows() > 0 { 0 } else { partial.bytes() };
        self.step(bytes, move |merger| merger.merge(partial)).await
    }

    fn merger(&self) -> Result<&Merger> {
        self.merger.as_ref().ok_or_else(fault)
    }

    /// Lets the merger work on about `bytes`, on another thread if they are many, and accounts for its
    /// memory.
    async fn step(
        &mut self,
        bytes: usize,
        work: impl FnOnce(&mut Merger) -> Result<Batch> + Send + 'static,
    ) -> Result<Batch> {
        let mut merger = self.merger.take().ok_or_else(fault)?;
        let (batch, merger) = offload(bytes, move || Ok((work(&mut merger), merger))).await?;
        self.scan.reserve_merged(self.merger.insert(merger).bytes())?;
        batch
    }

    /// Frees the merger, which takes long with millions of groups. The client gets an error only after this,
    /// so that the memory is available for its next query.
    async fn free(&mut self) -> Result<()> {
        let Some(large) = self.merger.take_if(|merger| merger.bytes() > INLINE_BYTES) else { return Ok(()) };
        spawn_blocking(move || drop(large))
            .await
            .map_err(|error| task_error("failed to merge the pages", &error))
    }
}

async fn send(client: &mpsc::Sender<Bytes>, batch: Batch) {
    if batch.rows() > 0 {
        // The task sees by itself that the client has gone.
        let _ = client.send(batch.into_values()).await;
    }
}
