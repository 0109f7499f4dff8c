//! The service's view of the connectors: probes, retries and task reports.

use std::{
    collections::{BTreeMap, VecDeque},
    fmt,
    sync::Arc,
    time::Duration,
};

use embergrid_api::{
    admin::{Retried, RetryConnector},
    resource::connector::ConnectorLag,
};
use embergrid_catalog::{Catalog, UserId};
use embergrid_core::partition::MapView;
use embergrid_node::runtime::Grid;
use embergrid_service::connectors::{ConnectorHost, Probe, TaskReport};
use embergrid_types::{ConnectorId, Error, Result};
use futures_util::{FutureExt, future::BoxFuture};
use parking_lot::Mutex;
use tokio::task::JoinSet;

use crate::{
    Connectors, Options, adapter, backups, dead_letters::retry, definition::Definition, preview,
    supervisor::Shared, symptoms,
};

const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);
/// The samples that a rate spans: five intervals.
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

struct Host {
    shared: Arc<Shared>,
    rates: Mutex<BTreeMap<ConnectorId, Rate>>,
}

impl Host {
    /// Runs work on the connectors' threads. The set aborts it when the caller gives up.
    fn spawn<T: Send + 'static>(&self, work: BoxFuture<'static, Result<T>>) -> BoxFuture<'static, Result<T>> {
        let mut task = JoinSet::new();
        task.spawn_on(work, &self.shared.runtime);
        Box::pin(async move {
            let ended = task.join_next().await.and_then(|joined| joined.ok());
            ended
                .unwrap_or_else(|| Err(Error::internal("the request was aborted").hint("see the node's log")))
        })
    }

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
        self.spawn(run(self.shared.options.clone(), catalog, probe).boxed())
    }

    fn retry(
        &self,
        grid: Grid,
        request: RetryConnector,
        adopter: Option<UserId>,
    ) -> BoxFuture<'static, Result<Retried>> {
        self.spawn(retry::run(grid, self.shared.clone(), request, adopter).boxed())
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

async fn run(options: Arc<Options>, catalog: Arc<Catalog>, probe: Probe) -> Result<Vec<String>> {
    let missing = || Error::not_found("it is not in the catalog");
    // No view has the maps of a catalog that is not committed yet.
    let compile = |map: &str| MapView::compile(&catalog, catalog.map(map)?).map(Arc::new);
    let warning_line = |warning: String| format!("warning: {warning}");
    match probe {
        Probe::Connection(name) => adapter::check_connection(&options, catalog.connection(&name)?).await?,
        Probe::Source { name, preview } => {
            let source = catalog.sources().get(&name).ok_or_else(missing)?;
            let source = Definition::of_source(source, compile(&source.spec.map)?, &catalog, &options)?;
            let adapter::Checked { items, warning } = adapter::check_source(&source, preview).await?;
            let noticed = if preview > 0 { preview::warnings(&source, &items) } else { Vec::new() };
            let lines =
                items.into_iter().take(preview).flat_map(|item| preview::lines(&source.map.map, item));
            let warnings = warning
                .into_iter()
                .chain(symptoms::collapsing_key(&source))
                .chain(symptoms::filtered_changes(&source))
                .chain(symptoms::local_times(&source));
            let lines = symptoms::effect_of_deletes(&source).into_iter().chain(lines);
            return Ok(lines.chain(warnings.chain(noticed).map(warning_line)).collect());
        }
        Probe::Sink(name) => {
            let sink = catalog.sinks().get(&name).ok_or_else(missing)?;
            let sink = Definition::of_sink(sink, compile(&sink.spec.map)?, &catalog, &options)?;
            return Ok(Vec::from_iter(adapter::check_sink(&sink).await?.map(warning_line)));
        }
        Probe::Backup(name) => {
            backups::check(&options, &catalog, catalog.backup_schedules().get(&name).ok_or_else(missing)?)
                .await?
        }
        Probe::CleanUp(source) => {
            let source = Definition::of_source(&source, compile(&source.spec.map)?, &catalog, &options)?;
            adapter::clean_up_source(&source).await?;
        }
    }
    Ok(Vec::new())
}

/// A rate over a sliding window: the latest samples of a counter, each with its time in microseconds.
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
        match self.0.front().zip(self.0.back()) {
            Some((first, last)) if last.0 > first.0 => {
                last.1.saturating_sub(first.1) as f64 * 1e6 / (last.0 - first.0) as f64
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
