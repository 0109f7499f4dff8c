//! Reads pages from the partitions that this node leads, for local and remote queries.
//!
//! A request lists *splits*: partitions, each with the position from which to go on. Their rows are offered
//! to the query's [`Scanner`] until the page is full, and the answer says how far the page got. A point read,
//! which finds its rows by key, begins on the caller's thread; a scan runs on a blocking thread, in time
//! slices. Work is counted in *steps* of about a nanosecond.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use std::{
    mem,
    sync::{Arc, LazyLock},
    thread,
};

use embergrid_catalog::supervisor::MemoryOwner;
use embergrid_core::query::ScanCursor;
use embergrid_definitions::expr::{SLICE_STEPS, StepBudget};
use embergrid_net::{Call, Net};
use embergrid_node::{
    budget::{FREE_BYTES, Tenant},
    runtime::Grid,
};
use embergrid_types::{CatalogVersion, Error, Key, MapId, PartitionId, Result};
use serde::{Deserialize, Serialize};
use tokio::sync::Semaphore;

use super::{
    Scans, allowance,
    cursors::{CursorId, discard},
    scanner::{CompiledScan, Finished, LocalNode, PageSize, Scanner},
};
use crate::flow_control::offload::{offload_with, permit_per_core};

/// The most time slices for one page. Only between pages does a query make way for others, or notice that its
/// client has gone.
const SLICES_PER_PAGE: usize = 10;
/// The cost of opening a cursor, in steps. It is charged once for the cursor, and again for each of its rows.
const OPEN_STEPS: u64 = 100;
/// The steps that a point read takes on the caller's thread. Some hundred rows are not worth a thread switch.
pub(super) const INLINE_STEPS: u64 = 250_000;

/// Scans have their own permits, so that the decoding of long messages does not wait for them.
static PERMITS: LazyLock<Semaphore> = LazyLock::new(permit_per_core);

/// The unread rows of a partition.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Split {
    pub(super) partition: PartitionId,
    /// `None` at the beginning.
    pub(super) from: Option<Resume>,
}

/// A position within a partition. It is valid at every replica (protocol rule 84).
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Resume {
    /// The last row that was read.
    after: Key,
    /// The cached cursor with the rest of the partition. The node may have evicted it.
    cursor: Option<CursorId>,
}

/// A request to another node for the next page of partitions that it leads, in the given order.
#[derive(Serialize, Deserialize)]
#[serde(bound = "")]
pub(super) struct PageRequest<S: Scanner> {
    /// The catalog version that the sender knows.
    pub(super) catalog: CatalogVersion,
    pub(super) map: MapId,
    pub(super) spec: S::Spec,
    pub(super) limit: PageSize,
    pub(super) splits: Vec<Split>,
}

impl<S: Scanner> Call for PageRequest<S> {
    const NAME: &'static str = S::NAME;
    type Answer = (S::Page, Progress);
}

/// The progress of a page through its splits.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Progress {
    /// The number of splits that were read to their end.
    pub(super) finished: usize,
    /// The state of the next one; `None` if it was not tried.
    pub(super) next: Option<Stop>,
}

/// The reason why a split was not finished.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Stop {
    /// The page has its rows up to this position.
    Full(Resume),
    /// It cannot be read here. The page has none of its rows.
    Failed(Error),
}

/// Registers the handler for page requests from other nodes.
pub(super) fn serve<S: Scanner>(grid: &Grid, net: &Net, scans: &Scans) {
    let grid = grid.downgrade();
    let scans = scans.clone();
    net.answer(move |_, request: PageRequest<S>| {
        let grid = grid.upgrade();
        let scans = scans.clone();
        async move {
            let grid = grid?;
            // The parameters, such as looked-up values, exist twice while the page is read: in the request
            // and in the plan.
            let memory =
                grid.budget().reservation(MemoryOwner::Queries, Tenant::ANONYMOUS).with_allowance(FREE_BYTES);
            memory.take(2 * S::compile_bytes(&request.spec))?;

            grid.adopt(request.catalog).await?;
            let node = LocalNode { grid: &grid, scans: &scans };
            let scan = Arc::new(CompiledScan::<S>::compile_offloaded(node, request.map, request.spec).await?);
            read(grid, scans, scan, request.limit, request.splits).await
        }
    });
}

/// Reads splits in their order, until the page is full. Fails if the scanner does.
pub(super) async fn read<S: Scanner>(
    grid: Grid,
    scans: Scans,
    scan: Arc<CompiledScan<S>>,
    limit: PageSize,
    splits: Vec<Split>,
) -> Result<(S::Page, Progress)> {
    let starts_inline = scan.access.is_keyed();
    let mut reader = PageReader {
        grid,
        scans,
        scan,
        limit,
        splits,
        page: S::Page::default(),
        size: PageSize::default(),
        finished: 0,
        open: None,
        failure: None,
    };

    if starts_inline {
        reader.work(INLINE_STEPS, (INLINE_STEPS / OPEN_STEPS) as usize)?;
    }
    if !reader.is_done() {
        reader = in_slices(reader, |reader, steps| reader.work(steps, usize::MAX).map(|()| reader.is_done()))
            .await?;
    }

    let grid = reader.grid.clone();
    let scan = reader.scan.clone();
    let Finished { page, truncated_after } = scan.scanner.finish(&grid, mem::take(&mut reader.page)).await?;
    Ok((page, reader.progress(truncated_after)?))
}

/// Runs up to [`SLICES_PER_PAGE`] time slices of `work` on a blocking thread. `work` gets the steps of a
/// slice, and returns whether it is done.
pub(super) async fn in_slices<T: Send + 'static>(
    mut state: T,
    work: fn(&mut T, u64) -> Result<bool>,
) -> Result<T> {
    offload_with(&PERMITS, move || {
        for _ in 0..SLICES_PER_PAGE {
            if work(&mut state, SLICE_STEPS)? {
                break;
            }
            // Scans may occupy all cores, and the threads that serve requests must not wait until the
            // operating system preempts one.
            thread::yield_now();
        }
        Ok(state)
    })
    .await
}

/// A page that is being filled.
struct PageReader<S: Scanner> {
    grid: Grid,
    scans: Scans,
    scan: Arc<CompiledScan<S>>,
    limit: PageSize,
    splits: Vec<Split>,
    page: S::Page,
    size: PageSize,
    /// The number of splits that were read to their end.
    finished: usize,
    /// The last key that was read from the next split, and the rest of its rows.
    open: Option<(Key, ScanCursor)>,
    /// The reason why the next split cannot be read.
    failure: Option<Error>,
}

impl<S: Scanner> PageReader<S> {
    fn is_full(&self) -> bool {
        self.size.bytes >= self.limit.bytes
            || self.size.rows >= self.limit.rows
            || self.scan.scanner.is_full(&self.page)
    }

    /// Whether the page is complete. An empty page is never done for being full, so that each page makes
    /// progress.
    fn is_done(&self) -> bool {
        let has_begun = self.finished > 0 || self.open.is_some();
        self.finished == self.splits.len() || self.failure.is_some() || (has_begun && self.is_full())
    }

    /// Reads for about `steps`. It stops before a split that has more than `max_rows` candidates.
    fn work(&mut self, steps: u64, max_rows: usize) -> Result<()> {
        let time_slice = StepBudget::new(steps);
        while !self.is_done() && !time_slice.is_exhausted() {
            match self.next_cursor(max_rows, &time_slice) {
                Ok(Some(cursor)) => self.fill(cursor, &time_slice)?,
                Ok(None) => break,
                Err(error) => self.failure = Some(error),
            }
        }
        Ok(())
    }

    /// The unread candidates of the next split; `None` if they must be found among more than `max_rows`.
    fn next_cursor(&mut self, max_rows: usize, time_slice: &StepBudget) -> Result<Option<ScanCursor>> {
        let Split { partition, from } = &self.splits[self.finished];
        let kept = || self.scans.cursors.take(from.as_ref()?.cursor?);
        if let Some(cursor) = self.open.take().map(|(_, cursor)| cursor).or_else(kept) {
            return Ok(Some(cursor));
        }

        let CompiledScan { map, access, .. } = &*self.scan;
        let rows =
            self.grid.query_table(*map, *partition, |table| access.read(*partition, table, max_rows))?;
        if !self.scan.is_current(&self.grid) {
            // The retry compiles the scan again.
            return Err(
                Error::unavailable("the map was altered while it was read").hint("run the query again")
            );
        }

        time_slice.spend(OPEN_STEPS * (1 + rows.as_ref().map_or(0, Vec::len) as u64));
        Ok(rows.map(|rows| ScanCursor::new(rows, from.as_ref().map(|from| &from.after))))
    }

    /// Adds rows of the next split, at least one, until the page is full or the time slice is over.
    fn fill(&mut self, mut cursor: ScanCursor, time_slice: &StepBudget) -> Result<()> {
        while let Some(record) = cursor.next() {
            let steps = StepBudget::for_row();
            self.size = self.scan.scanner.add(&mut self.page, &record, &steps)?;
            time_slice.spend(steps.spent());
            if (self.is_full() || time_slice.is_exhausted()) && cursor.remaining() > 0 {
                self.open = Some((Key::from_packed(record.key())?, cursor));
                return Ok(());
            }
        }
        self.finished += 1;
        Ok(())
    }

    /// The position after the page, which may have been [truncated](Finished::truncated_after).
    fn progress(self, truncated_after: Option<Key>) -> Result<Progress> {
        let wants_more = truncated_after.is_none() && self.size.rows < self.limit.rows;
        let mut full = None;
        if let Some((after, cursor)) = self.open {
            let cursor = if wants_more {
                Some(self.scans.cursors.keep(cursor, allowance(&self.grid)))
            } else {
                discard(cursor);
                None
            };
            full = Some(Stop::Full(Resume { after, cursor }));
        }

        let Some(after) = truncated_after else {
            return Ok(Progress { finished: self.finished, next: self.failure.map(Stop::Failed).or(full) });
        };

        // A truncated page may end in an earlier split than the one at which the reading has stopped.
        let partition = self.grid.partition_of(&after);
        let finished = self.splits.iter().position(|split| split.partition == partition);
        let finished =
            finished.ok_or_else(|| Error::internal("a page ends with a row of another partition"))?;
        Ok(Progress { finished, next: Some(Stop::Full(Resume { after, cursor: None })) })
    }
}
