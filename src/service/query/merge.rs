//! Merges the pages of a `SELECT`, and hands its rows to the client.
//!
//! This runs at the node that was asked. It feeds the pages of a [`DistributedScan`] to a [`Merger`]. Plain
//! rows pass through as they arrive; groups and sorted rows are collected, and drained once the scan has
//! ended.
//!
//! A statement over a subquery has two phases. The rows of the first are keys, which stay here. When all are
//! known, the same [`DistributedScan`] runs the outer statement on the rows with these keys.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use embergrid_control::task_error;
use embergrid_core::{
    partition::MapView,
    query::{Batch, Merger, Plan},
};
use embergrid_node::runtime::Grid;
use embergrid_types::{Key, Result};
use futures_util::{
    StreamExt, TryStreamExt,
    stream::{BoxStream, empty},
};
use tokio::{sync::mpsc, task::spawn_blocking};

use super::{
    distributed::DistributedScan,
    prepare::PreparedScan,
    ranking::RankingLimit,
    scanner::CompiledScan,
    select::{SelectPage, SelectScanner, SelectSpec, key_bytes},
    task::{self, within_time_limit},
};
use crate::{
    access::Caller,
    flow_control::offload::{INLINE_BYTES, offload},
    service::Service,
    stream::{self, fault},
};

/// Runs a scan until its first rows are known. Returns those, and the others.
///
/// A point read runs in the caller's future, and is usually complete then. Any other scan, and the rest of a
/// long point read, gets a task that works at most two batches ahead of the stream, and ends when the stream
/// is dropped.
pub(super) async fn start(
    service: &Service,
    caller: &Caller,
    prepared: PreparedScan,
) -> Result<(Bytes, BoxStream<'static, Result<Bytes>>)> {
    let is_point_read = prepared.is_point_read();
    let mut merge = Merge::new(service, caller, prepared)?;
    let mut first = BytesMut::new();

    if is_point_read {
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
    /// Present while the scan is that of a subquery.
    outer: Option<OuterStatement>,
}

/// A statement that waits for the keys of its subquery.
struct OuterStatement {
    grid: Grid,
    /// The map as the plan was compiled for it.
    map: Arc<MapView>,
    plan: Plan,
    limit: Option<RankingLimit>,
    /// The keys that the subquery has found so far.
    keys: Vec<Key>,
    key_bytes: usize,
}

impl Merge {
    fn new(service: &Service, caller: &Caller, prepared: PreparedScan) -> Result<Merge> {
        let PreparedScan { map, scan, outer } = prepared;
        let outer = outer.map(|plan| OuterStatement {
            grid: service.grid.clone(),
            map,
            limit: RankingLimit::of(&plan, service, caller),
            plan,
            keys: Vec::new(),
            key_bytes: 0,
        });

        let plan = scan.scanner.plan.clone();
        Ok(Merge {
            scan: DistributedScan::new(service, caller, scan)?,
            is_scanned: false,
            limit: RankingLimit::of(&plan, service, caller),
            merger: Some(Merger::new(plan)),
            outer,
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

            task::unless_stalled(send(client, batch)).await?;
        }
        Ok(())
    }

    /// Does the next piece of work. Returns its rows, which may be none, or `None` at the end.
    async fn next(&mut self) -> Result<Option<Batch>> {
        let batch = self.next_of_phase().await?;
        let Some(mut outer) = self.outer.take() else { return Ok(batch) };

        match batch {
            Some(batch) => {
                let keys = batch.keys()?;
                outer.key_bytes += key_bytes(&keys);
                outer.keys.extend(keys);
                self.scan.reserve_merged(self.merger()?.bytes() + outer.key_bytes)?;
                self.outer = Some(outer);
            }
            None => self.begin_outer(outer)?,
        }
        Ok(Some(Batch::default()))
    }

    /// Begins the second phase, once the subquery has ended.
    fn begin_outer(&mut self, outer: OuterStatement) -> Result<()> {
        let OuterStatement { grid, map, plan, limit, keys, .. } = outer;
        let spec = SelectSpec { subquery_keys: Some(keys), ..self.scan.compiled().spec.clone() };
        let scanner = SelectScanner::new(&grid, plan, &spec);

        self.is_scanned = false;
        self.merger = Some(Merger::new(scanner.plan.clone()));
        self.limit = limit;
        self.scan.continue_with(CompiledScan::new(&grid, &map.map, scanner, spec))
    }

    /// Like [`next`](Self::next), for the subquery or the outer statement alone.
    async fn next_of_phase(&mut self) -> Result<Option<Batch>> {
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
