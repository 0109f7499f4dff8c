//! Distributed scan: reads the partitions of a query at all their nodes at once, one page or a few at a time
//! at each. It runs at the node that the client has asked. The [`Scanner`] decides what a page holds; this
//! file schedules the requests, retries them, and accounts for the query's memory.
//!
//! The position in a partition advances only with a page that has arrived, and is valid at every replica. So
//! after any failure the scan continues at the partition's present primary, and no row is repeated or omitted
//! (protocol rule 84).
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use std::{collections::BTreeMap, future::ready, sync::Arc, time::Duration};

use embergrid_catalog::supervisor::MemoryOwner;
use embergrid_control::task_error;
use embergrid_node::{
    budget::Reservation,
    runtime::{FanOut, Grid},
};
use embergrid_types::{Error, NodeId, PartitionId, Result};
use futures_util::FutureExt;
use tokio::task::JoinSet;

use super::{
    Scans, allowance,
    open::OpenQuery,
    page::{self, PageRequest, Progress, Resume, Split, Stop},
    running::{Running, Subject},
    scanner::{CompiledScan, LocalNode, PageSize, Scanner},
};
use crate::{
    access::Caller,
    peers::{CALL_TIMEOUT, gather::RETRY_FOR},
    service::Service,
};

/// The memory of a query without pages: its tasks, its positions and a usual plan.
const BASE_BYTES: usize = 32 << 10;
/// The number of pages that a query holds in addition to those being read: one waits for the client, and one
/// is being merged or waits behind the first.
const WAITING_PAGES: usize = 2;

/// The longest wait of a streaming query for memory. The budget evicts stalled clients in half this time.
const MAX_MEMORY_WAIT: Duration = Duration::from_secs(60);
const MEMORY_POLL: Duration = Duration::from_millis(100);

/// A running scan. Dropping it cancels the reads.
pub(super) struct DistributedScan<S: Scanner> {
    grid: Grid,
    scans: Scans,
    scan: Arc<CompiledScan<S>>,
    open: OpenQuery,
    /// The memory of the query. It shrinks only while the query waits for more.
    memory: Reservation,
    /// The part of `memory` for the plan and the pages.
    scan_bytes: usize,
    /// The part of `scan_bytes` for the parameters in the requests to other nodes.
    request_bytes: usize,
    /// Whether rows have left for the client, which then cannot simply retry.
    is_streaming: bool,
    /// Assigns the partitions to their primaries, and schedules the retries of those that have failed.
    fan_out: FanOut,
    /// The partitions that wait for the next request to their node. No list is empty.
    queued: BTreeMap<NodeId, Vec<PartitionId>>,
    /// The positions in the partitions that have been begun.
    positions: BTreeMap<PartitionId, Resume>,
    /// The number of `reads` at each node.
    busy: BTreeMap<NodeId, usize>,
    /// Tasks, so that reads go on while the client is not polling.
    reads: JoinSet<Read<S::Page>>,
}

/// The outcome of one request.
struct Read<P> {
    node: NodeId,
    partitions: Vec<PartitionId>,
    answer: Result<(P, Progress)>,
}

impl<S: Scanner> DistributedScan<S> {
    /// Fails if one of the partitions is lost, or the node has no memory for another query.
    pub(super) fn new(service: &Service, caller: &Caller, scan: CompiledScan<S>) -> Result<Self> {
        let grid = service.grid.clone();
        let scans = service.scans.clone();
        let partitions = scan.access.partitions(grid.partition_count());
        let subject = Subject {
            user: caller.user().cloned(),
            map: grid.newest_view().maps.get(&scan.map).map(|view| view.map.name.clone()).unwrap_or_default(),
            kind: S::KIND,
            text: S::text(&scan.spec).to_owned(),
            partitions: partitions.len() as u32,
        };

        let mut scan = DistributedScan {
            memory: grid.budget().reservation(MemoryOwner::Queries, caller.tenant()),
            scan_bytes: 0,
            request_bytes: 0,
            is_streaming: false,
            queued: BTreeMap::new(),
            open: scans.open.begin(subject, allowance(&grid), service.limits.slow_query_ms),
            scan: Arc::new(scan),
            positions: BTreeMap::new(),
            busy: BTreeMap::new(),
            reads: JoinSet::new(),
            grid,
            scans,
            fan_out: FanOut::new(partitions, RETRY_FOR),
        };
        scan.begin()?;
        Ok(scan)
    }

    /// Ends the present scan, and runs another one as the same query: with the same entry in the registry,
    /// and the same reservation. No rows may have left for the client yet.
    pub(super) fn continue_with(&mut self, scan: CompiledScan<S>) -> Result<()> {
        // A scan that has reached its limit may still have reads in flight. This cancels them.
        self.reads = JoinSet::new();
        self.busy.clear();
        self.positions.clear();
        self.is_streaming = false;

        let partitions = scan.access.partitions(self.grid.partition_count());
        self.open.running.add_partitions(partitions.len());
        self.fan_out = FanOut::new(partitions, RETRY_FOR);
        self.scan = Arc::new(scan);
        self.begin()
    }

    /// Assigns all partitions to their nodes, and reserves the memory for the first requests and pages.
    fn begin(&mut self) -> Result<()> {
        self.queued = self.fan_out.assign(&self.grid.primaries(), self.grid.mono_us())?;

        // Each request to another node holds the parameters twice: in itself, and in its encoded message.
        let other_nodes = self.queued.keys().filter(|node| **node != self.grid.me()).count();
        self.request_bytes = other_nodes * self.max_reads() * 2 * S::compile_bytes(&self.scan.spec);
        self.reserve_pages(self.page_bytes())
    }

    /// Grows the reservation to cover the plan, the requests, and `bytes` of pages.
    fn reserve_pages(&mut self, bytes: usize) -> Result<()> {
        let plan = BASE_BYTES + self.scan.scanner.plan_bytes(&self.scan.spec);
        self.scan_bytes = self.scan_bytes.max(plan + self.request_bytes + bytes);
        self.memory.grow_to(self.scan_bytes)
    }

    /// Reserves memory for groups or sorted rows of this size.
    pub(super) fn reserve_merged(&self, bytes: usize) -> Result<()> {
        self.memory.grow_to(self.scan_bytes + bytes).map_err(|error| error.within("groups and sorting"))
    }

    /// The compiled scan that is being run.
    pub(super) fn compiled(&self) -> &CompiledScan<S> {
        &self.scan
    }

    /// The size of a page for the client, in bytes.
    pub(super) fn page_bytes(&self) -> usize {
        self.open.page_bytes()
    }

    /// The query's entry in the registry of this node.
    pub(super) fn running(&self) -> Arc<Running> {
        self.open.running.clone()
    }

    /// Returns the next page, or `None` at the end or if no rows are wanted. A page may be empty, or have
    /// more rows than are wanted.
    pub(super) async fn next(&mut self, rows_wanted: u64) -> Result<Option<S::Page>> {
        self.set_working(true);
        let page = self.running().unless_cancelled(self.next_page(rows_wanted)).await?;
        self.set_working(!self.is_streaming && page.is_some());
        Ok(page)
    }

    /// Counts the time from now on as the query's work, or as its wait for the client.
    pub(super) fn set_working(&mut self, is_working: bool) {
        let now = self.open.running.age();
        if is_working {
            self.open.stopwatch.resume(now);
        } else {
            self.open.stopwatch.pause(now);
        }
    }

    async fn next_page(&mut self, rows_wanted: u64) -> Result<Option<S::Page>> {
        if rows_wanted == 0 {
            return Ok(None);
        }

        loop {
            // Reads without a task do not yield by themselves.
            tokio::task::coop::consume_budget().await;

            if !self.scan.is_current(&self.grid) {
                let node = LocalNode { grid: &self.grid, scans: &self.scans };
                self.scan = Arc::new(
                    CompiledScan::compile_offloaded(node, self.scan.map, self.scan.spec.clone()).await?,
                );
            }

            let done = self.start_reads(rows_wanted)?;
            let due_us = self.fan_out.next_due_us();
            let read = tokio::select! {
                biased;
                Some(read) = ready(done) => read,
                Some(read) = self.reads.join_next() => {
                    read.map_err(|error| task_error("failed to read a page", &error))?
                }
                () = self.grid.sleep_until(due_us.unwrap_or_default()), if due_us.is_some() => continue,
                else => return Ok(None),
            };

            // A long row makes a page longer than was asked for. The next pages are expected to be like this
            // one.
            let bytes = read.answer.as_ref().map_or(0, |(page, _)| S::bytes(page));
            match self.reserve_pages((WAITING_PAGES + self.reads.len()) * bytes) {
                Err(error) if error.is_transient() && self.is_streaming => {
                    self.wait_for_memory(read).await?;
                    continue;
                }
                reserved => reserved?,
            }

            if let Some(page) = self.advance(read)? {
                if bytes > 0 && !self.scan.scanner.is_blocking() {
                    self.is_streaming = true;
                }
                return Ok(Some(page));
            }
        }
    }

    /// Waits until the rejected reservation succeeds. The unreserved pages are dropped, and read again
    /// afterwards.
    async fn wait_for_memory(&mut self, rejected: Read<S::Page>) -> Result<()> {
        self.discard(rejected);
        while let Some(read) = self.reads.join_next().await {
            self.discard(read.map_err(|error| task_error("failed to read a page", &error))?);
        }

        // Release the memory first. Otherwise waiting queries could each hold what the others need.
        self.memory.clear();
        self.fan_out.reset_retries();

        let until_us = self.grid.mono_us() + MAX_MEMORY_WAIT.as_micros() as u64;
        loop {
            match self.memory.grow_to(self.scan_bytes) {
                Err(error) if error.is_transient() && self.grid.mono_us() < until_us => {
                    tokio::time::sleep(MEMORY_POLL).await
                }
                reserved => return reserved,
            }
        }
    }

    /// Drops the page of a read, and queues its partitions again at their old positions.
    fn discard(&mut self, Read { node, partitions, .. }: Read<S::Page>) {
        self.busy.entry(node).and_modify(|reads| *reads -= 1);
        self.queued.entry(node).or_default().extend(partitions);
    }

    /// Divides the waiting partitions of each node among the reads that may still start there. Returns a read
    /// that is done at once: a point read at this node needs no task.
    fn start_reads(&mut self, rows: u64) -> Result<Option<Read<S::Page>>> {
        for (node, partitions) in self.fan_out.assign(&self.grid.primaries(), self.grid.mono_us())? {
            // Retries come first, as their time is limited.
            self.queued.entry(node).or_default().splice(..0, partitions);
        }

        let max_reads = self.max_reads();
        let mut starting = Vec::new();
        for (node, partitions) in self.queued.extract_if(.., |node, _| self.busy.get(node) < Some(&max_reads))
        {
            let free = max_reads - self.busy.get(&node).unwrap_or(&0);
            starting
                .extend(partitions.chunks(partitions.len().div_ceil(free)).map(|part| (node, part.to_vec())));
        }

        let pages = (self.reads.len() + starting.len()).max(1);
        // A blocking scan, such as one that groups or sorts, returns nothing until all pages are merged.
        let is_blocking = self.scan.scanner.is_blocking();
        let bytes =
            if is_blocking { self.open.blocking_page_bytes(pages) } else { self.page_bytes() / pages };

        // This node comes last, so that the others work meanwhile.
        starting.sort_by_key(|(node, _)| *node == self.grid.me());
        for (node, partitions) in starting {
            *self.busy.entry(node).or_default() += 1;
            let reading = self.read(node, &partitions, PageSize { rows, bytes });
            let mut reading = Box::pin(async move { Read { node, partitions, answer: reading.await } });
            if self.scan.access.is_keyed()
                && node == self.grid.me()
                && let Some(done) = reading.as_mut().now_or_never()
            {
                return Ok(Some(done));
            }
            self.reads.spawn(reading);
        }
        Ok(None)
    }

    /// The most concurrent reads at one node. Rows that stream wait for their client, and a point read is
    /// short, so they gain nothing from several.
    fn max_reads(&self) -> usize {
        match (self.scan.access.is_keyed(), self.scan.scanner.is_blocking()) {
            (false, true) => self.open.parallel_reads().min(self.grid.parallelism()),
            _ => 1,
        }
    }

    fn read(
        &self,
        node: NodeId,
        partitions: &[PartitionId],
        limit: PageSize,
    ) -> impl Future<Output = Result<(S::Page, Progress)>> + use<S> {
        let split = |partition: &PartitionId| Split {
            partition: *partition,
            from: self.positions.get(partition).cloned(),
        };
        let splits: Vec<Split> = partitions.iter().map(split).collect();

        let grid = self.grid.clone();
        let scans = self.scans.clone();
        let scan = self.scan.clone();
        async move {
            if node == grid.me() {
                return page::read(grid, scans, scan, limit, splits).await;
            }
            let catalog = grid.newest_view().version;
            let request = PageRequest::<S> { catalog, map: scan.map, spec: scan.spec.clone(), limit, splits };
            grid.call_node(node, &request, CALL_TIMEOUT).await
        }
    }

    /// Records the progress of a request, and returns its page.
    fn advance(&mut self, read: Read<S::Page>) -> Result<Option<S::Page>> {
        let Read { node, partitions, answer } = read;
        self.busy.entry(node).and_modify(|reads| *reads -= 1);
        let (page, Progress { finished, next }) = match answer {
            Ok(answer) => answer,
            Err(error) => {
                for partition in partitions {
                    self.retry(partition, error.clone())?;
                }
                return Ok(None);
            }
        };
        if finished > 0 || matches!(next, Some(Stop::Full(_))) {
            self.fan_out.reset_retries();
        }

        let unfinished = match (partitions.get(finished..), next) {
            // If the page has made progress, a failure is ignored and the rest is simply queued again. The
            // client may pause after such a page, which would use up the time for retries.
            (Some(rest), None | Some(Stop::Failed(_))) if finished > 0 => rest,
            (Some(rest @ [partition, ..]), Some(Stop::Full(position))) => {
                self.positions.insert(*partition, position);
                rest
            }
            (Some([partition, rest @ ..]), Some(Stop::Failed(error))) => {
                self.retry(*partition, error)?;
                rest
            }
            _ => return Err(Error::internal(format!("a page from node {node} is malformed"))),
        };

        self.open.running.note_finished(finished);
        if !unfinished.is_empty() {
            self.queued.entry(node).or_default().extend(unfinished);
        }
        Ok(Some(page))
    }

    fn retry(&mut self, partition: PartitionId, error: Error) -> Result<()> {
        self.fan_out.retry(partition, error, self.grid.mono_us(), fastrand::u64(..))
    }
}
