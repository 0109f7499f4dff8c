//! Queries: a `SELECT`, the stored rows that satisfy a condition, or their number.
//!
//! Each is a distributed scan. Each partition is read at its primary, page by page, and a `Scanner` turns the
//! rows into the page there. The next pages are read when the last has been taken.
//!
//! A point-in-time [`retrieval`] of features is such a scan too, whose pages are events.
//!
//! The [`history`] of a map with an archive is read from that archive, and so are its events for a retrieval.
//!
//! Two other reads also reach all partitions: a [`sample`] of recent rows, and the [`size`] of a map.

mod control;
mod count;
mod cursors;
mod distributed;
mod history;
mod key_scans;
mod keys;
mod lookup;
mod merge;
mod open;
mod page;
mod pinned;
mod prepare;
mod ranking;
mod retrieval;
mod running;
pub(crate) mod sample;
mod scanner;
mod select;
mod selection;
pub(crate) mod size;
mod slow;
mod sql;
pub mod sql_messages;
mod statement_cache;
mod task;
mod windows;

use std::sync::Arc;

use embergrid_catalog::{Action, supervisor::MemoryOwner};
use embergrid_client::wire::v1;
use embergrid_core::partition::MapView;
use embergrid_net::Net;
use embergrid_node::runtime::Grid;
use embergrid_types::Result;
use futures_util::stream::BoxStream;

pub(super) use self::key_scans::KeyScans;
pub(crate) use self::keys::complete_key;
use self::{
    count::Count,
    cursors::Cursors,
    distributed::DistributedScan,
    lookup::ReadColumns,
    open::OpenQueries,
    ranking::Candidates,
    scanner::CompiledScan,
    select::SelectScanner,
    selection::{RowScan, Selection, SelectionSpec},
    statement_cache::StatementCache,
};
pub use self::{
    selection::RowForm,
    sql::{RowLookup, SqlQuery, SqlResult},
};
use crate::{
    access::{Caller, audit::detail},
    peers::gather,
    service::Service,
    stream,
};

/// The state that all scans at a node share.
#[derive(Clone, Default)]
pub(crate) struct Scans {
    open: OpenQueries,
    cursors: Cursors,
    statements: StatementCache,
}

/// The bytes to aim at for all pages of a node, and again for all its cursors. Each is a quarter of the
/// memory that queries are guaranteed, so both fit even when the node's memory is full.
fn allowance(grid: &Grid) -> usize {
    grid.budget().floor(MemoryOwner::Queries) / 4
}

/// Registers the handlers by which other nodes read pages and lookups, and list and cancel queries.
pub(crate) fn serve(grid: &Grid, net: &Net, scans: &Scans) {
    control::serve(net, &scans.open);
    gather::serve::<ReadColumns>(grid, net);
    page::serve::<Selection>(grid, net, scans);
    page::serve::<Count>(grid, net, scans);
    retrieval::serve(grid, net, scans);
    page::serve::<SelectScanner>(grid, net, scans);
    page::serve::<Candidates>(grid, net, scans);
}

/// The parameters of [`Service::query`].
#[derive(Clone, Debug)]
pub struct Query {
    /// The map to scan.
    pub map: Arc<MapView>,
    /// A SQL condition; all rows if it is blank.
    pub condition: String,
    /// The maximum number of rows.
    pub limit: u64,
    /// The form of the rows.
    pub form: RowForm,
}

impl Service {
    /// Streams pages of rows, in no order. One page is read ahead of the stream; the result is no snapshot.
    ///
    /// # Errors
    /// `invalid` if the condition does not compile. The stream ends with an error if a partition is lost,
    /// memory or time runs out, the caller's token is revoked, or the node shuts down.
    pub fn query(&self, caller: &Caller, query: Query) -> Result<BoxStream<'static, Result<v1::QueryReply>>> {
        self.stream_rows(caller, "Grid/Query", query)
    }

    /// Like [`query`](Self::query), for a client that then removes the rows by their keys. It is audited as a
    /// removal, because removals by key leave no record of their own.
    pub async fn query_for_removal(
        &self,
        caller: &Caller,
        query: Query,
    ) -> Result<BoxStream<'static, Result<v1::QueryReply>>> {
        caller.check("remove_where", Action::Write(&query.map.map.name))?;
        let rows = self.stream_rows(caller, "remove_where", query)?;

        // A crash must not keep the removals and lose their record.
        caller.flush_audit().await;
        Ok(rows)
    }

    fn stream_rows(
        &self,
        caller: &Caller,
        call: &'static str,
        query: Query,
    ) -> Result<BoxStream<'static, Result<v1::QueryReply>>> {
        let mut scan = self.scan(caller, query.clone())?;
        caller.note_scan(call, &query.map.map.name, || detail::rows(Some(&query.condition)));

        let pages = task::spawn(self.limits, caller.clone(), |client| async move {
            client
                .serve(scan.pages.running(), async {
                    while let Ok(slot) = client.pages.reserve().await
                        && let Some(page) = scan.next().await?
                    {
                        slot.send(page);
                    }
                    Ok(())
                })
                .await
        });
        Ok(stream::until(pages, caller.clone().ended()))
    }

    /// Whether any row meets a condition.
    pub(crate) async fn has_match(
        &self,
        caller: &Caller,
        map: Arc<MapView>,
        condition: String,
    ) -> Result<bool> {
        let mut scan = self.scan(caller, Query { map, condition, limit: 1, form: RowForm::Keys })?;
        while let Some(page) = scan.next().await? {
            if !page.rows.is_empty() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn scan(&self, caller: &Caller, Query { map, condition, limit, form }: Query) -> Result<RowScan> {
        caller.check("Grid/Query", Action::Read(&map.map.name))?;
        let spec = SelectionSpec { condition, now: self.grid.cluster_time(), form };
        let compiled = CompiledScan::compile(self.node(), map.map.id, spec)?;
        Ok(RowScan { pages: DistributedScan::new(self, caller, compiled)?, limit })
    }
}
