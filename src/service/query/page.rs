//! Reads pages from the partitions that this node leads, for local and remote queries.
//!
//! A request lists *splits*: partitions, each with the position from which to go on. Their rows are offered
//! to the query's [`Scanner`] until the page is full, and the answer says how far the page got. A point read,
//! which finds its rows by key, begins on the caller's thread; a scan runs on a blocking thread, in time
//! slices. Work is counted in *steps* of about a nanosecond.
//!
//! A partition is scanned in batches, whose rows first pass a [`BatchFilter`]. There are two ways to go on:
//!
//! - *In scan order.* The matching rows are collected and sorted, and then offered one by one. The page can
//!   end after any of them, because its last key is a position at every replica (protocol rule 84).
//! - *In table order*, for groups, counts and top rows. The rows go straight into the page, most of them a
//!   batch at a time. There is no position within the partition, so the page must take all of it.
//!
//! If a partition turns out not to fit into a page in table order, or one of its rows fails, the page is
//! dropped and read again in scan order. So the limits of a page hold in both ways, and a query fails on the
//! same row at every replica.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use std::{
    mem,
    sync::{Arc, LazyLock},
};

use embergrid_catalog::supervisor::MemoryOwner;
use embergrid_core::{
    filter::{BatchFilter, Matches},
    query::{Rows, ScanCursor, WindowTable},
    store::{Record, TableScan},
};
use embergrid_definitions::expr::{LaneMask, SLICE_STEPS, StepBudget};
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

/// The steps after which a scan pauses, which take about a quarter of a millisecond.
const SCAN_SLICE_STEPS: u64 = SLICE_STEPS / 4;
/// The time slices after which a page ends as soon as it can. Only after so many does a query make way for
/// others, or notice that its client has gone.
const SLICES_PER_PAGE: usize = 40;
/// The most steps for the batches of one partition, during which a page cannot end. They suffice to group
/// about a million short rows.
const MAX_PARTITION_STEPS: u64 = 64 * SLICE_STEPS;
/// The steps after which the cost of a partition's rows is known well enough. The first rows cost more,
/// because they create the groups.
const TRIAL_STEPS: u64 = 4 * SLICE_STEPS;
/// The time after which a page of a scan no longer pauses for live requests, in microseconds. The node that
/// has asked for the page waits only ten seconds, and many scans at once would use those up.
const PAUSES_FOR_US: u64 = 1_000_000;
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
    // A read by keys is a live request, while a scan is background work.
    let is_live = scan.access.is_keyed();
    let now_us = grid.mono_us();
    let pauses_until_us = if is_live { 0 } else { now_us + PAUSES_FOR_US };

    let in_scan_order = !scan.scanner.takes_any_order();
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
        slices: 0,
        last_growth: 0,
        in_scan_order,
        filter: None,
        window_tables: Vec::new(),
    };

    if is_live {
        reader.grid.pacer().note_live_request(now_us);
        reader.work(INLINE_STEPS, (INLINE_STEPS / OPEN_STEPS) as usize)?;
    }
    while !reader.is_done() {
        let grid = reader.grid.clone();
        reader = in_slices(grid, pauses_until_us, reader, |reader, steps| {
            reader.work(steps, usize::MAX).map(|()| reader.is_done())
        })
        .await?;
    }

    let grid = reader.grid.clone();
    let scan = reader.scan.clone();
    // Unlike a row, a window state does not say under which definition it was written.
    if scan.scanner.join().is_some() && !scan.is_current(&grid) {
        return Err(altered());
    }

    let Finished { page, truncated_after } =
        scan.scanner.finish(&grid, pauses_until_us, mem::take(&mut reader.page)).await?;
    Ok((page, reader.progress(truncated_after)?))
}

/// The error for rows or windows that were read with an outdated definition. The retry compiles them again.
pub(super) fn altered() -> Error {
    Error::unavailable("the map was altered while it was read").hint("run the query again")
}

/// Runs up to [`SLICES_PER_PAGE`] time slices of `work` on a blocking thread. Until `pauses_until_us` on
/// the monotonic clock, it gives way to live requests, and ends early after a pause. `work` gets the steps of
/// a slice, and returns whether it is done.
pub(super) async fn in_slices<T: Send + 'static>(
    grid: Grid,
    pauses_until_us: u64,
    mut state: T,
    work: fn(&mut T, u64) -> Result<bool>,
) -> Result<T> {
    let (state, pause) = offload_with(&PERMITS, move || {
        for _ in 0..SLICES_PER_PAGE {
            if work(&mut state, SCAN_SLICE_STEPS)? {
                break;
            }
            if grid.mono_us() < pauses_until_us
                && let Some(pause) = grid.pacer().offer_core()
            {
                return Ok((state, Some(pause)));
            }
        }
        Ok((state, None))
    })
    .await?;

    // The pause must not hold a permit, for which a short query may be waiting.
    if let Some(pause) = pause {
        tokio::time::sleep(pause).await;
    }
    Ok(state)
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
    /// The next split, if it has been begun.
    open: Option<OpenSplit>,
    /// The reason why the next split cannot be read.
    failure: Option<Error>,
    /// The number of time slices that the page has used.
    slices: usize,
    /// The bytes that the last partition in table order has added to the page.
    last_growth: usize,
    /// Whether the remaining partitions are read in scan order. It never becomes false again.
    in_scan_order: bool,
    /// The filter for the present order. It is compiled for the first batch, so a point read needs none.
    filter: Option<BatchFilter>,
    /// For each join, the window states in the partition of the open split.
    window_tables: Vec<Vec<WindowTable>>,
}

/// A split that has been begun.
enum OpenSplit {
    /// Its rows go into the page in table order.
    Adding(TablePass),
    /// Its matching rows are being collected, to be sorted.
    Collecting(TablePass),
    /// Its rows go into the page in scan order.
    Sorted {
        /// The last row that the page has got of it.
        after: Option<Key>,
        rest: ScanCursor,
    },
}

/// One pass over the table of a partition.
struct TablePass {
    scan: TableScan,
    /// The rows that the filter has not settled.
    unsettled: Vec<Record>,
    /// The steps that the pass has taken.
    steps: u64,
    /// The size of the page when the pass began.
    bytes_before: usize,
}

impl TablePass {
    /// Whether the whole pass would take more than [`MAX_PARTITION_STEPS`], if its steps so far were those of
    /// `rows_done` rows.
    fn is_too_slow(&self, rows_done: usize) -> bool {
        if self.steps < TRIAL_STEPS {
            return false;
        }
        let rows = self.scan.expected_rows().max(rows_done);
        self.steps.saturating_mul(rows as u64) > MAX_PARTITION_STEPS.saturating_mul(rows_done as u64)
    }
}

impl<S: Scanner> PageReader<S> {
    fn is_full(&self) -> bool {
        self.size.bytes >= self.limit.bytes
            || self.size.rows >= self.limit.rows
            || self.slices >= SLICES_PER_PAGE
            || self.scan.scanner.is_full(&self.page)
    }

    /// Whether the page is complete. An empty page is never done for being full, so that each page makes
    /// progress.
    fn is_done(&self) -> bool {
        if self.finished == self.splits.len() || self.failure.is_some() {
            return true;
        }
        match &self.open {
            // A page that overflows in table order is wasted. So it ends early if another partition like the
            // last would not fit.
            None => {
                let expected_bytes = self.size.bytes + self.last_growth;
                self.finished > 0 && (self.is_full() || expected_bytes >= self.limit.bytes)
            }
            Some(OpenSplit::Sorted { after: Some(_), .. }) => self.is_full(),
            Some(_) => false,
        }
    }

    /// Reads for about `steps`. It stops before a split that has more than `max_rows` candidates.
    fn work(&mut self, steps: u64, max_rows: usize) -> Result<()> {
        let time_slice = StepBudget::new(steps);
        while !self.is_done() && !time_slice.is_exhausted() {
            match self.open.take() {
                None => match self.open_split(max_rows, &time_slice) {
                    Ok(Some(open)) => self.open = Some(open),
                    Ok(None) => break,
                    Err(error) => self.failure = Some(error),
                },
                Some(OpenSplit::Adding(pass)) => self.add_in_table_order(pass, &time_slice),
                Some(OpenSplit::Collecting(pass)) => self.collect(pass, &time_slice)?,
                Some(OpenSplit::Sorted { rest, .. }) => self.add_in_scan_order(rest, &time_slice)?,
            }
        }
        self.slices += 1;
        Ok(())
    }

    /// Begins the next split. Returns `None` if its candidates must be found among more than `max_rows`.
    fn open_split(&mut self, max_rows: usize, time_slice: &StepBudget) -> Result<Option<OpenSplit>> {
        let Split { partition, from } = self.splits[self.finished].clone();

        // A cached cursor has its rows already, but the windows of those rows need the lease too.
        if let Some(join) = self.scan.scanner.join() {
            let tables = join.windows().iter().map(|windows| self.grid.window_tables(windows, partition));
            self.window_tables = tables.collect::<Result<_>>()?;
        }

        // A position is one in scan order. Later partitions would probably not fit into a page either.
        if let Some(from) = from {
            self.use_scan_order();
            if let Some(rest) = from.cursor.and_then(|id| self.scans.cursors.take(id)) {
                return Ok(Some(OpenSplit::Sorted { after: None, rest }));
            }
        }

        let CompiledScan { map, access, .. } = &*self.scan;
        let rows = self.grid.query_table(*map, partition, |table| access.read(partition, table, max_rows))?;
        time_slice.spend(OPEN_STEPS);
        match rows {
            None => Ok(None),
            Some(Rows::Found(rows)) => self.sort(rows, time_slice).map(Some),
            Some(Rows::All(scan)) => {
                let pass = TablePass { scan, unsettled: Vec::new(), steps: 0, bytes_before: self.size.bytes };
                Ok(Some(if self.in_scan_order {
                    OpenSplit::Collecting(pass)
                } else {
                    OpenSplit::Adding(pass)
                }))
            }
        }
    }

    fn use_scan_order(&mut self) {
        if !self.in_scan_order {
            self.in_scan_order = true;
            self.last_growth = 0;
            self.filter = None;
        }
    }

    /// Adds rows of the next split in table order, until it ends or the time slice is over.
    fn add_in_table_order(&mut self, mut pass: TablePass, time_slice: &StepBudget) {
        let CompiledScan { scanner, schema, .. } = &*self.scan;
        let filter = self.filter.get_or_insert_with(|| {
            BatchFilter::new(schema.as_ref(), scanner.condition(), scanner.batch_values().as_deref())
        });

        while !pass.scan.is_finished() || !pass.unsettled.is_empty() {
            if time_slice.is_exhausted() {
                self.open = Some(OpenSplit::Adding(pass));
                return;
            }

            let spent = if let Some(record) = pass.unsettled.pop() {
                let steps = StepBudget::for_row();
                self.scan.offer(&mut self.page, &self.window_tables, &record, &steps).map(|_| steps.spent())
            } else {
                let settle = &mut |batch: &Matches<'_>| scanner.add_batch(&mut self.page, batch);
                filter.next_batch(&mut pass.scan, &mut pass.unsettled, settle)
            };
            let Ok(spent) = spent else { return self.start_over() };

            time_slice.spend(spent);
            pass.steps += spent;
            self.size.bytes = S::bytes(&self.page);
            let rows_added = pass.scan.rows_read() - pass.unsettled.len();
            if self.size.bytes >= self.limit.bytes || pass.is_too_slow(rows_added) {
                return self.start_over();
            }
        }

        self.last_growth = self.size.bytes.saturating_sub(pass.bytes_before);
        self.finished += 1;
    }

    /// Drops the page, to read it again in scan order. None of the splits that it has read had a position, so
    /// no cursor is lost.
    fn start_over(&mut self) {
        self.use_scan_order();
        self.page = S::Page::default();
        self.size = PageSize::default();
        self.finished = 0;
        self.slices = 0;
    }

    /// Collects the rows of the next split that may satisfy the condition, until it ends or the time slice is
    /// over.
    fn collect(&mut self, mut pass: TablePass, time_slice: &StepBudget) -> Result<()> {
        let CompiledScan { scanner, schema, .. } = &*self.scan;
        let filter =
            self.filter.get_or_insert_with(|| BatchFilter::new(schema.as_ref(), scanner.condition(), None));

        while !pass.scan.is_finished() {
            if time_slice.is_exhausted() {
                self.open = Some(OpenSplit::Collecting(pass));
                return Ok(());
            }

            let spent =
                filter.next_batch(&mut pass.scan, &mut pass.unsettled, &mut |_| Ok(LaneMask::default()))?;
            time_slice.spend(spent);
            pass.steps += spent;

            // A slow condition must not delay the page without limit. The remaining rows are then collected
            // unfiltered, and tested when they are offered to the page, which can end after each.
            if pass.is_too_slow(pass.scan.rows_read()) {
                filter.disable();
            }
        }

        // If the first split has used up the page's time, the page would end after one row. A query whose
        // cursors are evicted would then scan the whole partition for each row.
        if self.finished == 0 {
            self.slices = 0;
        }

        match self.sort(pass.unsettled, time_slice) {
            Ok(sorted) => self.open = Some(sorted),
            Err(error) => self.failure = Some(error),
        }
        Ok(())
    }

    /// Sorts the candidates of the next split, and drops those up to its position. Fails if one of them may
    /// have a later schema than the scanner.
    fn sort(&self, rows: Vec<Record>, time_slice: &StepBudget) -> Result<OpenSplit> {
        if !self.scan.is_current(&self.grid) {
            return Err(altered());
        }

        time_slice.spend(OPEN_STEPS * rows.len() as u64);
        let position = self.splits[self.finished].from.as_ref().map(|from| &from.after);
        Ok(OpenSplit::Sorted { after: None, rest: ScanCursor::new(rows, position) })
    }

    /// Adds rows of the next split, at least one, until the page is full or the time slice is over.
    fn add_in_scan_order(&mut self, mut rest: ScanCursor, time_slice: &StepBudget) -> Result<()> {
        while let Some(record) = rest.next() {
            let steps = StepBudget::for_row();
            if let Some(size) = self.scan.offer(&mut self.page, &self.window_tables, &record, &steps)? {
                self.size = size;
            }
            time_slice.spend(steps.spent());
            if (self.is_full() || time_slice.is_exhausted()) && rest.remaining() > 0 {
                self.open = Some(OpenSplit::Sorted { after: Some(Key::from_packed(record.key())?), rest });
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
        if let Some(OpenSplit::Sorted { after: Some(after), rest: cursor }) = self.open {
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
