//! Implements [`ConnectorHost`], through which the node's service reaches the connectors.
//!
//! The service uses it to run *probes* (one-off actions on an external system, such as the check of a
//! definition before it is applied), to retry dead letters, to start the scheduled backups, and to get a
//! report on each task of this node. Probes and retries run on the connectors' own threads. A background task
//! samples the tasks' counters once a second, to compute their rates.

use std::{
    collections::{BTreeMap, VecDeque},
    fmt,
    sync::Arc,
    time::Duration,
};

use embergrid_api::{
    admin::{Retried, RetryConnector},
    resource::{connection::Secret, connector::ConnectorLag},
};
use embergrid_catalog::{Catalog, UserId};
use embergrid_core::partition::MapView;
use embergrid_node::runtime::Grid;
use embergrid_service::connectors::{BackupAudit, ConnectorHost, Probe, TaskReport};
use embergrid_types::{ConnectorId, Error, Result};
use futures_util::{FutureExt, future::BoxFuture};
use parking_lot::Mutex;
use tokio::{runtime::Handle, task::JoinSet};

use crate::{
    Connectors, Options, adapter, archives, backups,
    dead_letters::retry,
    definition::{Definition, SourceDefinition},
    preview,
    supervisor::Shared,
    symptoms,
};

const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);
/// The number of samples that a rate spans. Six samples make five intervals.
const RATE_SAMPLES: usize = 6;

impl Connectors {
    /// The host to give to the node's service. Call it once: it starts the sampling of rates and lags.
    pub fn host(&self, grid: &Grid) -> Arc<dyn ConnectorHost> {
        let host = Arc::new(Host { shared: self.shared.clone(), rates: Mutex::default() });

        let sampled = host.clone();
        let grid = grid.clone();
        self.shared.runtime.spawn(async move {
            loop {
                sampled.sample(grid.mono_us());
                tokio::time::sleep(SAMPLE_INTERVAL).await;
            }
        });
        host
    }
}

/// The node's [`ConnectorHost`].
struct Host {
    shared: Arc<Shared>,
    rates: Mutex<BTreeMap<ConnectorId, Rate>>,
}

impl Host {
    /// Runs `work` on the connectors' threads. Dropping the returned future aborts it, because a `JoinSet`
    /// aborts its tasks when it is dropped.
    fn spawn<T: Send + 'static>(&self, work: BoxFuture<'static, Result<T>>) -> BoxFuture<'static, Result<T>> {
        let mut task = JoinSet::new();
        task.spawn_on(work, &self.shared.runtime);
        Box::pin(async move {
            match task.join_next().await {
                Some(Ok(result)) => result,
                Some(Err(_)) | None => {
                    Err(Error::internal("the request was aborted").hint("see the node's log"))
                }
            }
        })
    }

    /// Updates the parts of each task's status that change with time: its lag, its rate, and the shares of
    /// recent records on which warnings depend, such as that of late events.
    fn sample(&self, now_us: u64) {
        let tasks = self.shared.tasks.lock().clone();
        let mut rates = self.rates.lock();
        rates.retain(|id, _| tasks.contains_key(id));

        for (id, status) in tasks {
            status.update(|observed| {
                observed.age_lag(now_us);
                observed.follow_counts();
                rates.entry(id).or_default().sample(now_us, observed.records);
            });
        }
    }
}

impl fmt::Debug for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Host").finish_non_exhaustive()
    }
}

impl ConnectorHost for Host {
    fn probe(&self, catalog: Arc<Catalog>, probe: Probe) -> BoxFuture<'static, Result<Vec<String>>> {
        self.spawn(run_probe(self.shared.options.clone(), catalog, probe).boxed())
    }

    fn secret(&self, secret: &Secret) -> Result<String> {
        self.shared.options.secret(secret)
    }

    fn retry(
        &self,
        grid: Grid,
        request: RetryConnector,
        adopter: Option<UserId>,
    ) -> BoxFuture<'static, Result<Retried>> {
        self.spawn(retry::run(grid, self.shared.clone(), request, adopter).boxed())
    }

    fn start_backups(&self, grid: Grid, audit: BackupAudit) {
        self.shared.runtime.spawn(backups::supervise(grid, self.shared.options.clone(), audit));
    }

    fn start_archives(&self, grid: Grid) {
        let options = self.shared.options.clone();
        let stores = Arc::new(archives::Stores { options, runtime: self.shared.runtime.clone() });
        grid.set_archive_stores(stores.clone());
        self.shared.runtime.spawn(archives::supervise(grid, stores));
    }

    fn tasks(&self) -> BTreeMap<ConnectorId, TaskReport> {
        let tasks = self.shared.tasks.lock().clone();
        let rates = self.rates.lock();

        let reports = tasks.into_iter().map(|(id, status)| {
            let mut observed = status.observed();
            observed.follow_counts();
            let report = TaskReport {
                is_assigned: observed.is_assigned,
                ignored: observed.ignored(),
                differing: observed.differing,
                is_connected: observed.is_connected,
                warnings: observed.all_warnings(),
                error: observed.error.or(observed.stall).map(|error| error.to_string()),
                records: observed.records,
                records_per_second: rates.get(&id).map_or(0.0, Rate::per_second),
                repeats: observed.repeats,
                filtered: observed.filtered,
                unmatched: observed.unmatched,
                queued: observed.queued,
                dead_letters: observed.dead_letters,
                overruns: observed.overruns,
                lag: ConnectorLag {
                    records: observed.lag.records,
                    bytes: observed.lag.bytes,
                    seconds: observed.lag.seconds,
                    wal_bytes: observed.wal_bytes,
                },
                entities: observed.entities,
                has_scattered_entity: observed.has_scattered_entity,
            };
            (id, report)
        });
        reports.collect()
    }
}

/// Runs a probe, and returns the lines to show to the user.
async fn run_probe(options: Arc<Options>, catalog: Arc<Catalog>, probe: Probe) -> Result<Vec<String>> {
    let missing = || Error::not_found("it is not in the catalog");
    // The catalog may not be committed yet, in which case the node has not compiled its maps.
    let compile = |map: &str| MapView::compile(&catalog, catalog.map(map)?).map(Arc::new);

    match probe {
        Probe::Connection(name) => {
            adapter::check_connection(&options, catalog.connection(&name)?).await?;
            Ok(Vec::new())
        }
        Probe::Source { name, preview } => {
            let source = catalog.sources().get(&name).ok_or_else(missing)?;
            let source = Definition::of_source(source, compile(&source.spec.map)?, &catalog, &options)?;
            probe_source(&source, preview).await
        }
        Probe::Sink(name) => {
            let sink = catalog.sinks().get(&name).ok_or_else(missing)?;
            let sink = Definition::of_sink(sink, compile(&sink.spec.map)?, &catalog, &options)?;
            let warning = adapter::check_sink(&sink).await?;
            Ok(warning.into_iter().map(warning_line).collect())
        }
        Probe::Backup(name) => {
            let schedule = catalog.backup_schedules().get(&name).ok_or_else(missing)?;
            backups::check(&options, &catalog, schedule).await?;
            Ok(Vec::new())
        }
        Probe::Archive(name) => {
            let stores = archives::Stores { options, runtime: Handle::current() };
            stores.check(&catalog, &*compile(&name)?).await?;
            Ok(Vec::new())
        }
        Probe::CleanUp(source) => {
            let source = Definition::of_source(&source, compile(&source.spec.map)?, &catalog, &options)?;
            adapter::clean_up_source(&source).await?;
            Ok(Vec::new())
        }
    }
}

/// Checks a source. The lines say what its deletes do, show up to `preview` records, and end with the
/// warnings.
async fn probe_source(source: &SourceDefinition, preview: usize) -> Result<Vec<String>> {
    let adapter::Checked { items, warning } = adapter::check_source(source, preview).await?;

    let record_warnings = if preview > 0 { preview::warnings(source, &items) } else { Vec::new() };
    let warnings = warning
        .into_iter()
        .chain(symptoms::collapsing_key(source))
        .chain(symptoms::filtered_changes(source))
        .chain(symptoms::local_times(source))
        .chain(record_warnings);

    let mut lines = Vec::new();
    if let Some(effect) = symptoms::effect_of_deletes(source) {
        lines.push(effect);
    }
    for item in items.into_iter().take(preview) {
        lines.extend(preview::lines(&source.map.map, item));
    }
    lines.extend(warnings.map(warning_line));
    Ok(lines)
}

fn warning_line(warning: String) -> String {
    format!("warning: {warning}")
}

/// The rate of a counter over a sliding window. It holds the latest samples, each as its time in microseconds
/// and the count.
#[derive(Default)]
struct Rate(VecDeque<(u64, u64)>);

impl Rate {
    fn sample(&mut self, now_us: u64, count: u64) {
        if self.0.len() == RATE_SAMPLES {
            self.0.pop_front();
        }
        self.0.push_back((now_us, count));
    }

    fn per_second(&self) -> f64 {
        match (self.0.front(), self.0.back()) {
            (Some(&(first_us, first_count)), Some(&(last_us, last_count))) if last_us > first_us => {
                last_count.saturating_sub(first_count) as f64 * 1e6 / (last_us - first_us) as f64
            }
            _ => 0.0,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rate_covers_the_last_five_seconds() {
        let mut rate = Rate::default();
        let mut rates = Vec::new();
        for (second, count) in (0..).zip([0, 100, 100, 100, 100, 100, 100]) {
            rate.sample(second * 1_000_000, count);
            rates.push(rate.per_second() as u64);
        }
        assert_eq!(rates, [0, 100, 50, 33, 25, 20, 0]);
    }
}
