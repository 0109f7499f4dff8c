//! Starts and stops the service of a node: opens the audit log, spawns the background tasks, and registers
//! the handlers for the calls of other nodes.

use std::{path::PathBuf, sync::Arc};

use embergrid_node::runtime::Grid;
use embergrid_types::{Error, Result};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::{
    access::{
        Access,
        audit::{self, Audit},
    },
    admin::{
        backup,
        connectors::{self, BackupAudit, ConnectorHost},
        forget,
        jobs::tally,
        recall, replication,
        resources::{recreation, trial},
        status::{memory, rates::RecentTraffic},
    },
    flow_control::limits::Limits,
    models::{comparison, guards, revision_sweep},
    pipeline,
    query::{self, KeyScans, Scans, sample, size},
    service::Service,
    write_tracing::{self, Exporter, TraceExport, WriteTracer},
};

/// The settings of a [`Service`].
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// Limits for clients.
    pub limits: Limits,
    /// The audit log. Without one, nothing is recorded.
    pub audit_file: Option<PathBuf>,
    /// Whether the node presents a certificate that the cluster's CA has not signed. [`Service::authorities`]
    /// then fails.
    pub has_operators_certificate: bool,
    /// The node's connectors. Without them, an apply does not check connectors against their systems.
    pub connectors: Option<Arc<dyn ConnectorHost>>,
    /// The destination of the spans of sampled writes. Without one, none are made.
    pub trace_export: Option<TraceExport>,
}

/// The background tasks of a [`Service`]. They track users and rates, guard the rollouts of models (advancing
/// them or rolling them back), sweep the logs of earlier revisions of bindings, abort abandoned restores,
/// export spans, and write the audit log. Dropping this aborts them.
pub struct Background {
    tasks: JoinSet<()>,
    shutdown: CancellationToken,
    audit: Audit,
}

impl Service {
    /// Starts the service of a node, which from then on answers the requests that other nodes forward. Call
    /// it once per node, within a tokio runtime.
    ///
    /// # Errors
    /// `invalid` if the audit log cannot be opened.
    pub fn start(grid: Grid, options: Options) -> Result<(Service, Background)> {
        let Options { limits, audit_file, has_operators_certificate, connectors: host, trace_export } =
            options;
        let shutdown = CancellationToken::new();
        let audit = match &audit_file {
            Some(file) => Audit::open(file, &grid)?,
            None => Audit::default(),
        };

        let mut tasks = JoinSet::from_iter([audit.clone().run()]);
        let auditor = audit.clone();
        let note = move |request, error| auditor.clone().note_token_request(request, error);
        tasks.spawn(grid.clone().serve_token_requests(note));
        tasks.spawn(guards::run(grid.clone(), audit.clone()));
        tasks.spawn(revision_sweep::run(grid.clone()));
        let access = Access::start(&grid, audit.clone(), shutdown.clone(), &mut tasks);
        let traffic = RecentTraffic::default();
        tasks.spawn(traffic.clone().record(grid.clone()));
        let restores = backup::RunningRestores::default();
        tasks.spawn(restores.clone().abort_abandoned(grid.clone()));

        connectors::serve(&grid, host.as_ref());
        if let Some(host) = &host {
            host.start_backups(grid.clone(), BackupAudit(audit.clone()));
            host.start_archives(grid.clone());
        }

        let mut spans = None;
        match trace_export.map(|options| Exporter::new(&grid, options)) {
            Some(Ok((exporter, queue))) => {
                tasks.spawn(exporter.run());
                spans = Some(queue);
            }
            Some(Err(error)) => tracing::warn!("spans are not exported: {error}"),
            None => {}
        }
        let tracer = Arc::new(WriteTracer::new(&grid, limits.slow_write_ms, spans));

        let service = Service {
            grid,
            limits,
            access,
            scans: Scans::default(),
            key_scans: KeyScans::default(),
            tracer,
            traffic,
            restores,
            audit_files: audit.user_files(),
            window_queues: Default::default(),
            throttle: Arc::default(),
            has_operators_certificate,
            connectors: host,
        };

        serve_peers(&service);
        Ok((service, Background { tasks, shutdown, audit }))
    }
}

/// Answers the calls of other nodes from now on.
fn serve_peers(Service { grid, limits, scans, traffic, audit_files, throttle, tracer, .. }: &Service) {
    let Some(net) = grid.net() else { return };
    pipeline::serve(grid, net, throttle, tracer);
    write_tracing::serve(grid, net, tracer);
    query::serve(grid, net, scans);
    size::serve(grid, net);
    comparison::serve(grid, net);
    forget::serve(grid, net);
    recall::serve(grid, net);
    guards::serve(grid, net);
    tally::serve(grid, net);
    trial::serve(grid, net);
    recreation::serve(grid, net);
    backup::serve(grid, net);
    replication::serve(grid, net);
    revision_sweep::serve(grid, net);
    memory::serve(grid, net);
    sample::serve(grid, net);
    traffic.clone().serve(net);
    audit::serve(audit_files.clone(), net);
    grid.answer_deploys(limits.model_bytes);
}

impl Background {
    /// Returns only if a task has ended. The service must then stop, as revoked tokens might stay valid.
    pub async fn failed(&mut self) -> Error {
        self.tasks.join_next().await;
        Error::internal(
            "the task that tracks users or rates, guards rollouts, sweeps revision logs, exports spans \
             or writes the audit log has ended",
        )
    }

    /// Ends all sessions and streams with `unavailable`. Other requests may still finish.
    pub fn end_streams(&self) {
        self.shutdown.cancel();
    }

    /// Flushes the audit log and stops the tasks.
    pub async fn stop(self) {
        self.audit.flush().await;
    }
}
