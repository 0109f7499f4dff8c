//! The gRPC service `Grid`: reading and writing rows.
//!
//! [`methods`] lists the calls. Each has a thin method on the [`Adapter`], which takes the authenticated
//! caller from the request, and turns an error into a status. The functions below them, and the sibling
//! modules, check the caller's grant (permission) and translate between the protobuf messages and the
//! [`Service`].
//!
//! The adapter takes a request with `accept_keyed` if it may have an idempotency key, with `accept_read` if
//! it ignores one, and with `accept` if it rejects one.

use std::sync::Arc;

use embergrid_catalog::Action;
use embergrid_client::wire::{
    ClientFrame, to_status,
    v1::{self, forget_request::Entities},
};
use embergrid_core::{
    partition::{MapView, Outcome},
    store::Record,
};
use embergrid_service::{
    Caller, IdempotencyKey, Reserver, Service, Session, WriteOptions, bind_encoded,
    rows::{self, named_scores, unscored},
};
use embergrid_types::{Error, Result};
use futures_util::{TryStreamExt, stream::MapErr};
use tonic::{Request, Status, Streaming, codegen::BoxStream};

use super::{
    batch, explain, frames,
    methods::Methods,
    predict, query,
    response::{Adapter, Reply, accept, accept_keyed, accept_read},
    streaming, subscription,
};
use crate::connections::Connection;

pub(super) fn methods() -> Methods {
    Methods::new("embergrid.v1.Grid", &[])
        .streaming("Session", |adapter, request| Box::pin(adapter.session(request)))
        .hot_unary("Put", |adapter, request| Box::pin(adapter.put(request)))
        .hot_unary("Get", |adapter, request| Box::pin(adapter.get(request)))
        .unary("Remove", |adapter, request| Box::pin(adapter.remove(request)))
        .unary("Execute", |adapter, request| Box::pin(adapter.execute(request)))
        .unary("Invoke", |adapter, request| Box::pin(adapter.invoke(request)))
        .unary("PutAll", |adapter, request| Box::pin(adapter.put_all(request)))
        .unary("GetAll", |adapter, request| Box::pin(adapter.get_all(request)))
        .unary("RemoveAll", |adapter, request| Box::pin(adapter.remove_all(request)))
        .unary("ExecuteAll", |adapter, request| Box::pin(adapter.execute_all(request)))
        .unary("InvokeAll", |adapter, request| Box::pin(adapter.invoke_all(request)))
        .unary("GetFeatures", |adapter, request| Box::pin(adapter.get_features(request)))
        .server_streaming("RetrieveFeatures", |adapter, request| Box::pin(adapter.retrieve_features(request)))
        .server_streaming("Query", |adapter, request| Box::pin(adapter.query(request)))
        .server_streaming("Sql", |adapter, request| Box::pin(adapter.sql(request)))
        .unary("Size", |adapter, request| Box::pin(adapter.size(request)))
        .unary("Forget", |adapter, request| Box::pin(adapter.forget(request)))
        .server_streaming("Subscribe", |adapter, request| Box::pin(adapter.subscribe(request)))
        .hot_unary("Predict", |adapter, request| Box::pin(adapter.predict(request)))
        .unary("Explain", |adapter, request| Box::pin(adapter.explain(request)))
        .unary("ExplainRow", |adapter, request| Box::pin(adapter.explain_row(request)))
        .server_streaming("WatchTopology", |adapter, request| Box::pin(adapter.watch_topology(request)))
}

impl Adapter {
    async fn session(
        &self,
        request: Request<Streaming<ClientFrame>>,
    ) -> Reply<MapErr<Session, fn(Error) -> Status>> {
        let extensions = request.extensions().clone();
        let (caller, _) = accept(request)?;

        let disconnect = extensions.get().map(Connection::closer).unwrap_or_else(|| Arc::new(|| ()));
        let reserver =
            Reserver { budget: self.service.grid().budget().clone(), tenant: caller.tenant(), disconnect };
        let frames = frames::read(&extensions, reserver.clone(), self.service.limits().frame_bytes);
        let session = self.service.open_session(caller.clone(), frames, reserver).await;
        self.reply(&caller, session.map(|session| session.map_err(to_status as fn(Error) -> Status)))
    }

    async fn put(&self, request: Request<v1::PutRequest>) -> Reply<v1::PutReply> {
        let (caller, idempotency_key, request) = accept_keyed(request)?;
        self.reply(&caller, put(&self.service, &caller, idempotency_key, request).await)
    }

    async fn get(&self, request: Request<v1::GetRequest>) -> Reply<v1::GetReply> {
        let (caller, request) = accept_read(request)?;
        self.reply(&caller, get(&self.service, &caller, request).await)
    }

    async fn remove(&self, request: Request<v1::RemoveRequest>) -> Reply<v1::RemoveReply> {
        let (caller, idempotency_key, request) = accept_keyed(request)?;
        self.reply(&caller, remove(&self.service, &caller, idempotency_key, request).await)
    }

    async fn execute(&self, request: Request<v1::ExecuteRequest>) -> Reply<v1::ExecuteReply> {
        let (caller, idempotency_key, request) = accept_keyed(request)?;
        self.reply(&caller, execute(&self.service, &caller, idempotency_key, request).await)
    }

    async fn invoke(&self, request: Request<v1::InvokeRequest>) -> Reply<v1::InvokeReply> {
        let (caller, idempotency_key, request) = accept_keyed(request)?;
        self.reply(&caller, invoke(&self.service, &caller, idempotency_key, request).await)
    }

    async fn put_all(&self, request: Request<v1::PutAllRequest>) -> Reply<v1::WriteAllReply> {
        let (caller, idempotency_key, request) = accept_keyed(request)?;
        self.reply(&caller, batch::put(&self.service, &caller, idempotency_key, request).await)
    }

    async fn get_all(&self, request: Request<v1::GetAllRequest>) -> Reply<v1::GetAllReply> {
        let (caller, request) = accept_read(request)?;
        self.reply(&caller, batch::get(&self.service, &caller, request).await)
    }

    async fn remove_all(&self, request: Request<v1::RemoveAllRequest>) -> Reply<v1::WriteAllReply> {
        let (caller, idempotency_key, request) = accept_keyed(request)?;
        self.reply(&caller, batch::remove(&self.service, &caller, idempotency_key, request).await)
    }

    async fn execute_all(&self, request: Request<v1::ExecuteAllRequest>) -> Reply<v1::WriteAllReply> {
        let (caller, idempotency_key, request) = accept_keyed(request)?;
        self.reply(&caller, batch::execute(&self.service, &caller, idempotency_key, request).await)
    }

    async fn invoke_all(&self, request: Request<v1::InvokeAllRequest>) -> Reply<v1::WriteAllReply> {
        let (caller, idempotency_key, request) = accept_keyed(request)?;
        self.reply(&caller, batch::invoke(&self.service, &caller, idempotency_key, request).await)
    }

    async fn get_features(&self, request: Request<v1::GetFeaturesRequest>) -> Reply<v1::GetFeaturesReply> {
        let (caller, request) = accept_read(request)?;
        self.reply(&caller, features(&self.service, &caller, request).await)
    }

    async fn retrieve_features(
        &self,
        request: Request<v1::RetrieveFeaturesRequest>,
    ) -> Reply<BoxStream<v1::RetrieveFeaturesReply>> {
        let timeout = query::timeout(request.metadata());
        let (caller, request) = accept_read(request)?;
        self.reply(&caller, query::retrieve_features(&self.service, &caller, request, timeout))
    }

    async fn query(&self, request: Request<v1::QueryRequest>) -> Reply<BoxStream<v1::QueryReply>> {
        let timeout = query::timeout(request.metadata());
        let (caller, request) = accept_read(request)?;
        self.reply(&caller, query::open(&self.service, &caller, request, timeout).await)
    }

    async fn sql(&self, request: Request<v1::SqlRequest>) -> Reply<BoxStream<v1::SqlReply>> {
        let timeout = query::timeout(request.metadata());
        let (caller, request) = accept_read(request)?;
        self.reply(&caller, query::sql(&self.service, &caller, request, timeout).await)
    }

    async fn size(&self, request: Request<v1::SizeRequest>) -> Reply<v1::SizeReply> {
        let (caller, request) = accept_read(request)?;
        self.reply(&caller, size(&self.service, &caller, request).await)
    }

    async fn forget(&self, request: Request<v1::ForgetRequest>) -> Reply<v1::ForgetReply> {
        let (caller, request) = accept(request)?;
        self.reply(&caller, forget(&self.service, &caller, request).await)
    }

    async fn subscribe(
        &self,
        request: Request<v1::SubscribeRequest>,
    ) -> Reply<BoxStream<v1::SubscribeReply>> {
        let (caller, request) = accept_read(request)?;
        self.reply(&caller, subscription::open(&self.service, &caller, request).await)
    }

    async fn predict(&self, request: Request<v1::PredictRequest>) -> Reply<v1::PredictReply> {
        let (caller, request) = accept_read(request)?;
        self.reply(&caller, predict::answer(&self.service, &caller, request).await)
    }

    async fn explain(&self, request: Request<v1::ExplainRequest>) -> Reply<v1::ExplainReply> {
        let (caller, request) = accept_read(request)?;
        self.reply(&caller, explain::rows(&self.service, &caller, request).await)
    }

    async fn explain_row(&self, request: Request<v1::ExplainRowRequest>) -> Reply<v1::ExplainReply> {
        let (caller, request) = accept_read(request)?;
        self.reply(&caller, explain::row(&self.service, &caller, request).await)
    }

    async fn watch_topology(
        &self,
        request: Request<v1::WatchTopologyRequest>,
    ) -> Reply<BoxStream<v1::Topology>> {
        let (caller, _) = accept_read(request)?;
        self.reply(&caller, self.service.watch_topology(&caller).map(streaming))
    }
}

/// Looks a map up after checking the grant, so that a caller without it does not learn whether the map
/// exists.
pub(super) fn open_map<'a>(
    service: &Service,
    caller: &Caller,
    call: &'static str,
    action: fn(&'a str) -> Action<'a>,
    name: &'a str,
) -> Result<Arc<MapView>> {
    caller.check(call, action(name))?;
    service.map(name)
}

async fn put(
    service: &Service,
    caller: &Caller,
    idempotency_key: Option<IdempotencyKey>,
    request: v1::PutRequest,
) -> Result<v1::PutReply> {
    let map = open_map(service, caller, "Grid/Put", Action::Write, &request.map)?;
    let mode = request.mode();
    let put = v1::PutOp {
        value: rows::value(&map, request.row, mode)?,
        mode: request.mode,
        expected_version: request.expected_version,
        want_old: true,
        ttl_ms: request.ttl_ms,
        ..Default::default()
    };
    let key = rows::key(request.key)?;
    let options = WriteOptions { deadline_ms: request.deadline_ms, idempotency_key };

    let outcome = service.put(caller, &map, &key, put, options).await?;
    put_reply(&service.for_reply(&map, &outcome), &outcome)
}

async fn invoke(
    service: &Service,
    caller: &Caller,
    idempotency_key: Option<IdempotencyKey>,
    request: v1::InvokeRequest,
) -> Result<v1::InvokeReply> {
    let v1::InvokeRequest { map, key, processor, argument, deadline_ms } = request;
    let map = open_map(service, caller, "Grid/Invoke", Action::Update, &map)?;
    let call = v1::InvokeOp { processor, argument, user: None };
    let outcome = service
        .invoke(caller, &map, &rows::key(key)?, call, WriteOptions { deadline_ms, idempotency_key })
        .await?;
    let write = put_reply(&service.for_reply(&map, &outcome), &outcome)?;
    Ok(v1::InvokeReply { value: outcome.value_json().to_owned(), write: Some(write) })
}

pub(super) fn put_reply(map: &MapView, outcome: &Outcome) -> Result<v1::PutReply> {
    let scores = outcome.record.as_ref().map(|record| named_scores(map, record)).transpose()?;
    Ok(v1::PutReply {
        skipped: !outcome.applied,
        version: outcome.version.map_or(0, |version| version.0),
        old: old(map, outcome.old.as_ref())?,
        scores: scores.unwrap_or_default(),
        unscored: outcome.record.as_ref().map(|record| unscored(map, record)).unwrap_or_default(),
        decisions: rows::decisions(map, outcome),
        too_late: outcome.too_late,
        overwrote: outcome.overwrote,
        uncounted: outcome.uncounted().to_vec(),
        ignored: outcome.ignored().to_vec(),
        old_omitted: outcome.old_omitted,
        missed: map.missed_read(outcome),
    })
}

async fn get(service: &Service, caller: &Caller, request: v1::GetRequest) -> Result<v1::GetReply> {
    let map = open_map(service, caller, "Grid/Get", Action::Read, &request.map)?;
    let record = service.get(caller, &map, &rows::key(request.key)?).await?;
    Ok(v1::GetReply { row: Some(rows::view(&service.latest(&map), &record)?) })
}

async fn remove(
    service: &Service,
    caller: &Caller,
    idempotency_key: Option<IdempotencyKey>,
    request: v1::RemoveRequest,
) -> Result<v1::RemoveReply> {
    let map = open_map(service, caller, "Grid/Remove", Action::Write, &request.map)?;
    let key = rows::key(request.key)?;
    let expected = request.expected_version;
    let options = WriteOptions { deadline_ms: request.deadline_ms, idempotency_key };

    let outcome = service.remove(caller, &map, &key, expected, options).await?;
    let old = old(&service.latest(&map), outcome.old.as_ref())?;
    Ok(v1::RemoveReply { skipped: !outcome.applied, old })
}

async fn execute(
    service: &Service,
    caller: &Caller,
    idempotency_key: Option<IdempotencyKey>,
    request: v1::ExecuteRequest,
) -> Result<v1::ExecuteReply> {
    let map = open_map(service, caller, "Grid/Execute", Action::Update, &request.map)?;
    let key = rows::key(request.key)?;
    let options = WriteOptions { deadline_ms: request.deadline_ms, idempotency_key };
    let update = bind_encoded(&request.update, request.parameters)?;

    let outcome = service.execute(caller, &map, &key, update, options).await?;
    let ignored = outcome.ignored().to_vec();
    let record = outcome.record.ok_or_else(|| Error::internal("the update returned no row"))?;
    Ok(v1::ExecuteReply { row: Some(rows::view(&service.latest(&map), &record)?), ignored })
}

/// Reads the rolling features of an entity, such as a card: the aggregates over its earlier events.
async fn features(
    service: &Service,
    caller: &Caller,
    request: v1::GetFeaturesRequest,
) -> Result<v1::GetFeaturesReply> {
    let map = open_map(service, caller, "Grid/GetFeatures", Action::Read, &request.map)?;
    let name = request.entity_name.as_deref();
    let at = request.at_ms.map(|at| rows::time("at_ms", at)).transpose()?;

    let outcome = service.features(caller, &map, name, &request.entity, at).await?;
    let record = outcome.record.ok_or_else(|| Error::internal("the answer lacks the features"))?;
    Ok(v1::GetFeaturesReply { features: Some(rows::features(&service.latest(&map), name, &record)?) })
}

/// Counts all rows, or only those that lack the score of one binding, which ties a model to the map.
async fn size(service: &Service, caller: &Caller, request: v1::SizeRequest) -> Result<v1::SizeReply> {
    let map = open_map(service, caller, "Grid/Size", Action::Read, &request.map)?;
    service.check_identity(&map, request.expected)?;
    let size = match &request.without_score {
        Some(binding) => service.count_unscored(caller, &map.map, binding).await?,
        None => service.count(caller, &map.map, None).await?,
    };
    Ok(v1::SizeReply { size })
}

/// Drops the state from which rolling features are computed, for one entity or for all idle ones.
async fn forget(service: &Service, caller: &Caller, request: v1::ForgetRequest) -> Result<v1::ForgetReply> {
    let map = open_map(service, caller, "Grid/Forget", Action::Update, &request.map)?;
    service.check_identity(&map, request.expected)?;

    let name = request.entity_name.as_deref();
    let forgotten = match request.entities {
        Some(Entities::Entity(value)) => service.forget_entity(caller, &map, name, &value).await?,
        Some(Entities::IdleMs(_)) if name.is_some() => {
            return Err(Error::invalid(
                "`entity_name` needs `entity`: `idle_ms` covers all entities of the map",
            ));
        }
        Some(Entities::IdleMs(idle_ms)) => service.forget_idle(caller, &map, idle_ms).await?,
        None => return Err(Error::invalid("the request has neither `entity` nor `idle_ms`")),
    };
    Ok(v1::ForgetReply { forgotten })
}

fn old(map: &MapView, old: Option<&Record>) -> Result<Option<v1::RowView>> {
    old.map(|record| rows::view(map, record)).transpose()
}
