//! gRPC service `Grid`: reading and writing rows.

use tonic::{Request, Streaming, codegen::BoxStream};

use super::{frames, predict, query, response::Reply, session, subscription, topology};
use crate::server::{
    forget,
    pipeline::unscored,
    receive::Reserver,
    rows::{self, named_scores},
    service::Service,
    size,
};
use embergrid_base::types::{Error, Result};
use embergrid_client::wire::{
    ClientFrame,
    v1::{self, forget_request::Entities, grid_server::Grid},
};
use embergrid_core::{partition::MapView, store::Record};

#[tonic::async_trait]
impl Grid for Service {
    type SessionStream = session::Session;
    type QueryStream = BoxStream<v1::QueryReply>;
    type SubscribeStream = BoxStream<v1::SubscribeReply>;
    type WatchTopologyStream = BoxStream<v1::Topology>;

    async fn session(&self, request: Request<Streaming<ClientFrame>>) -> Reply<Self::SessionStream> {
        let reserver = Reserver::new(self.grid.receive_budget().clone(), request.extensions());
        let frames = frames::read(request.extensions(), reserver.clone(), self.limits.frame_bytes);
        self.respond(request, async |_, caller| session::open(self.clone(), caller, frames, reserver).await)
            .await
    }

    async fn put(&self, request: Request<v1::PutRequest>) -> Reply<v1::PutReply> {
        self.respond(request, async |request, caller| {
            let map = self.map(&request.map)?;
            let put = v1::PutOp {
                value: rows::value(&map, request.row)?,
                mode: request.mode,
                expected_version: request.expected_version,
                want_old: true,
                ttl_ms: request.ttl_ms,
                ..Default::default()
            };
            let key = rows::key(request.key)?;
            let outcome = self.put(&caller, &map, &key, put, request.deadline_ms).await?;
            let scores = outcome.record.as_ref().map(|record| named_scores(&map, record)).transpose()?;
            Ok(v1::PutReply {
                skipped: !outcome.applied,
                version: outcome.version.map_or(0, |version| version.0),
                old: old(&map, outcome.old.as_ref())?,
                scores: scores.unwrap_or_default(),
                unscored: outcome.record.as_ref().map(|record| unscored(&map, record)).unwrap_or_default(),
                too_late: outcome.too_late,
                overwrote: outcome.overwrote,
            })
        })
        .await
    }

    async fn get(&self, request: Request<v1::GetRequest>) -> Reply<v1::GetReply> {
        self.respond(request, async |request, caller| {
            let map = self.map(&request.map)?;
            let record = self.get(&caller, &map, &rows::key(request.key)?).await?;
            Ok(v1::GetReply { row: Some(rows::view(&map, &record)?) })
        })
        .await
    }

    async fn remove(&self, request: Request<v1::RemoveRequest>) -> Reply<v1::RemoveReply> {
        self.respond(request, async |request, caller| {
            let map = self.map(&request.map)?;
            let (key, expected) = (rows::key(request.key)?, request.expected_version);
            let outcome = self.remove(&caller, &map, &key, expected, request.deadline_ms).await?;
            let old = old(&map, outcome.old.as_ref())?;
            Ok(v1::RemoveReply { skipped: !outcome.applied, old })
        })
        .await
    }

    async fn execute(&self, request: Request<v1::ExecuteRequest>) -> Reply<v1::ExecuteReply> {
        self.respond(request, async |request, caller| {
            let map = self.map(&request.map)?;
            let key = rows::key(request.key)?;
            let outcome = self.execute(&caller, &map, &key, request.update, request.deadline_ms).await?;
            let record = outcome.record.ok_or_else(|| Error::internal("the update gave no row"))?;
            Ok(v1::ExecuteReply { row: Some(rows::view(&map, &record)?) })
        })
        .await
    }

    async fn query(&self, request: Request<v1::QueryRequest>) -> Reply<Self::QueryStream> {
        let timeout = query::timeout(request.metadata());
        self.respond(request, async |request, caller| query::open(self, caller, request, timeout)).await
    }

    async fn size(&self, request: Request<v1::SizeRequest>) -> Reply<v1::SizeReply> {
        self.respond(request, async |request, _| {
            let map = self.map(&request.map)?;
            Ok(v1::SizeReply { size: size::size(&self.grid, map.map.id).await? })
        })
        .await
    }

    async fn forget(&self, request: Request<v1::ForgetRequest>) -> Reply<v1::ForgetReply> {
        self.respond(request, async |request, _| {
            let map = &self.map(&request.map)?.map;
            let forgotten = match request.entities {
                Some(Entities::Entity(entity)) => forget::entity(&self.grid, map, &entity).await?,
                Some(Entities::IdleMs(idle_ms)) => forget::idle(&self.grid, map, idle_ms).await?,
                None => return Err(Error::invalid("the request has neither `entity` nor `idle_ms`")),
            };
            Ok(v1::ForgetReply { forgotten })
        })
        .await
    }

    async fn subscribe(&self, request: Request<v1::SubscribeRequest>) -> Reply<Self::SubscribeStream> {
        self.respond(request, async |request, caller| subscription::open(self, caller, request)).await
    }

    async fn predict(&self, request: Request<v1::PredictRequest>) -> Reply<v1::PredictReply> {
        self.respond(request, async |request, _| predict::answer(&self.grid, request).await).await
    }

    async fn watch_topology(
        &self,
        request: Request<v1::WatchTopologyRequest>,
    ) -> Reply<Self::WatchTopologyStream> {
        self.respond(request, async |_, caller| Ok(topology::watch(self, caller))).await
    }
}

fn old(map: &MapView, old: Option<&Record>) -> Result<Option<v1::RowView>> {
    old.map(|record| rows::view(map, record)).transpose()
}
