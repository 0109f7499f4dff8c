//! Reads pages of rows from the partitions that this node leads, for local and remote queries.

use prost::Message;
use serde::{Deserialize, Serialize};

use super::{RowForm, Selection};
use crate::{
    pipeline::no_map,
    scan::{Order, PartitionScan, ScanPosition},
    turn::Turns,
};
use embergrid_base::types::{CatalogVersion, Error, MapId, PartitionId, Result, Timestamp};
use embergrid_client::wire::v1;
use embergrid_core::expr::StepBudget;
use embergrid_net::{Call, Net, Raw};
use embergrid_node::runtime::Grid;

/// The maximum number of scheduler turns for one page. A remote node notices only between pages that the
/// client has gone.
const PAGE_TURNS: usize = 10;
/// The cost of encoding one byte of a selected row, in steps.
const ENCODE_STEPS: u64 = 4;
/// The cost of reading a shard, in steps. Even an empty shard takes time.
const SHARD_STEPS: u64 = 100;

/// The size limits of a page.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct PageSize {
    /// The maximum number of rows.
    pub(super) rows: u64,
    /// The approximate maximum number of bytes.
    pub(super) bytes: usize,
}

/// A request to another node for the next rows of partitions that it leads, in the given order.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct PageRequest {
    /// The catalog version that the sender knows.
    pub(super) catalog: CatalogVersion,
    pub(super) map: MapId,
    pub(super) condition: String,
    pub(super) now: Timestamp,
    pub(super) form: RowForm,
    pub(super) size: PageSize,
    pub(super) partitions: Vec<PartitionId>,
    /// The resume position in the first partition; `None` starts at its beginning.
    pub(super) from: Option<ScanPosition>,
}

impl Call for PageRequest {
    const NAME: &'static str = "server.query";
    /// The rows are a [`v1::QueryReply`].
    type Answer = (Raw, Progress<ScanPosition>);
}

/// The progress of a page through its partitions.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Progress<P> {
    /// The number of partitions that were read to their end.
    pub(super) finished: usize,
    /// The resume position in the next partition; `None` if it was not started, or cannot be read here.
    pub(super) next: Option<P>,
    /// Whether the page has rows of that partition.
    pub(super) has_rows: bool,
    /// The error, if that partition cannot be read here.
    pub(super) error: Option<Error>,
}

impl<P> Progress<P> {
    /// Converts the resume position to another type.
    pub(super) fn try_map<Q>(self, form: impl FnOnce(P) -> Result<Q>) -> Result<Progress<Q>> {
        let Progress { finished, next, has_rows, error } = self;
        Ok(Progress { finished, next: next.map(form).transpose()?, has_rows, error })
    }
}

/// A page that is being filled.
struct Page {
    size: PageSize,
    reply: v1::QueryReply,
    bytes: usize,
}

/// Registers the handler for page requests from other nodes.
pub(crate) fn serve(grid: &Grid, net: &Net) {
    let grid = grid.downgrade();
    net.answer(move |_, request: PageRequest| {
        let grid = grid.upgrade();
        async move { answer(&grid?, request).await }
    });
}

async fn answer(grid: &Grid, request: PageRequest) -> Result<(Raw, Progress<ScanPosition>)> {
    grid.adopt(request.catalog).await?;
    let map = grid.view().maps.get(&request.map).cloned().ok_or_else(|| no_map(grid, request.map))?;
    let selection = Selection::new(map, request.condition, request.now, request.form)?;
    let scan = match (request.from, request.partitions.first()) {
        (Some(position), Some(first)) => match PartitionScan::resume(grid, request.map, *first, &position) {
            Ok(scan) => Some(scan),
            Err(error) => {
                let progress = Progress { finished: 0, next: None, has_rows: false, error: Some(error) };
                return Ok((Raw::default(), progress));
            }
        },
        _ => None,
    };
    let (reply, progress) =
        read(grid, &selection, request.size, &request.partitions, scan, Order::ByKey).await;
    Ok((Raw(reply.encode_to_vec().into()), progress.try_map(|scan| scan.position())?))
}

/// Reads partitions that this node leads, in their order, until the page is full. `scan` continues the first of them.
pub(super) async fn read(
    grid: &Grid,
    selection: &Selection,
    size: PageSize,
    partitions: &[PartitionId],
    mut scan: Option<PartitionScan>,
    order: Order,
) -> (v1::QueryReply, Progress<PartitionScan>) {
    let mut page = Page { size, reply: v1::QueryReply::default(), bytes: 0 };
    let mut progress = Progress { finished: 0, next: None, has_rows: false, error: None };
    let mut turns = Turns::begin().await;
    for partition in partitions {
        if page.is_full(&turns) {
            break;
        }
        let rows_before = page.reply.rows.len();
        let mut scan = scan.take().unwrap_or_else(|| PartitionScan::begin(*partition, order));
        match page.fill(grid, selection, &mut scan, &mut turns).await {
            Ok(true) => {
                progress.finished += 1;
                continue;
            }
            Ok(false) => progress.next = Some(scan),
            Err(error) => {
                // The partition moved between two shards. Discard its rows, so that it can be read again at
                // its new primary.
                page.reply.rows.truncate(rows_before);
                progress.error = Some(error);
            }
        }
        progress.has_rows = page.reply.rows.len() > rows_before;
        break;
    }
    (page.reply, progress)
}

impl Page {
    fn is_full(&self, turns: &Turns) -> bool {
        self.bytes >= self.size.bytes
            || turns.count() > PAGE_TURNS
            || self.reply.rows.len() as u64 >= self.size.rows
    }

    /// Reads a partition into the page. Returns true at the end of the partition, or false if the page fills first.
    async fn fill(
        &mut self,
        grid: &Grid,
        selection: &Selection,
        scan: &mut PartitionScan,
        turns: &mut Turns,
    ) -> Result<bool> {
        loop {
            while let Some(record) = scan.next_record() {
                let steps = StepBudget::for_row();
                if let Some(row) = selection.row(record, &steps)? {
                    let bytes = row.encoded_len();
                    steps.spend(ENCODE_STEPS * bytes as u64);
                    self.bytes += bytes;
                    self.reply.rows.push(row);
                }
                turns.spend(steps.spent()).await;
                if self.is_full(turns) && !scan.is_over() {
                    return Ok(false);
                }
            }
            turns.spend(SHARD_STEPS).await;
            if !scan.next_shard(grid, selection.map.map.id)? {
                return Ok(true);
            }
        }
    }
}
