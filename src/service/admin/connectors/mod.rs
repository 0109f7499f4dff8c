//! The administration of connectors: sources, which read an external system into a map, and sinks, which
//! write a map's changes to one. They are created and changed by an *apply* of their definitions.
//!
//! An apply first *probes* each connection, source and sink that it creates or changes, on the node that
//! would run it, and is rejected with `invalid` if one cannot work. After the commit it waits up to 15 s
//! until they have found their first position; so do a resume and a reset. The status of a connector merges
//! the reports of its tasks on all nodes.
//!
//! The I/O is in a crate above this one, behind [`ConnectorHost`].

mod backup_audit;
mod control;
mod probe;
mod retry;
mod status;

use std::{collections::BTreeMap, fmt::Debug, sync::Arc};

use embergrid_api::{
    admin::{Retried, RetryConnector},
    resource::{connection::Secret, connector::ConnectorLag, warning::Warning},
};
use embergrid_catalog::{Catalog, Source, UserId};
use embergrid_node::runtime::Grid;
use embergrid_types::{ConnectorId, Result, SplitId};
use futures_util::future::BoxFuture;
use serde::{Deserialize, Serialize};

pub use self::backup_audit::BackupAudit;

/// The connectors of one node. It must not keep the [`Grid`] alive.
pub trait ConnectorHost: Debug + Send + Sync {
    /// Runs a probe on the connectors' threads, until the future is dropped. Returns one line for each
    /// previewed record and warning.
    fn probe(&self, catalog: Arc<Catalog>, probe: Probe) -> BoxFuture<'static, Result<Vec<String>>>;

    /// Sends dead letters (the records that a connector has given up) again on the connectors' threads, until
    /// the future is dropped. If this restarts a connector that has no author, `adopter` becomes its author.
    fn retry(
        &self,
        grid: Grid,
        request: RetryConnector,
        adopter: Option<UserId>,
    ) -> BoxFuture<'static, Result<Retried>>;

    /// The value of one of this node's secrets. It reads a file, and so blocks briefly.
    ///
    /// # Errors
    /// `invalid` if this node does not have it.
    fn secret(&self, secret: &Secret) -> Result<String>;

    /// Takes the scheduled backups that the catalog places on this node from now on. The service calls it
    /// once, when it has opened the audit log, so that no backup goes unrecorded.
    fn start_backups(&self, grid: Grid, audit: BackupAudit);

    /// Lets this node read archives, and runs the archivers that the catalog places on it from now on.
    fn start_archives(&self, grid: Grid);

    /// The tasks that run or have run on this node, of the connectors that still exist.
    fn tasks(&self) -> BTreeMap<ConnectorId, TaskReport>;
}

/// A single request to the external system of a connection.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Probe {
    /// Checks the connection of this name.
    Connection(String),
    /// Checks a source.
    Source {
        /// Its name.
        name: String,
        /// The most records to preview.
        preview: usize,
    },
    /// Checks the sink of this name.
    Sink(String),
    /// Checks that the backup schedule of this name can read its key and write its directory.
    Backup(String),
    /// Checks that the map of this name can write its archive.
    Archive(String),
    /// Frees what the system keeps for this deleted source.
    CleanUp(Arc<Source>),
}

/// The observations of a connector's task on one node.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct TaskReport {
    /// Whether it runs on that node now. If not, only its counts are valid.
    pub is_assigned: bool,
    /// Whether it has reached the external system.
    pub is_connected: bool,
    /// The reason why it is retrying.
    pub error: Option<String>,
    /// The conditions that do not stop it, but need its user's attention.
    pub warnings: Vec<Warning>,
    /// Records committed.
    pub records: u64,
    /// Records committed per second, recently.
    pub records_per_second: f64,
    /// Records that were read again and skipped.
    pub repeats: u64,
    /// Records that a source's `where` has dropped.
    pub filtered: u64,
    /// Removals that matched no row.
    pub unmatched: u64,
    /// Records whose labels were queued for archived rows.
    pub queued: u64,
    /// Deletes and truncations that were not applied.
    pub ignored: u64,
    /// Records that differed from their stored event in a fixed column.
    pub differing: u64,
    /// Dead letters written.
    pub dead_letters: u64,
    /// The number of times that a sink has fallen behind the retained log.
    pub overruns: u64,
    /// The distance from the end of its input.
    pub lag: ConnectorLag,
    /// For a sample of entities, such as cards, the split (topic partition or file) in which each has
    /// arrived, by the entity's hash. All nodes sample the least hashes, so their reports can be compared.
    pub entities: BTreeMap<u64, SplitId>,
    /// Whether it has seen an entity in two splits.
    pub has_scattered_entity: bool,
}

/// Answers the probes, retries and status requests of other nodes from now on.
pub(crate) fn serve(grid: &Grid, host: Option<&Arc<dyn ConnectorHost>>) {
    if let (Some(net), Some(host)) = (grid.net(), host) {
        probe::serve(grid, net, host.clone());
        retry::serve(grid, net, host.clone());
        status::serve(net, host.clone());
    }
}
