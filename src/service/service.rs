//! Defines [`Service`], the handle through which gRPC, HTTP and connectors use a node, and its operations on
//! single rows.
//!
//! Each such operation only builds a [`Verb`], and passes it to the [pipeline](crate::pipeline), which checks
//! the caller's grants and runs it at the row's primary. The other modules of this crate add the remaining
//! methods.

use std::sync::Arc;

use embergrid_base::row::parse_entity;
use embergrid_catalog::supervisor::MemoryOwner;
use embergrid_client::wire::v1::{self, op::Verb};
use embergrid_core::{
    partition::{MapView, Outcome},
    store::Record,
};
use embergrid_node::{
    budget::{FREE_BYTES, Reservation},
    runtime::Grid,
};
use embergrid_types::{Error, Key, Result, Timestamp};

use crate::{
    access::{Access, Caller, audit::UserFiles},
    admin::{backup::RunningRestores, connectors::ConnectorHost, status::rates::RecentTraffic},
    flow_control::{limits::Limits, throttle::Throttle},
    pipeline::{WindowQueues, WriteOptions, read_row, write_row},
    query::{KeyScans, Scans},
    write_tracing::WriteTracer,
};

/// A handle to the service of one node. Clones share all state.
#[derive(Clone)]
pub struct Service {
    pub(super) grid: Grid,
    pub(super) limits: Limits,
    pub(super) access: Access,
    pub(super) scans: Scans,
    pub(super) key_scans: KeyScans,
    pub(super) window_queues: WindowQueues,
    pub(super) throttle: Arc<Throttle>,
    pub(super) tracer: Arc<WriteTracer>,
    pub(super) traffic: RecentTraffic,
    pub(super) restores: RunningRestores,
    pub(super) audit_files: Option<UserFiles>,
    /// Whether clients are shown a certificate that the cluster's authority has not signed.
    pub(super) has_operators_certificate: bool,
    pub(super) connectors: Option<Arc<dyn ConnectorHost>>,
}

impl Service {
    /// The node, for health checks, metrics and memory budgets. Its methods check no grants.
    pub fn grid(&self) -> &Grid {
        &self.grid
    }

    /// The limits for clients.
    pub fn limits(&self) -> &Limits {
        &self.limits
    }

    /// An empty reservation of memory for what a request of the caller decodes and computes. Its first
    /// [`FREE_BYTES`] are not charged to the node's budget.
    pub fn request_memory(&self, caller: &Caller) -> Reservation {
        self.grid.budget().reservation(MemoryOwner::Requests, caller.tenant()).with_allowance(FREE_BYTES)
    }

    /// Rejects a read before its answer of about `bytes` is encoded, if unsent answers have filled their
    /// share of the node's memory. A small answer is never rejected.
    pub(crate) fn check_answer(&self, caller: &Caller, bytes: usize) -> Result<()> {
        if bytes <= FREE_BYTES {
            Ok(())
        } else {
            self.grid.budget().check(MemoryOwner::Answers, caller.tenant(), bytes)
        }
    }

    /// Prepares an error for the caller: suggests names that it may see, and hides the bindings (which tie
    /// models to maps) that it may not.
    pub fn disclose(&self, caller: &Caller, error: Error) -> Error {
        let error = self.grid.note_lost_majority(error);
        self.grid.catalog().disclose(error, caller.user().map(|user| &**user))
    }

    /// The map of this name, as the partitions have it. It checks no grant: call [`Caller::check`] first if
    /// the caller must not learn whether the map exists.
    ///
    /// # Errors
    /// `not_found` if there is none. It also fails while the map is being created, and during a restore.
    pub fn map(&self, name: &str) -> Result<Arc<MapView>> {
        let id = self.grid.catalog().map(name)?.id;
        let view = self.grid.view();
        view.check_not_restoring(id)?;
        view.maps.get(&id).cloned().ok_or_else(|| {
            Error::unavailable(format!("the map `{name}` is being created")).hint("retry in a moment")
        })
    }

    /// Rejects a request that expects another map under the name of `map`.
    pub fn check_identity(&self, map: &MapView, expected: Option<v1::MapIdentity>) -> Result<()> {
        let present = v1::MapIdentity { cluster: self.grid.cluster(), id: map.map.id.0 };
        expected.map_or(Ok(()), |expected| expected.check(present, &map.map.name))
    }

    /// The map as it is now: rows that were written since `map` was looked up may have a later schema, or
    /// other bindings.
    pub fn latest(&self, map: &Arc<MapView>) -> Arc<MapView> {
        self.grid.newest_view().maps.get(&map.map.id).unwrap_or(map).clone()
    }

    /// The map as it describes the reply to a write: see [`MapView::for_reply`].
    pub fn for_reply(&self, map: &Arc<MapView>, outcome: &Outcome) -> Arc<MapView> {
        map.for_reply(&self.grid.newest_view(), outcome).clone()
    }

    /// Reads one row. Fails with `not_found` if there is none.
    pub async fn get(&self, caller: &Caller, map: &MapView, key: &Key) -> Result<Record> {
        let record = read_row(self, caller, map, key).await?.ok_or_else(|| no_row(map, key))?;
        self.check_answer(caller, record.size()).map(|()| record)
    }

    /// Stores one row; the outcome has the old one, if the put wants it and the caller may read.
    pub async fn put(
        &self,
        caller: &Caller,
        map: &MapView,
        key: &Key,
        put: v1::PutOp,
        options: WriteOptions,
    ) -> Result<Outcome> {
        self.write(caller, (map, key), Verb::Put(put), options).await
    }

    /// Removes one row; the outcome has it, if the caller may read.
    pub async fn remove(
        &self,
        caller: &Caller,
        map: &MapView,
        key: &Key,
        expected_version: Option<u64>,
        options: WriteOptions,
    ) -> Result<Outcome> {
        let verb = Verb::Remove(v1::RemoveOp { expected_version, want_old: true, ..Default::default() });
        self.write(caller, (map, key), verb, options).await
    }

    /// Runs an update, whose parameters are bound, on one row; the outcome has the new one.
    pub async fn execute(
        &self,
        caller: &Caller,
        map: &MapView,
        key: &Key,
        update: String,
        options: WriteOptions,
    ) -> Result<Outcome> {
        let verb = Verb::Execute(v1::ExecuteOp { update, parameters: Vec::new() });
        self.write(caller, (map, key), verb, options).await
    }

    /// Runs an entry processor on one key; the outcome has its value.
    pub async fn invoke(
        &self,
        caller: &Caller,
        map: &MapView,
        key: &Key,
        call: v1::InvokeOp,
        options: WriteOptions,
    ) -> Result<Outcome> {
        self.write(caller, (map, key), Verb::Invoke(call), options).await
    }

    /// Gives one row a new time to live, 0 for none. Fails with `not_found` if there is no such row.
    pub async fn set_ttl(
        &self,
        caller: &Caller,
        map: &MapView,
        key: &Key,
        ttl_ms: u64,
        options: WriteOptions,
    ) -> Result<Outcome> {
        let outcome = self.write(caller, (map, key), Verb::SetTtl(v1::TtlOp { ttl_ms }), options).await?;
        if outcome.applied { Ok(outcome) } else { Err(no_row(map, key)) }
    }

    /// Reads the features of `entity` at a time, or now, as a row. `entity_name` says which kind of entity it
    /// is, such as a merchant; the default is the map's own.
    pub async fn features(
        &self,
        caller: &Caller,
        map: &MapView,
        entity_name: Option<&str>,
        entity: &str,
        at: Option<Timestamp>,
    ) -> Result<Outcome> {
        let verb = Verb::Features(v1::FeaturesOp {
            at_ms: at.map(|at| at.0),
            entity: entity_name.map(str::to_owned),
        });
        let value = match entity_name.filter(|name| map.entities().contains(name)) {
            Some(name) => parse_entity(name, map.entity_type(name), entity)?,
            None => entity.into(),
        };
        self.write(caller, (map, &Key::of_entity(&value)?), verb, WriteOptions::default()).await
    }

    async fn write(
        &self,
        caller: &Caller,
        row: (&MapView, &Key),
        verb: Verb,
        options: WriteOptions,
    ) -> Result<Outcome> {
        write_row(self, caller, row, verb, options).await
    }
}

/// The `not_found` error for a key without a row.
pub fn no_row(map: &MapView, key: &Key) -> Error {
    map.suggest_recall(Error::not_found(format!("the map `{}` has no row with the key {key}", map.map.name)))
}
