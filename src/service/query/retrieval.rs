//! Runs a point-in-time [`Retrieval`] at the node that was asked.
//!
//! It is a distributed scan whose pages are events. So it continues through a failover, and
//! operators list and cancel it like any query. The events are folded here, as background work. If the map
//! has an archive, this node reads the events from there instead.

use std::sync::Arc;

use embergrid_api::report::query::QueryKind;
use embergrid_catalog::{Action, supervisor::MemoryOwner};
use embergrid_client::wire::v1;
use embergrid_core::{
    job::{Retrieval, RetrievalPage, RetrievalQuery, RetrievalRequest, RetrievalScan, RetrievedBatch},
    partition::{Barrier, JobWork, MapView, WorkReply},
    store::Record,
};
use embergrid_definitions::{
    expr::{Predicate, StepBudget},
    rolling::Horizons,
};
use embergrid_net::Net;
use embergrid_node::runtime::Grid;
use embergrid_types::{MapId, PartitionId, Result};
use futures_util::{
    FutureExt, StreamExt,
    stream::{BoxStream, iter},
};
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc;

use super::{
    Scans,
    distributed::DistributedScan,
    history::with_progress,
    page,
    scanner::{CompiledScan, LocalNode, PageSize, Scanner},
    task,
};
use crate::{
    access::Caller,
    peers::gather::{self, PartitionRequest, Parts, gather},
    service::Service,
    stream,
};

/// The name of the call in the audit log.
const CALL: &str = "Grid/RetrieveFeatures";
/// The memory of a pair of the request, apart from the text of its entity.
const PAIR_BYTES: usize = 48;
/// The memory of the batches of results on their way to the client.
const RESULT_BYTES: usize = 1 << 20;
/// The partitions of a node that are asked for their horizons at the same time.
const PARALLEL: usize = 16;

type Reply = v1::RetrieveFeaturesReply;

impl Service {
    /// Streams the features that entities had at given times. The first reply describes the result. The
    /// others have the values of each pair once, in no order. Dropping the stream cancels the work.
    ///
    /// # Errors
    /// `invalid` if the map lacks the entity or a feature, or a time is in the future. The stream ends with
    /// `invalid` if an entity is malformed or the times need the option `history`, and with the errors of a
    /// [query](Self::query).
    pub fn retrieve_features(
        &self,
        caller: &Caller,
        request: v1::RetrieveFeaturesRequest,
    ) -> Result<BoxStream<'static, Result<Reply>>> {
        caller.check(CALL, Action::Read(&request.map))?;
        let map = self.latest(&self.map(&request.map)?);
        self.check_identity(&map, request.expected)?;

        let pairs = request.entities.len();
        let text_bytes: usize = request.entities.iter().map(String::len).sum();
        let base_bytes = pairs * PAIR_BYTES + text_bytes + RESULT_BYTES;
        let memory = self.grid.budget().reservation(MemoryOwner::Queries, caller.tenant());
        memory.grow_to(base_bytes)?;

        let request = RetrievalRequest {
            entity: request.entity_name,
            features: request.features,
            is_history: request.history,
            entities: request.entities,
            times_ms: request.times_ms,
        };
        let now = self.grid.cluster_time().known()?;
        let budget = self.sort_budget();
        let sort_memory = self.grid.budget().reservation(MemoryOwner::Queries, caller.tenant());
        let retrieval = Retrieval::new(&map, request, now, budget, self.grid.scratch(Some(sort_memory)))?;

        let first = Reply {
            columns: retrieval.columns().iter().map(Into::into).collect(),
            entity: Some(retrieval.entity().into()),
            time_column: retrieval.time_column().to_owned(),
            ..Reply::default()
        };
        if pairs == 0 {
            return Ok(iter([Ok(first)]).boxed());
        }
        caller.note_scan(CALL, &map.map.name, || format!("{pairs} pairs of `{}`", retrieval.entity().name));

        let service = self.clone();
        let owner = caller.clone();
        let batches = task::spawn(self.limits, caller.clone(), |client| async move {
            let grid = service.grid.clone();
            let _request_memory = memory;
            let work = retrieve(service, owner, retrieval, client.pages.clone()).boxed();
            client.while_wanted(async { grid.run_in_background(work).await? }).await
        });
        Ok(stream::until(iter([Ok(first)]).chain(batches), caller.clone().ended()))
    }
}

/// Scans the map, and sends the features of the pairs.
async fn retrieve(
    service: Service,
    caller: Caller,
    mut retrieval: Retrieval,
    replies: mpsc::Sender<Reply>,
) -> Result<()> {
    let query = retrieval.add_reads().await?;
    let send = |RetrievedBatch { pairs, values, incomplete, delayed }| {
        let reply = Reply { pairs, values: values.into(), incomplete, delayed, ..Reply::default() };
        task::unless_stalled(replies.send(reply))
    };

    let map = query.map;
    let (sources, progress) = service.grid.sources(caller.tenant());
    if let Some(view) = sources.view.maps.get(&map)
        && view.map.archive.is_some()
    {
        let open = service.open_archive_query(&caller, &view.map.name, QueryKind::Features, "");
        let reply = |progress| Reply { progress: Some(progress), ..Reply::default() };
        let work = async {
            let reading = retrieval.add_archive(&sources, &query);
            let horizons = with_progress(reading, progress, &replies, reply).await?;
            retrieval.fold(&horizons, send).await
        };
        return open.running.unless_cancelled(work).await;
    }

    let compiled = CompiledScan::<EventScanner>::compile(service.node(), map, query)?;
    let mut scan = DistributedScan::new(&service, &caller, compiled)?;
    while let Some(page) = scan.next(u64::MAX).await? {
        retrieval.add_page(page).await?;
    }

    // The horizons are read after the rows, so that they cover those that have expired meanwhile.
    let mut horizons = Horizons::default();
    let grid = &service.grid;
    gather(grid, &ReadHorizons(map), grid.partitions(), |_, part| horizons.merge(&part)).await?;

    scan.running().unless_cancelled(retrieval.fold(&horizons, send)).await
}

/// Registers the handlers by which other nodes read events and horizons.
pub(super) fn serve(grid: &Grid, net: &Net, scans: &Scans) {
    page::serve::<EventScanner>(grid, net, scans);
    gather::serve::<ReadHorizons>(grid, net);
}

/// Turns rows into the events that a retrieval needs.
struct EventScanner {
    map: Arc<MapView>,
    scan: RetrievalScan,
}

impl Scanner for EventScanner {
    const NAME: &'static str = "server.retrieve_features";
    const KIND: QueryKind = QueryKind::Features;
    type Spec = RetrievalQuery;
    type Page = RetrievalPage;

    fn compile(_: LocalNode<'_>, map: &Arc<MapView>, query: &RetrievalQuery) -> Result<Self> {
        Ok(EventScanner { map: map.clone(), scan: query.compile(map)? })
    }

    fn condition(&self) -> Option<&Predicate> {
        None
    }

    fn is_blocking(&self) -> bool {
        true
    }

    fn text(_: &RetrievalQuery) -> &str {
        ""
    }

    fn compile_bytes(query: &RetrievalQuery) -> usize {
        query.bytes()
    }

    fn plan_bytes(&self, query: &RetrievalQuery) -> usize {
        2 * query.bytes()
    }

    fn bytes(page: &RetrievalPage) -> usize {
        page.bytes()
    }

    fn add(&self, page: &mut RetrievalPage, record: &Record, steps: &StepBudget) -> Result<PageSize> {
        self.scan.add(&self.map, page, record, steps)?;
        Ok(PageSize { rows: 0, bytes: page.bytes() })
    }
}

/// Asks each partition for the *horizons* of a map: the latest event times among its expired rows.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct ReadHorizons(MapId);

impl PartitionRequest for ReadHorizons {
    const NAME: &'static str = "server.read_horizons";
    type Part = Horizons;

    async fn answer(&self, grid: &Grid, partitions: Vec<PartitionId>) -> Parts<Horizons> {
        let part = |partition| async move {
            let reply = grid.submit_work(self.0, partition, JobWork::Barrier(Barrier::Horizons)).await;
            let horizons = match reply {
                Ok(WorkReply::Horizons(horizons)) => Ok(horizons),
                Ok(other) => Err(other.unexpected()),
                Err(error) => Err(error),
            };
            (partition, horizons)
        };
        iter(partitions).map(part).buffer_unordered(PARALLEL).collect().await
    }
}
