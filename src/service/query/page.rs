//! Reads pages from the partitions that this node leads, for local and remote queries.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{
    Scans,
    cursors::CursorId,
    memory::MemoryShare,
    scanner::{CompiledScan, PageSize, Scanner},
};
use crate::{offload::always_offload, turn::Turns};
use embergrid_base::types::{CatalogVersion, Error, Key, MapId, PartitionId, Result};
use embergrid_core::{expr::StepBudget, query::ScanCursor};
use embergrid_net::{Call, Net};
use embergrid_node::runtime::Grid;

/// The maximum number of scheduler turns for one page. A remote node notices only between pages that the
/// client has gone.
const PAGE_TURNS: usize = 10;
/// The cost of opening a cursor, in steps: once, and for each row.
const OPEN_STEPS: u64 = 100;
/// The most rows of a cursor that is opened within a turn. A larger one is opened on another thread.
const INLINE_ROWS: usize = 8_192;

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
    /// The rest of the partition, if the node still has it.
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
    let (grid, scans) = (grid.downgrade(), scans.clone());
    net.answer(move |_, request: PageRequest<S>| {
        let (grid, scans) = (grid.upgrade(), scans.clone());
        async move {
            let grid = grid?;
            grid.adopt(request.catalog).await?;
            let scan = Arc::new(CompiledScan::<S>::compile(&grid, request.map, request.spec)?);
            read(&grid, &scans, &scan, request.limit, &request.splits).await
        }
    });
}

/// Reads splits in their order, until the page is full. Fails if the scanner does.
pub(super) async fn read<S: Scanner>(
    grid: &Grid,
    scans: &Scans,
    scan: &Arc<CompiledScan<S>>,
    limit: PageSize,
    splits: &[Split],
) -> Result<(S::Page, Progress)> {
    let memory = scan.scanner.is_blocking().then(|| scans.memory.share(grid));
    let (page, size, turns) = (S::Page::default(), PageSize::default(), Turns::begin().await);
    let mut reader = PageReader { grid, scans, scan, limit, page, size, memory, turns };
    let mut progress = Progress { finished: 0, next: None };
    for split in splits {
        progress.next = match reader.open(split).await {
            Ok(cursor) => reader.fill(cursor).await?.map(Stop::Full),
            Err(error) => Some(Stop::Failed(error)),
        };
        progress.finished += usize::from(progress.next.is_none());
        if progress.next.is_some() || reader.is_full() {
            break;
        }
    }
    Ok((reader.page, progress))
}

/// A page that is being filled.
struct PageReader<'a, S: Scanner> {
    grid: &'a Grid,
    scans: &'a Scans,
    scan: &'a Arc<CompiledScan<S>>,
    limit: PageSize,
    page: S::Page,
    size: PageSize,
    memory: Option<MemoryShare>,
    turns: Turns,
}

impl<S: Scanner> PageReader<'_, S> {
    fn is_full(&self) -> bool {
        self.size.bytes >= self.limit.bytes
            || self.size.rows >= self.limit.rows
            || self.turns.count() > PAGE_TURNS
    }

    async fn open(&mut self, split: &Split) -> Result<ScanCursor> {
        if let Some(cursor) = split.from.as_ref().and_then(|from| self.scans.cursors.take(from.cursor?)) {
            return Ok(cursor);
        }
        if let Some(cursor) = open(self.grid, self.scan, split, INLINE_ROWS)? {
            self.turns.spend(OPEN_STEPS * (1 + cursor.remaining() as u64)).await;
            return Ok(cursor);
        }
        let (grid, scan, split) = (self.grid.clone(), self.scan.clone(), split.clone());
        let opened =
            self.turns.wait_for(always_offload(move || open(&grid, &scan, &split, usize::MAX))).await?;
        opened.ok_or_else(|| Error::internal("a partition has more rows than can be counted"))
    }

    /// Adds the rows of a cursor. Returns the position if the page is full before their end.
    async fn fill(&mut self, mut cursor: ScanCursor) -> Result<Option<Resume>> {
        while let Some(record) = cursor.next() {
            let steps = StepBudget::for_row();
            self.size = self.scan.scanner.add(&mut self.page, &record, &steps)?;
            if let Some(memory) = &mut self.memory {
                memory.grow_to(self.size.bytes)?;
            }
            self.turns.spend(steps.spent()).await;
            if self.is_full() && cursor.remaining() > 0 {
                let cursor = (self.size.rows < self.limit.rows).then(|| self.scans.cursors.keep(cursor));
                return Ok(Some(Resume { after: Key::from_packed(record.key())?, cursor }));
            }
        }
        Ok(None)
    }
}

/// Opens a cursor on the candidate rows of a split; `None` if there are more than `max_rows`.
fn open<S: Scanner>(
    grid: &Grid,
    scan: &CompiledScan<S>,
    split: &Split,
    max_rows: usize,
) -> Result<Option<ScanCursor>> {
    let rows = grid
        .read_table(scan.map, split.partition, |table| scan.access.read(split.partition, table, max_rows))?;
    if !scan.is_current(grid) {
        // The retry compiles the scan again.
        return Err(Error::unavailable("the map was altered while it was read").hint("run the query again"));
    }
    Ok(rows.map(|rows| ScanCursor::new(rows, split.from.as_ref().map(|from| &from.after))))
}
