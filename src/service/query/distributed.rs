//! Distributed scan: runs a query over all partitions.

use std::collections::VecDeque;

use prost::Message;

use super::{
    open::OpenQuery,
    page::{self, PageRequest, PageSize, Progress},
    selection::Selection,
};
use crate::{
    gather::RETRY_FOR,
    peers::CALL_TIMEOUT,
    scan::{Order, PartitionScan, ScanPosition},
};
use embergrid_base::types::{Error, NodeId, PartitionId, Result};
use embergrid_client::wire::v1;
use embergrid_node::runtime::{FanOut, Grid};

/// Reads all partitions, one node after another.
///
/// Each partition is read completely at one replica. If that fails, it is read again at its new primary,
/// unless some of its rows were already returned: then the query fails. So no row is returned twice, and none
/// is omitted.
pub(crate) struct DistributedScan {
    grid: Grid,
    selection: Selection,
    /// The number of rows that may still be returned.
    limit: u64,
    open: OpenQuery,
    fan_out: FanOut,
    nodes: VecDeque<NodeScan>,
}

/// The partitions that are read at one node.
struct NodeScan {
    node: NodeId,
    partitions: VecDeque<PartitionId>,
    /// The resume position in the first partition.
    resume: Option<Resume>,
    /// Whether any rows of the first partition were returned.
    has_returned_rows: bool,
}

/// The rows of a page, and the progress that it made.
type Page = (v1::QueryReply, Progress<Resume>);

/// The resume position in a partly read partition, on this node or on another.
enum Resume {
    Here(PartitionScan),
    There(ScanPosition),
}

impl Resume {
    fn scan(self) -> Option<PartitionScan> {
        if let Resume::Here(scan) = self { Some(scan) } else { None }
    }

    fn position(self) -> Option<ScanPosition> {
        if let Resume::There(position) = self { Some(position) } else { None }
    }
}

impl DistributedScan {
    pub(crate) fn new(grid: Grid, selection: Selection, limit: u64, open: OpenQuery) -> Result<Self> {
        let fan_out = FanOut::new(grid.partitions(), RETRY_FOR);
        let mut scan = DistributedScan { grid, selection, limit, open, fan_out, nodes: VecDeque::new() };
        scan.assign()?;
        Ok(scan)
    }

    /// Returns the next rows, or `None` at the end.
    pub(crate) async fn next(&mut self) -> Result<Option<v1::QueryReply>> {
        while self.limit > 0 {
            let Some(scan) = self.nodes.front_mut() else {
                let Some(due_us) = self.fan_out.next_due_us() else { return Ok(None) };
                self.grid.sleep_until(due_us).await;
                self.assign()?;
                continue;
            };
            if scan.partitions.is_empty() {
                self.nodes.pop_front();
                continue;
            }
            let mut reply = self.read_page().await?;
            reply.rows.truncate(usize::try_from(self.limit).unwrap_or(usize::MAX));
            if !reply.rows.is_empty() {
                self.limit -= reply.rows.len() as u64;
                return Ok(Some(reply));
            }
        }
        Ok(None)
    }

    fn assign(&mut self) -> Result<()> {
        let assigned = self.fan_out.assign(&self.grid.primaries(), self.grid.mono_us())?;
        self.nodes.extend(assigned.into_iter().map(|(node, partitions)| NodeScan {
            node,
            partitions: partitions.into(),
            resume: None,
            has_returned_rows: false,
        }));
        Ok(())
    }

    /// Reads the next page at the first node.
    async fn read_page(&mut self) -> Result<v1::QueryReply> {
        let Some(scan) = self.nodes.front_mut() else { return Ok(v1::QueryReply::default()) };
        let (node, resume) = (scan.node, scan.resume.take());
        let partitions: Vec<PartitionId> = scan.partitions.iter().copied().collect();
        let page = match node == self.grid.me() {
            true => self.read_here(&partitions, resume).await,
            false => self.read_there(node, &partitions, resume).await,
        };
        match page {
            Ok((reply, progress)) => {
                self.advance(progress)?;
                Ok(reply)
            }
            Err(error) => {
                for partition in partitions {
                    self.retry(partition, error.clone())?;
                }
                Ok(v1::QueryReply::default())
            }
        }
    }

    fn page_size(&self) -> PageSize {
        PageSize { rows: self.limit, bytes: self.open.page_bytes() }
    }

    async fn read_here(&self, partitions: &[PartitionId], resume: Option<Resume>) -> Result<Page> {
        let scan = resume.and_then(Resume::scan);
        let (reply, progress) =
            page::read(&self.grid, &self.selection, self.page_size(), partitions, scan, Order::Any).await;
        Ok((reply, progress.try_map(|scan| Ok(Resume::Here(scan)))?))
    }

    async fn read_there(
        &self,
        node: NodeId,
        partitions: &[PartitionId],
        resume: Option<Resume>,
    ) -> Result<Page> {
        let request = PageRequest {
            catalog: self.grid.view().version,
            map: self.selection.map.map.id,
            condition: self.selection.condition.clone(),
            now: self.selection.now,
            form: self.selection.form,
            size: self.page_size(),
            partitions: partitions.to_vec(),
            from: resume.and_then(Resume::position),
        };
        let (reply, progress) = self.grid.call_node(node, &request, CALL_TIMEOUT).await?;
        let reply = v1::QueryReply::decode(reply.0).ok();
        let moves_on = progress.finished > 0 || progress.next.is_some() || progress.error.is_some();
        match reply.filter(|_| moves_on && progress.finished <= partitions.len()) {
            Some(reply) => Ok((reply, progress.try_map(|position| Ok(Resume::There(position)))?)),
            None => Err(Error::internal(format!("a page from node {node} is malformed"))),
        }
    }

    /// Records the progress of a page in the first node's partitions.
    fn advance(&mut self, progress: Progress<Resume>) -> Result<()> {
        let Some(scan) = self.nodes.front_mut() else { return Ok(()) };
        if progress.finished > 0 {
            scan.partitions.drain(..progress.finished);
            scan.has_returned_rows = false;
        }
        scan.resume = progress.next;
        scan.has_returned_rows |= progress.has_rows;
        match (progress.error, scan.partitions.front().copied()) {
            (Some(error), Some(partition)) => self.retry(partition, error),
            _ => Ok(()),
        }
    }

    /// Schedules the first node's first partition to be read again. Fails if some of its rows were already returned.
    fn retry(&mut self, partition: PartitionId, error: Error) -> Result<()> {
        self.fan_out.retry(partition, error, self.grid.mono_us(), fastrand::u64(..))?;
        let Some(scan) = self.nodes.front_mut() else { return Ok(()) };
        scan.partitions.pop_front();
        if std::mem::take(&mut scan.has_returned_rows) {
            return Err(Error::unavailable(format!(
                "partition {partition} has moved while its rows were read"
            ))
            .hint("run the query again"));
        }
        Ok(())
    }
}
