//! Runs the tasks that the catalog places on this node, and restarts them.

use std::{
    collections::{BTreeMap, BTreeSet},
    panic::AssertUnwindSafe,
    sync::Arc,
    time::Duration,
};

use embergrid_catalog::{Catalog, Command, Connector, ConnectorCommand, Map, RunState, Sink, Source, TaskId};
use embergrid_core::partition::View;
use embergrid_node::runtime::Grid;
use embergrid_types::{Backoff, ConnectorId, Error, Generation, Result, SplitId};
use futures_util::FutureExt;
use parking_lot::Mutex;
use tokio::{
    runtime::{Builder, Handle, Runtime},
    task::JoinHandle,
};

use crate::{
    Options, adapter, backups, dead_letters,
    definition::{Definition, SourceDefinition},
    fault::{Fallible, Fault},
    sink, source,
    status::{Observed, TaskStatus},
};

/// The pauses before a task starts again.
const RETRY: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(5));
/// A task that has run for so many microseconds starts again after the shortest pause.
const HEALTHY_US: u64 = 30_000_000;
/// The wait for the tasks of a node that stops. They are safe to kill at any moment.
const STOP_TIMEOUT: Duration = Duration::from_secs(1);

/// The connectors of one node. Dropping this stops them.
pub struct Connectors {
    runtime: Option<Runtime>,
    pub(crate) shared: Arc<Shared>,
}

/// The state that the tasks and the service share.
pub(crate) struct Shared {
    pub(crate) options: Arc<Options>,
    /// The threads of the connectors.
    pub(crate) runtime: Handle,
    /// The status of each task that runs or has run here.
    pub(crate) tasks: Mutex<BTreeMap<ConnectorId, Arc<TaskStatus>>>,
}

impl Connectors {
    /// Starts the connectors of a node, which from then on takes the records that other nodes have read.
    ///
    /// # Errors
    /// `internal` if the threads cannot be started.
    pub fn start(grid: &Grid, options: Options) -> Result<Self> {
        let runtime = Builder::new_multi_thread()
            .worker_threads(grid.workers().clamp(2, 8))
            .thread_name("connector")
            .enable_all()
            .build()
            .map_err(|error| {
                Error::internal(format!("failed to start the threads of the connectors: {error}"))
            })?;
        if let Some(net) = grid.net() {
            source::serve(grid, net);
            sink::serve(grid, net);
            dead_letters::serve(grid, net);
        }
        let shared = Arc::new(Shared {
            options: Arc::new(options),
            runtime: runtime.handle().clone(),
            tasks: Mutex::default(),
        });
        runtime.spawn(supervise(grid.clone(), shared.clone()));
        runtime.spawn(backups::supervise(grid.clone(), shared.options.clone()));
        Ok(Connectors { runtime: Some(runtime), shared })
    }

    /// Stops all tasks, and waits briefly until they have let go of the node.
    pub async fn stop(mut self) {
        if let Some(runtime) = self.runtime.take() {
            drop(tokio::task::spawn_blocking(|| runtime.shutdown_timeout(STOP_TIMEOUT)).await);
        }
    }
}

impl Drop for Connectors {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

/// Everything that a task is restarted for when it changes.
#[derive(Clone, PartialEq)]
struct Assignment {
    name: String,
    task: TaskId,
    map: Arc<Map>,
    role: Role,
}

#[derive(Clone, PartialEq)]
enum Role {
    Source {
        is_home: bool,
        /// The splits here, of a Kafka source. Any other task opens and closes them as it goes.
        splits: Vec<SplitId>,
        model_inputs: Vec<usize>,
        /// After a recovery a new reader reads the lost records again. After a reset the task fails.
        generations: Vec<Generation>,
    },
    /// A source that is paused or has failed, and is only watched.
    Stopped,
    Sink,
}

impl Assignment {
    fn new(grid: &Grid, view: &View, connector: &Connector, role: Role) -> Option<Self> {
        let is_due = connector.state == RunState::Running || role == Role::Stopped;
        let map = view.maps.get(&connector.map).filter(|_| is_due)?.map.clone();
        Some(Assignment { name: connector.name.clone(), task: connector.task_on(grid.me()), map, role })
    }

    fn of_source(grid: &Grid, catalog: &Catalog, view: &View, source: &Source) -> Option<Self> {
        let is_home = catalog.source_node(source) == Some(grid.me());
        let connection = catalog.connection(&source.spec.connection).ok()?;
        if is_home && source.connector.state != RunState::Running && adapter::is_watched(connection) {
            return Self::new(grid, view, &source.connector, Role::Stopped);
        }
        let is_spread = connection.spreads_splits();
        let is_here = |split: &SplitId| {
            is_spread && source.seek.is_none() && catalog.split_node(source, *split) == Some(grid.me())
        };
        let splits: Vec<_> = source.splits.keys().copied().filter(is_here).collect();
        if (!is_home && splits.is_empty()) || catalog.awaited_sink(source).is_some() {
            return None;
        }
        let model_inputs = view.maps.get(&source.connector.map)?.model_inputs.clone();
        let generations = catalog.generations();
        Self::new(grid, view, &source.connector, Role::Source { is_home, splits, model_inputs, generations })
    }

    fn of_sink(grid: &Grid, catalog: &Catalog, view: &View, sink: &Sink) -> Option<Self> {
        Self::new(grid, view, &sink.connector, Role::Sink)
            .filter(|_| catalog.sink_node(sink) == Some(grid.me()))
    }
}

async fn supervise(grid: Grid, shared: Arc<Shared>) {
    let mut running: BTreeMap<ConnectorId, (Assignment, JoinHandle<()>)> = BTreeMap::new();
    let mut changes = grid.follow();
    loop {
        let catalog = changes.borrow_and_update().clone();
        if grid.adopt(catalog.version).await.is_err() {
            return;
        }
        let view = grid.view();
        let sources = catalog
            .sources()
            .values()
            .filter_map(|source| Assignment::of_source(&grid, &catalog, &view, source));
        let sinks =
            catalog.sinks().values().filter_map(|sink| Assignment::of_sink(&grid, &catalog, &view, sink));
        let wanted: BTreeMap<_, _> = sources
            .chain(sinks)
            .filter(|_| !catalog.is_restoring_cluster())
            .map(|one| (one.task.id, one))
            .collect();
        let outdated: Vec<_> =
            running.extract_if(.., |id, (assignment, _)| wanted.get(id) != Some(assignment)).collect();
        for (_, (_, task)) in outdated {
            task.abort();
            drop(task.await);
        }
        {
            let mut statuses = shared.tasks.lock();
            let defined = connector_ids(&catalog);
            statuses.retain(|id, _| defined.contains(id));
            for (_, status) in statuses.iter().filter(|(id, _)| !wanted.contains_key(id)) {
                status.update(|observed| observed.is_assigned = false);
            }
            for (id, assignment) in wanted {
                let status = statuses.entry(id).or_default().clone();
                running.entry(id).or_insert_with(|| {
                    status.update(Observed::restart);
                    let task = Task {
                        grid: grid.clone(),
                        options: shared.options.clone(),
                        assignment: assignment.clone(),
                        status,
                    };
                    (assignment, tokio::spawn(task.start()))
                });
            }
        }
        if changes.changed().await.is_err() {
            return;
        }
    }
}

fn connector_ids(catalog: &Catalog) -> BTreeSet<ConnectorId> {
    let sources = catalog.sources().values().map(|source| source.connector.id);
    sources.chain(catalog.sinks().values().map(|sink| sink.connector.id)).collect()
}

struct Task {
    grid: Grid,
    options: Arc<Options>,
    assignment: Assignment,
    status: Arc<TaskStatus>,
}

impl Task {
    async fn start(self) {
        match self.assignment.role {
            Role::Source { .. } => {
                tokio::join!(self.keep_running(), self.watch());
            }
            Role::Stopped => self.watch().await,
            Role::Sink => self.keep_running().await,
        }
    }

    /// Watches the other system of a source, apart from the attempts to read it.
    async fn watch(&self) {
        if let Some(source) = self.source() {
            // A panic is logged by the hook, and must not end the reading too.
            drop(AssertUnwindSafe(adapter::watch_source(&source, &self.status).boxed()).catch_unwind().await);
        }
    }

    /// None if it has just been deleted.
    fn source(&self) -> Option<SourceDefinition> {
        let map = self.grid.view().maps.get(&self.assignment.map.id).cloned()?;
        let catalog = self.grid.catalog();
        Definition::of_source(catalog.sources().get(&self.assignment.name)?, map, &catalog, &self.options)
            .ok()
    }

    /// Restart loop. A permanent failure is recorded in the catalog, which cancels this task.
    async fn keep_running(&self) {
        let connector = &self.assignment.name;
        let mut backoff = RETRY;
        let mut logged = None;
        loop {
            let started_us = self.grid.mono_us();
            let ended = AssertUnwindSafe(self.run()).catch_unwind().await;
            if self.grid.mono_us() - started_us > HEALTHY_US {
                (backoff, logged) = (RETRY, None);
            }
            match ended.unwrap_or_else(|_| Err(Fault::Fatal(panicked()))) {
                Ok(()) => {}
                Err(Fault::Transient(error)) => {
                    if logged.replace(error.clone()).as_ref() != Some(&error) {
                        tracing::warn!(connector, %error, "a connector is retrying");
                    }
                    self.status.retrying(error);
                }
                Err(Fault::Fatal(error)) => {
                    tracing::warn!(connector, %error, "a connector cannot go on");
                    let failure =
                        Command::Connector(ConnectorCommand::Fail(self.assignment.task, error.clone()));
                    self.status.retrying(error);
                    // Without a leader this fails, and the next run meets the same fault.
                    drop(self.grid.propose(failure).await);
                }
            }
            tokio::time::sleep(backoff.next_delay(fastrand::u64(..))).await;
        }
    }

    /// One attempt, from the latest catalog. `Ok` asks for another one, and is no error to show.
    async fn run(&self) -> Fallible<()> {
        let Task { grid, options, assignment: Assignment { name, task, map, role }, status } = self;
        let Some(map) = grid.view().maps.get(&map.id).cloned() else { return Ok(()) };
        let catalog = grid.catalog();
        let is_current = |connector: &Connector| connector.task_on(grid.me()) == *task;
        match role {
            Role::Source { is_home, .. } => {
                let Some(source) = catalog.sources().get(name).filter(|source| is_current(&source.connector))
                else {
                    return Ok(());
                };
                source::run(
                    grid,
                    &catalog,
                    Definition::of_source(source, map, &catalog, options)?,
                    *is_home,
                    status,
                )
                .boxed()
                .await
            }
            Role::Stopped => Ok(()),
            Role::Sink => {
                let Some(sink) = catalog.sinks().get(name).filter(|sink| is_current(&sink.connector)) else {
                    return Ok(());
                };
                sink::run(grid, Definition::of_sink(sink, map, &catalog, options)?, status).boxed().await
            }
        }
    }
}

/// Fails unless this node holds its lease. Without it, another node may run its tasks already.
pub(crate) fn require_lease(grid: &Grid) -> Result<()> {
    if grid.holds_lease() {
        return Ok(());
    }
    Err(Error::unavailable("the node has no lease, so another node may have taken over")
        .hint("see `embergrid cluster status`"))
}

fn panicked() -> Error {
    Error::internal("its task has panicked")
        .hint("report it with the node's log; `embergrid connector resume` tries again")
}
