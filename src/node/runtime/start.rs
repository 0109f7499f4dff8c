//! Startup and shutdown of a node.
//!
//! A node opens its data directory and recovers its rows, starts the peer network, and joins the control
//! group, the Raft group that orders the cluster's metadata. It then loads the models, creates the workers,
//! registers the handlers for the calls of other nodes, and spawns its background tasks. If a step fails, the
//! network and the control group are shut down again.

use std::{
    future::pending,
    sync::{Arc, OnceLock},
    thread::available_parallelism,
    time::Duration,
};

use arc_swap::{ArcSwap, ArcSwapOption};
use embergrid_catalog::supervisor::MemoryOwner;
use embergrid_control::{Control, Opened};
use embergrid_core::{
    feed::TokenKey,
    partition::{Limits, View},
    storage::{Journal, RecoveredState},
    worker,
    worker::{Primaries, Worker},
};
use embergrid_definitions::expr::SLICE_STEPS;
use embergrid_net as net;
use embergrid_net::Net;
use embergrid_telemetry::Metrics;
use embergrid_types::{Error, Result, Timestamp};
use futures_util::future::BoxFuture;
use tokio::{
    runtime::Handle,
    sync::{Notify, mpsc, watch},
    task::JoinSet,
};

use super::{
    alarm::Alarm,
    background::Pacer,
    blobs,
    clock::Clock,
    comparison::Shadows,
    cutover,
    deploy::Deploys,
    drift,
    driver::Driver,
    forward,
    grid::{Grid, Inner},
    inference::InferenceQueue,
    job,
    memory::{MemoryWatch, model_limits},
    meters::Meters,
    models,
    open_backups::{self, OpenBackups},
    options::Options,
    peer,
    pool::Pool,
    processors::{self, Processors},
    proposals, purge,
    reasons::Reasons,
    replies::Connections,
    sessions::{self, SecretKey, Sessions},
    shared::{Shared, WorkerStatus},
    storage::{self, DiskThreads, Recovered, StorageHandle},
    subscription::{self, Subscribers},
    supervision::Supervision,
    threads::RuntimeThread,
    time::{self, ClusterTime},
    upkeep,
    workers::Workers,
};
use crate::{budget::Budget, scoring::Models};

/// The time for which startup waits for the node to serve its partitions, which may need the agreement of
/// other nodes.
const SERVE_WITHIN: Duration = Duration::from_secs(10);
/// The polling interval of that wait.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// The key derivation context for subscription tokens.
const TOKENS: &str = "embergrid 2026 subscription tokens";

/// A running node.
pub struct Node {
    tasks: JoinSet<()>,
    worker_threads: Vec<RuntimeThread>,
    /// Dropped before the grid, which holds the lock on the data directory.
    disk_threads: DiskThreads,
    grid: Grid,
}

// The body of an `async fn`, with everything that it awaits or spawns, is compiled in each crate that polls
// it, at that crate's optimisation level. The entry points of the node, the server and the SDK box their
// futures in non-generic functions, so that they are compiled once, in their own crates.
impl Node {
    /// Starts a node. Returns once it is a member of a cluster and serves its partitions.
    pub fn start(options: Options) -> BoxFuture<'static, Result<Node>> {
        Box::pin(async move {
            let metrics = Arc::new(Metrics::new());
            let opened = Control::open(options.data_dir.clone()).await?;

            let settings = options.clone();
            let node = opened.node();
            let cluster = opened.cluster();
            let limits = options.limits(opened.partition_count());
            let recovered = blocking(move || storage::recover(&settings, limits, node, cluster)).await?;

            let threads = start_worker_threads(&options)?;
            let net = start_net(&options, &opened, &threads, &metrics).await?;
            let started = Node::join(options, opened, recovered, threads, net.clone(), metrics).await;
            if let (Err(_), Some(net)) = (&started, net) {
                net.shutdown().await;
            }
            started
        })
    }

    /// Joins the cluster's control group, and starts the workers.
    pub(super) async fn join(
        options: Options,
        opened: Opened,
        recovered: Option<Recovered>,
        threads: Vec<RuntimeThread>,
        net: Option<Net>,
        metrics: Arc<Metrics>,
    ) -> Result<Node> {
        let found = recovered.as_ref().and_then(Recovered::inventory);
        let control =
            Arc::new(Control::start(opened, options.control(net.as_ref(), found), net.clone()).await?);
        let started = start_workers(options, control.clone(), recovered, threads, net, metrics).await;
        if started.is_err() {
            control.shutdown().await;
        }
        started
    }

    /// The handle for servers.
    pub fn grid(&self) -> Grid {
        self.grid.clone()
    }

    /// Waits for a fatal error, and returns it. The caller must then shut the node down.
    pub fn failed(&mut self) -> BoxFuture<'_, Error> {
        Box::pin(async move {
            let inner = &self.grid.inner;
            let mut is_broken = inner.shared.is_broken.subscribe();
            tokio::select! {
                error = inner.control.failed() => error,
                error = task_failed(&mut self.tasks) => error,
                error = disk_failed(&self.grid) => error,
                Ok(_) = is_broken.wait_for(|is_broken| *is_broken) => {
                    Error::internal("an internal error has made this node's rows unreliable")
                        .hint("see the node's log for details, and please report this bug")
                }
            }
        })
    }

    /// Stops the node's tasks and threads, and syncs its log.
    pub fn shutdown(mut self) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            self.tasks.shutdown().await;
            let shared = &self.grid.inner.shared;
            shared.pool.stop();
            drop(self.disk_threads);
            self.grid.inner.control.shutdown().await;
            if let Some(net) = &shared.net {
                net.shutdown().await;
            }

            // The worker threads stop last, because the network has tasks on them.
            for thread in self.worker_threads {
                thread.stop().await;
            }
        })
    }
}

/// Waits until one of the node's tasks panics. All of them are needed for as long as the node runs.
async fn task_failed(tasks: &mut JoinSet<()>) -> Error {
    loop {
        match tasks.join_next().await {
            Some(Ok(())) => {}
            Some(Err(panic)) => return Error::internal(format!("a task of the node has failed: {panic}")),
            None => return pending().await,
        }
    }
}

/// Waits until the disk has failed and other nodes can take over. Until then, this node serves reads and
/// backups.
async fn disk_failed(grid: &Grid) -> Error {
    let Some(handle) = &grid.inner.shared.storage else { return pending().await };
    let mut polls = net::on_beat(2 * net::BEAT);
    loop {
        match handle.storage.failure() {
            Some(error) if !holds_alone(grid) && !grid.is_needed_voter() => return error.clone(),
            _ => _ = polls.tick().await,
        }
    }
}

/// Whether this node has the only up-to-date replica of some partition.
fn holds_alone(grid: &Grid) -> bool {
    grid.catalog().configurations().iter().any(|held| held.sole_node() == Some(grid.me()))
}

/// Runs disk I/O on a blocking thread.
async fn blocking<T: Send + 'static>(work: impl FnOnce() -> Result<T> + Send + 'static) -> Result<T> {
    let done = tokio::task::spawn_blocking(work).await;
    done.map_err(|error| Error::internal(format!("failed to start the node: {error}")))?
}

/// Starts a thread for each worker.
pub(super) fn start_worker_threads(options: &Options) -> Result<Vec<RuntimeThread>> {
    (0..options.workers(cores())).map(|number| RuntimeThread::start(&format!("worker-{number}"))).collect()
}

fn handles(threads: &[RuntimeThread]) -> Vec<Handle> {
    threads.iter().map(|thread| thread.handle().clone()).collect()
}

/// Starts the peer network, if a cluster secret is configured.
async fn start_net(
    options: &Options,
    opened: &Opened,
    worker_threads: &[RuntimeThread],
    metrics: &Arc<Metrics>,
) -> Result<Option<Net>> {
    if options.secret.is_empty() {
        return Ok(None);
    }

    let listen = &options.peer_listen;
    let found = tokio::net::lookup_host(listen).await.map(|mut found| found.next());
    let listen = found.ok().flatten().ok_or_else(|| {
        Error::invalid(format!("cannot listen for peers at {listen}"))
            .hint("expected an address of the form host:port")
    })?;

    let net = Net::start(
        net::Options {
            node: opened.node(),
            cluster: opened.cluster(),
            listen,
            advertise: options.peer_advertise.clone(),
            seeds: options.seeds.clone(),
            secret: options.secret.clone(),
            previous_secret: options.previous_secret.clone(),
            tcp_runtimes: handles(worker_threads),
        },
        metrics.clone(),
    )?;
    Ok(Some(net))
}

/// Builds the rest of the node, once the control group has a catalog.
async fn start_workers(
    mut options: Options,
    control: Arc<Control>,
    recovered: Option<Recovered>,
    worker_threads: Vec<RuntimeThread>,
    net: Option<Net>,
    metrics: Arc<Metrics>,
) -> Result<Node> {
    let partitions = control.catalog().partition_count;
    let (storage, on_disk) = match recovered {
        Some(Recovered { recovery, mut on_disk }) => {
            blocking(move || {
                Ok((Some(StorageHandle::new(recovery.finish(&mut on_disk, partitions)?)), on_disk))
            })
            .await?
        }
        None => (None, RecoveredState::default()),
    };

    let catalog = control.watch();
    let first = catalog.borrow().clone();
    let started = control.started();
    // With fewer partitions than threads, the remaining threads only serve connections.
    let workers = worker_threads.len().min(usize::from(partitions).max(1));
    let memory_limit = options.memory_limit.bytes();
    tracing::info!(bytes = memory_limit, "the memory limit of this node");
    let score_threads = options.score_threads.unwrap_or_else(|| cores().saturating_sub(1));
    tracing::info!(workers, score_threads, "the threads of this node");
    // Models run on the workers, on the score pool, on as many inference threads, and on one loader thread.
    options.engine.limits =
        model_limits(options.engine.limits, memory_limit, workers + 2 * score_threads + 1);

    let models = Models::default();
    models::load_missing(&models, &control, &options.engine, &first).await;

    let setup = worker::Setup {
        me: started.node,
        incarnation: started.incarnation,
        number: 0,
        workers,
        partitions,
        limits: Limits { min_in_sync: first.min_in_sync.into(), ..options.limits(partitions) },
        timing: options.timing(),
        reports_commits: false,
        feed_steps: SLICE_STEPS,
        seed: first.cluster,
    };

    let (proposals, proposed) = mpsc::unbounded_channel();
    let (garbage, unfreed) = mpsc::unbounded_channel();
    let (forwards, waiting) = mpsc::unbounded_channel();
    let budget = Budget::new(memory_limit, options.receive_bytes);
    let (processors, unfinished) = Processors::start(cores() / 2, budget.clone())?;
    let clock = Clock::start_on_beat();
    let shared = Arc::new(Shared {
        me: started.node,
        cluster: first.cluster,
        net,
        clock,
        time: ClusterTime::unknown(),
        runtime: Handle::current(),
        worker_threads: handles(&worker_threads),
        connections: Connections::default(),
        congestion: Default::default(),
        pacer: Pacer::new(clock),
        shadows: Shadows::start()?,
        subscribers: Subscribers::new(started.incarnation, budget.ceiling(MemoryOwner::Events)),
        budget,
        models,
        drift: drift::Monitors::default(),
        shares: drift::ShareMonitors::default(),
        meters: Meters::new(&metrics),
        metrics,
        pool: Pool::start("score", score_threads)
            .map_err(|error| Error::internal(format!("failed to start the score pool: {error}")))?,
        storage,
        reasons: Reasons::start()?,
        processors,
        inline_us: options.inline_us,
        token_key: TokenKey::derive(first.cluster, &first.derive_key(TOKENS)?),
        status: (0..workers).map(|_| WorkerStatus::default()).collect(),
        alarm: Alarm::new(),
        adopted: Notify::new(),
        primaries: ArcSwap::from_pointee(Primaries::default()),
        memory: ArcSwap::default(),
        unserved_since: Default::default(),
        observed: ArcSwap::default(),
        newest_view: ArcSwap::default(),
        placed: watch::Sender::default(),
        readers: (0..partitions).map(|_| ArcSwapOption::empty()).collect(),
        proposals,
        garbage,
        forwards,
        is_broken: watch::Sender::new(false),
        workers: OnceLock::new(),
    });

    create_workers(&shared, setup, on_disk);
    let disk_threads = DiskThreads::start(&shared)?;

    let settings = options.supervision();
    let (view_sender, view) = watch::channel(Arc::new(View::default()));
    let inner = Inner {
        shared: shared.clone(),
        control: control.clone(),
        catalog,
        view,
        cores: cores(),
        sessions: Sessions::new(SecretKey::of(&first)?),
        options,
        forwarded: watch::Sender::new(()),
        deploys: Deploys::default(),
        open_backups: OpenBackups::default(),
        inference: InferenceQueue::new(shared.pool.threads()),
        sampling: Arc::default(),
        archive_stores: Default::default(),
    };
    let grid = Grid { inner: Arc::new(inner) };

    let mut tasks = JoinSet::new();
    let supervision = Supervision::new(&shared, control.clone(), settings, MemoryWatch::new(memory_limit));

    if let Some(net) = &shared.net {
        peer::listen(&shared, net);
        cutover::answer(&grid, net);
        purge::answer(&grid, net);
        blobs::answer(&grid, net);
        open_backups::answer(&grid, net);
        drift::answer(&grid, net);
        subscription::answer(&grid, net);
        sessions::answer(&grid, net);
        forward::answer(&grid, net);
        job::answer(&grid, net);
    }

    for (number, thread) in shared.worker_threads.iter().enumerate() {
        let shared = shared.clone();
        tasks.spawn_on(async move { shared.workers().run(number).await }, thread);
    }
    // On the thread of the first worker, which is often the only one, the alarm wakes no other thread.
    tasks.spawn_on(upkeep::wake_workers(grid.clone()), &shared.worker_threads[0]);

    tasks.spawn(supervision.run());
    tasks.spawn(proposals::run(Arc::downgrade(&shared), control, proposed));
    tasks.spawn(forward::run(grid.clone(), waiting));
    tasks.spawn(cutover::follow(grid.clone(), view_sender));
    tasks.spawn(upkeep::bound_subscribers(grid.clone()));
    tasks.spawn(upkeep::free_garbage(grid.clone(), unfreed));
    tasks.spawn(upkeep::every_second(grid.clone()));
    tasks.spawn(purge::enforce(grid.clone()));
    tasks.spawn(open_backups::watch(grid.clone()));
    tasks.spawn(time::watch(grid.clone()));
    tasks.spawn(sessions::keep(grid.clone()));
    tasks.spawn(drift::summarize(shared.clone()));
    tasks.spawn(drift::export(grid.clone()));
    tasks.spawn(models::repair(grid.clone()));
    tasks.spawn(job::run(grid.clone()));
    tasks.spawn(job::start_scheduled(grid.clone()));
    tasks.spawn(processors::run(grid.clone(), unfinished));
    #[cfg(feature = "next-release")]
    tasks.spawn(upkeep::propose_canary(grid.clone()));

    wait_until_settled(&grid).await;
    Ok(Node { grid, tasks, worker_threads, disk_threads })
}

/// Waits until this node serves the partitions that it leads, and other nodes have confirmed its clock.
async fn wait_until_settled(grid: &Grid) {
    let waiting = async {
        // The first of several nodes to start has no peer to confirm its clock yet.
        let is_first = || grid.others().is_empty() && grid.catalog().members().len() > 2;
        let awaits_time = || grid.cluster_time() == Timestamp::UNKNOWN && !is_first();
        while !grid.is_settled() || awaits_time() {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    if tokio::time::timeout(SERVE_WITHIN, waiting).await.is_err() {
        tracing::warn!("this node does not serve all its partitions yet: see `embergrid cluster status`");
    }
}

pub(super) fn cores() -> usize {
    available_parallelism().map_or(1, std::num::NonZero::get)
}

/// Creates the workers, and distributes the recovered partitions among them.
fn create_workers(shared: &Arc<Shared>, setup: worker::Setup, on_disk: RecoveredState) {
    let mut found: Vec<_> = on_disk.into_states().collect();
    let worker = |number| {
        let setup = worker::Setup { number, ..setup };
        let own = found.extract_if(.., |(partition, _)| shared.worker_of(*partition) == number);
        let journal = shared.storage.as_ref().map(|handle| Journal::new(handle.storage.clone()));
        let worker = if journal.is_some() { Worker::durable(setup, own) } else { Worker::new(setup) };
        let worker = worker.with_lookup_memory(Arc::new(shared.budget.clone()));
        Driver::new(number, worker, journal, shared)
    };
    let workers = Workers::new((0..setup.workers).map(worker), shared.worker_threads.len());
    // Cannot fail: this is the only call.
    let _ = shared.workers.set(workers);
}
