//! Probes: single requests to the external system of a connector, such as a broker or a database.
//!
//! An *apply* is the request that creates or changes definitions. Before it is committed, each new or changed
//! connection, source, sink and backup schedule is tried, so that a wrong address fails the apply. After a
//! source is deleted, a probe frees its replication slot or session. A probe runs on the node that would run
//! the connector. That node does not have the uncommitted change, so it gets the change set and applies it to
//! a copy of its catalog.

use std::{collections::BTreeMap, fmt, sync::Arc, time::Duration};

use embergrid_api::resource::{
    Applied, Json, Spec,
    connection::{ConnectionSpec, FilesConnection},
};
use embergrid_catalog::{Catalog, ChangeSet, Command, Source};
use embergrid_core::binding::admit;
use embergrid_net::{Call, Lane, Net};
use embergrid_node::runtime::Grid;
use embergrid_types::{CatalogVersion, Class, Error, NodeId, Result};
use futures_util::{StreamExt, TryStreamExt, future::try_join_all, stream};
use serde::{Deserialize, Serialize};

use super::{ConnectorHost, Probe, control::is_connector};
use crate::{access::Caller, flow_control::offload::offload, service::Service};

/// The time limit of one probe.
const PROBE_TIMEOUT: Duration = Duration::from_secs(20);
/// The most probes of one request that run at once on a node.
const CONCURRENT_PROBES: usize = 8;
/// The records of a source that a dry run shows.
const PREVIEW_RECORDS: usize = 5;

/// The previewed records and the warnings of each connector, by its name.
type Previews = BTreeMap<String, Vec<String>>;

/// Asks another node to run probes. `set` and `probes` are JSON, because bincode cannot carry specs.
#[derive(Serialize, Deserialize)]
struct RunProbes {
    /// The sender's catalog version, which the receiver waits for.
    catalog: CatalogVersion,
    /// The `Option<ChangeSet>` to apply to a copy of the catalog first.
    set: String,
    probes: String,
}

impl Call for RunProbes {
    const NAME: &'static str = "connectors.probe";
    const LANE: Lane = Lane::Bulk;
    type Answer = Previews;
}

pub(super) fn serve(grid: &Grid, net: &Net, host: Arc<dyn ConnectorHost>) {
    let grid = grid.downgrade();
    net.answer(move |_, call: RunProbes| {
        let grid = grid.upgrade();
        let host = host.clone();
        async move {
            let grid = grid?;
            grid.adopt(call.catalog).await?;
            let catalog = grid.catalog();
            let set = call.set;
            let after = offload(set.len(), move || match Json::parse_str::<Option<ChangeSet>>(&set)? {
                Some(set) => Ok(Arc::new(admit(&catalog, &Command::Apply(set))?)),
                None => Ok(catalog),
            });
            run_here(host, after.await?, Json::parse_str(&call.probes)?).await
        }
    });
}

impl Service {
    /// Checks the connections, sources and sinks that `set` creates or changes. Adds warnings to the
    /// `report`, and in a dry run previews.
    pub(crate) async fn check_connectors(
        &self,
        caller: &Caller,
        set: &ChangeSet,
        before: &Catalog,
        after: &Catalog,
        dry_run: bool,
        report: &mut [Applied],
    ) -> Result<()> {
        for (name, source) in after.sources().iter().filter(|(name, _)| !before.sources().contains_key(*name))
        {
            let start = source.spec.start.check_not_ahead(self.grid.time_of_day());
            start.map_err(|error| error.within(format!("source `{name}`")))?;
        }

        let Some(host) = &self.connectors else { return Ok(()) };
        let is_changed = |name: &str| before.connection(name).ok() != after.connection(name).ok();
        let mut connections = Vec::new();
        let mut connectors = Vec::new();
        for Applied { resource, .. } in report.iter() {
            if resource.kind == ConnectionSpec::KIND && is_changed(&resource.name) {
                let node = connection_node(after, after.connection(&resource.name)?, self.grid.me());
                connections.push((node, Probe::Connection(resource.name.clone())));
            }
        }

        for (name, source) in after.sources() {
            let is_same = before.sources().get(name).is_some_and(|old| old.spec == source.spec);
            if !is_same || is_changed(&source.spec.connection) {
                // A caller may change a setting such as `max_rate` without being allowed to read the records,
                // so a preview needs a check of its own.
                let may_see =
                    || after.preview_grants(&source.spec).into_iter().all(|need| caller.may(need.action()));
                let preview = if dry_run && may_see() { PREVIEW_RECORDS } else { 0 };
                connectors.push((after.source_node(source), Probe::Source { name: name.clone(), preview }));
            }
        }

        for (name, sink) in after.sinks() {
            let is_same = before.sinks().get(name).is_some_and(|old| old.spec == sink.spec);
            if !is_same || is_changed(&sink.spec.connection) {
                connectors.push((after.sink_node(sink), Probe::Sink(name.clone())));
            }
        }

        for (name, schedule) in after.backup_schedules().iter().filter(|(_, schedule)| !schedule.spec.paused)
        {
            let is_same = before.backup_schedules().get(name).is_some_and(|old| old.spec == schedule.spec);
            if !is_same || is_changed(&schedule.spec.connection) {
                connectors.push((after.backup_node(schedule), Probe::Backup(name.clone())));
            }
        }

        for map in after.maps() {
            let Some(archive) = &map.archive else { continue };
            let earlier = before.map_by_id(map.id).and_then(|map| map.archive.as_ref());
            let has_moved = earlier.is_none_or(|earlier| earlier.since != archive.since);
            if has_moved || is_changed(&archive.settings.connection) {
                connectors.push((after.archive_node(map), Probe::Archive(map.name.clone())));
            }
        }

        // Connections come first, so that an error names the resource that has to be corrected.
        self.run_probes(host, Some(set), after, connections).await?;
        let mut previews = self.run_probes(host, Some(set), after, connectors).await?;

        // Only the connectors of the set get their previews: the caller is not authorized for the other
        // connectors that use a changed connection.
        for applied in report.iter_mut().filter(|applied| is_connector(&applied.resource)) {
            applied.changes.extend(previews.remove(&applied.resource.name).unwrap_or_default());
        }
        Ok(())
    }

    /// Frees what the external system keeps for a source that was deleted from `catalog`.
    pub(crate) async fn clean_up_source(&self, catalog: &Catalog, source: &Source) -> Result<()> {
        let connection = catalog.connection(&source.spec.connection)?;
        let has_state = matches!(**connection, ConnectionSpec::Postgres(_) | ConnectionSpec::Mqtt(_));
        let Some(host) = &self.connectors else { return Ok(()) };
        if !has_state {
            return Ok(());
        }

        let probes = vec![(catalog.source_node(source), Probe::CleanUp(Arc::new(source.clone())))];
        let outcome = self.run_probes(host, None, catalog, probes).await;
        outcome.map(drop).map_err(|error| {
            let error = error.within("the source is deleted, but its replication slot or session remains");
            tracing::warn!(%error, "failed to clean up after a source");
            Error { class: Class::Conflict, ..error }
        })
    }

    /// Runs each probe on its node, against `catalog`, which is the result of `set`.
    async fn run_probes(
        &self,
        host: &Arc<dyn ConnectorHost>,
        set: Option<&ChangeSet>,
        catalog: &Catalog,
        probes: Vec<(Option<NodeId>, Probe)>,
    ) -> Result<Previews> {
        let mut by_node: BTreeMap<NodeId, Vec<Probe>> = BTreeMap::new();
        for (node, probe) in probes {
            let node = node.ok_or_else(|| {
                Error::invalid(format!("{probe}: no node can run it")).hint(
                    "start a node without `--no-connectors`, built with the connection's feature; \
                     the `node` of a `files` connection must be the name of such a node",
                )
            })?;
            by_node.entry(node).or_default().push(probe);
        }

        let mut asked = Vec::new();
        for (node, probes) in by_node {
            asked.push(async move {
                if node == self.grid.me() {
                    return run_here(host.clone(), Arc::new(catalog.clone()), probes).await;
                }
                // The node runs `CONCURRENT_PROBES` probes at a time. The call's timeout allows for one round
                // more than that takes.
                let rounds = u32::try_from(probes.len().div_ceil(CONCURRENT_PROBES) + 1).unwrap_or(u32::MAX);
                let call = RunProbes {
                    catalog: self.grid.view().version,
                    set: Json::of(&set).to_string(),
                    probes: Json::of(&probes).to_string(),
                };
                self.grid.call_node(node, &call, PROBE_TIMEOUT * rounds).await
            });
        }
        Ok(try_join_all(asked).await?.into_iter().flatten().collect())
    }
}

/// The node that checks a connection: the one that it names, or else `me` or any other that can.
fn connection_node(catalog: &Catalog, connection: &ConnectionSpec, me: NodeId) -> Option<NodeId> {
    let named = match connection {
        ConnectionSpec::Files(FilesConnection { node, .. }) => node.as_ref(),
        _ => None,
    };
    let nodes = catalog.members().filter(|member| member.is_up()).map(|member| &member.node);
    nodes
        .filter(|node| node.connectors.is_enabled && node.connectors.is_built_for(connection))
        .filter(|node| named.is_none_or(|name| *name == node.name))
        .map(|node| node.id)
        .min_by_key(|node| *node != me)
}

async fn run_here(
    host: Arc<dyn ConnectorHost>,
    catalog: Arc<Catalog>,
    probes: Vec<Probe>,
) -> Result<Previews> {
    let runs: Vec<_> =
        probes.into_iter().map(|probe| run_one(host.clone(), catalog.clone(), probe)).collect();
    let previews: Vec<Previews> = stream::iter(runs).buffered(CONCURRENT_PROBES).try_collect().await?;
    Ok(previews.into_iter().flatten().collect())
}

/// Runs one probe within its time limit. Every failure becomes `invalid`. Otherwise clients would retry a
/// transient error, and would mistake a login that the external system rejects for a rejection of their own.
async fn run_one(host: Arc<dyn ConnectorHost>, catalog: Arc<Catalog>, probe: Probe) -> Result<Previews> {
    let outcome = tokio::time::timeout(PROBE_TIMEOUT, host.probe(catalog, probe.clone())).await;
    let outcome = outcome.unwrap_or_else(|_| {
        Err(Error::invalid(format!("no answer within {} s", PROBE_TIMEOUT.as_secs()))
            .hint("check the connection's address, and that the nodes can reach it"))
    });
    let lines = outcome.map_err(|error| Error { class: Class::Invalid, ..error.within(&probe) })?;
    Ok(match probe {
        Probe::Source { name, .. } | Probe::Sink(name) => Previews::from([(name, lines)]),
        _ => Previews::new(),
    })
}

impl fmt::Display for Probe {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Probe::Connection(name) => write!(f, "connection `{name}`"),
            Probe::Source { name, .. } => write!(f, "source `{name}`"),
            Probe::Sink(name) => write!(f, "sink `{name}`"),
            Probe::Backup(name) => write!(f, "backup `{name}`"),
            Probe::Archive(name) => write!(f, "the archive of the map `{name}`"),
            Probe::CleanUp(source) => write!(f, "source `{}`", source.connector.name),
        }
    }
}
