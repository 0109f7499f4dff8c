//! The live status of connectors (sources and sinks), and their metrics.
//!
//! The catalog only knows whether a connector should run. Its counts, lag and errors are in its tasks, which
//! may run on several nodes. So a status asks every node for a [`TaskReport`] and merges them, while the
//! metrics use only this node's reports. Dead letters, the records that a connector has given up, are counted
//! in the map that keeps them.

use std::{collections::BTreeMap, ops::Add, sync::Arc, time::Duration};

use embergrid_api::resource::{
    Json, Resource,
    connector::{ConnectorLag, ConnectorState, ConnectorStatus},
    warning::{Warning, WarningKind},
};
use embergrid_catalog::{Action, Catalog, Connector, RunState};
use embergrid_net::{Call, Lane, Net};
use embergrid_telemetry::ConnectorSample;
use embergrid_types::{ConnectorId, MapId, NodeId, Result};
use futures_util::future::{join, join_all};
use serde::{Deserialize, Serialize};

use super::{
    ConnectorHost, TaskReport,
    control::{is_connector, is_seeking, no_position},
};
use crate::{access::Caller, query::size::size, service::Service};

/// The time limit for a node's report, and for a count of dead letters. A status is shown without them.
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);
/// Up to this many dead letters cause no warning, even if they outnumber the committed records.
const FEW_DEAD_LETTERS: u64 = 9;

type Reports = BTreeMap<ConnectorId, TaskReport>;

/// Asks a node for the reports of its tasks.
#[derive(Serialize, Deserialize)]
struct ReportTasks;

impl Call for ReportTasks {
    const NAME: &'static str = "connectors.report";
    const LANE: Lane = Lane::Bulk;
    type Answer = Reports;
}

pub(super) fn serve(net: &Net, host: Arc<dyn ConnectorHost>) {
    net.answer(move |_, _: ReportTasks| std::future::ready(Ok(host.tasks())));
}

impl Service {
    /// Completes the status of the sources and sinks among `resources` with the reports of all nodes.
    pub(crate) async fn observe_connectors(
        &self,
        caller: &Caller,
        catalog: &Catalog,
        resources: &mut [Resource],
    ) -> Result<()> {
        let mut counts = Vec::new();
        for resource in resources.iter().filter(|resource| is_connector(resource)) {
            counts.push(self.count_dead_letters(catalog.connector(&resource.name)?.dead_letters));
        }
        if counts.is_empty() {
            return Ok(());
        }

        let mut names = Vec::new();
        let mut reports = Vec::new();
        for member in catalog.members().filter(|member| member.is_up() && member.node.connectors.is_enabled) {
            names.push(&member.node.name);
            reports.push(self.reports_of(member.node.id));
        }
        let (counts, reports) = join(join_all(counts), join_all(reports)).await;

        for (resource, count) in resources.iter_mut().filter(|resource| is_connector(resource)).zip(counts) {
            let id = catalog.connector(&resource.name)?.id;
            let mut status = ConnectorStatus { dead_letters: count, ..resource.status.parse()? };
            let mut tasks = Vec::new();
            for (node, reports) in names.iter().zip(&reports) {
                match reports {
                    Ok(reports) => tasks.extend(reports.get(&id).map(|task| (node.as_str(), task))),
                    Err(_) => status.warn(Warning::new(
                        WarningKind::NoReport,
                        format!("{node} did not report: figures may be incomplete"),
                    )),
                }
            }

            merge(&mut status, &resource.name, &tasks);
            add_placement(&mut status, catalog, &resource.name);
            if catalog
                .sinks()
                .get(&resource.name)
                .is_some_and(|sink| !caller.may(Action::Read(&sink.spec.map)))
            {
                // The error of a sink's condition quotes the key of the row, which this caller may not read.
                status.error =
                    status.error.map(|_| "the reason requires the grant `read` on its map".to_owned());
            }
            resource.status = Json::of(&status);
        }
        Ok(())
    }

    async fn count_dead_letters(&self, map: MapId) -> Option<u64> {
        tokio::time::timeout(REPORT_TIMEOUT, size(&self.grid, map)).await.ok()?.ok()
    }

    async fn reports_of(&self, node: NodeId) -> Result<Reports> {
        if node == self.grid.me() {
            return Ok(self.local_reports());
        }
        self.grid.call_node(node, &ReportTasks, REPORT_TIMEOUT).await
    }

    fn local_reports(&self) -> Reports {
        self.connectors.as_ref().map(|host| host.tasks()).unwrap_or_default()
    }

    /// Updates this node's metrics of connectors; call it before rendering them.
    pub fn measure_connectors(&self) {
        let catalog = self.grid.catalog();
        let reports = self.local_reports();
        let idle = TaskReport::default();
        let sources = catalog.sources().values().map(|one| (&one.connector, catalog.source_node(one)));
        let sinks = catalog.sinks().values().map(|one| (&one.connector, catalog.sink_node(one)));

        let mut samples = Vec::new();
        for (connector, node) in sources.chain(sinks) {
            let report = reports.get(&connector.id);
            let task = report.filter(|report| report.is_assigned);
            let state = match connector.state {
                RunState::Paused => Some(ConnectorState::Paused),
                RunState::Failed(_) => Some(ConnectorState::Failed),
                RunState::Running if node.is_none() => Some(ConnectorState::Retrying),
                RunState::Running => task.map(task_state),
            };
            let &TaskReport { records, repeats, filtered, unmatched, dead_letters, overruns, .. } =
                report.unwrap_or(&idle);
            let lag = task.unwrap_or(&idle).lag;
            samples.push(ConnectorSample {
                name: &connector.name,
                states: ConnectorState::ALL.map(|one| (one.name(), Some(one) == state)).to_vec(),
                warnings: self.local_warnings(&catalog, connector, report),
                records,
                repeats,
                filtered,
                unmatched,
                dead_letters,
                overruns,
                lag_records: lag.records,
                lag_bytes: lag.bytes,
                lag_seconds: lag.seconds.map(|seconds| seconds as u64),
                wal_bytes: lag.wal_bytes,
            });
        }
        self.grid.metrics().observe_connectors(&samples);
    }

    /// The kinds of the warnings that this node can tell from the catalog and its own task.
    fn local_warnings(
        &self,
        catalog: &Catalog,
        connector: &Connector,
        report: Option<&TaskReport>,
    ) -> Vec<String> {
        let state = if connector.state == RunState::Running {
            ConnectorState::Running
        } else {
            ConnectorState::Paused
        };
        let mut status = ConnectorStatus::new(state, None, String::new());
        // The dead letters are spread over all nodes, so their total is estimated from this node's share.
        let nodes = self.grid.others().len() as u64 + 1;
        status.dead_letters = self.grid.size(connector.dead_letters).ok().map(|here| here * nodes);
        merge(&mut status, &connector.name, report.map(|report| ("", report)).as_slice());
        add_placement(&mut status, catalog, &connector.name);
        status.warning_kinds.iter().map(WarningKind::to_string).collect()
    }
}

fn task_state(task: &TaskReport) -> ConnectorState {
    match task {
        TaskReport { error: Some(_), .. } => ConnectorState::Retrying,
        TaskReport { is_connected: true, .. } => ConnectorState::Running,
        _ => ConnectorState::Starting,
    }
}

fn should_run(status: &ConnectorStatus) -> bool {
    !matches!(status.state, ConnectorState::Paused | ConnectorState::Failed)
}

/// Adds the reports of a connector's tasks, each with the name of its node, to the catalog's status.
fn merge(status: &mut ConnectorStatus, name: &str, reports: &[(&str, &TaskReport)]) {
    for (_, report) in reports {
        status.records += report.records;
        status.repeats += report.repeats;
        status.filtered += report.filtered;
        status.unmatched += report.unmatched;
        status.queued += report.queued;
        status.ignored += report.ignored;
        status.differing += report.differing;
        status.overruns += report.overruns;
    }

    let tasks: Vec<_> = reports.iter().filter(|(_, report)| report.is_assigned).collect();
    let mut entities = BTreeMap::new();
    let mut is_scattered = false;
    for (node, task) in &tasks {
        // A stopped source may keep a task, but only to measure the WAL that PostgreSQL retains for it.
        if should_run(status) {
            status.nodes.push((*node).to_owned());
        }
        for warning in &task.warnings {
            status.warn(warning.clone());
        }
        status.records_per_second += task.records_per_second;
        status.lag = ConnectorLag {
            records: combine(status.lag.records, task.lag.records, Add::add),
            bytes: combine(status.lag.bytes, task.lag.bytes, Add::add),
            seconds: combine(status.lag.seconds, task.lag.seconds, f64::max),
            wal_bytes: combine(status.lag.wal_bytes, task.lag.wal_bytes, Ord::max),
        };
        // An entity, such as a card, is scattered if it arrives in several splits, such as the partitions of
        // a topic.
        is_scattered |= task.has_scattered_entity;
        for (entity, split) in &task.entities {
            is_scattered |= *entities.entry(entity).or_insert(split) != split;
        }
    }

    if is_scattered {
        let warning = "an entity arrives in several splits, so its events have no defined order: remove \
                       `order = \"split\"`, or key the topic by the entity";
        status.warn(Warning::new(WarningKind::ScatteredEntity, warning));
    }

    // The tasks count since their node has started. The dead letters that are still stored cap that count, so
    // those that were sent again or removed cause no warning.
    let letters = reports.iter().map(|(_, report)| report.dead_letters).sum::<u64>();
    if letters.min(status.dead_letters.unwrap_or(letters)) > status.records.max(FEW_DEAD_LETTERS) {
        let warning = format!(
            "most records become dead letters: `embergrid --json map query {} --where true` shows why, and \
             `embergrid connector retry {name}` sends them again",
            status.dead_letter_map
        );
        status.warn(Warning::new(WarningKind::DeadLetters, warning));
    }

    if !should_run(status) {
        return;
    }
    if let Some(error) = tasks.iter().find_map(|(_, task)| task.error.clone()) {
        status.state = ConnectorState::Retrying;
        status.error = Some(error);
    } else if !tasks.iter().any(|(_, task)| task.is_connected) {
        status.state = ConnectorState::Starting;
    }
}

/// Combines two values with `both`, or returns the only one that is present.
fn combine<T: Copy>(a: Option<T>, b: Option<T>, both: fn(T, T) -> T) -> Option<T> {
    match (a, b) {
        (Some(a), Some(b)) => Some(both(a, b)),
        _ => a.or(b),
    }
}

/// Adds the splits of a connector, and the reasons in the catalog why it does not run.
fn add_placement(status: &mut ConnectorStatus, catalog: &Catalog, name: &str) {
    let source = catalog.sources().get(name);
    status.splits = source.map_or(0, |source| source.splits.len());
    if !should_run(status) {
        return;
    }

    if catalog.connector_node(name).is_none() {
        status.state = ConnectorState::Retrying;
        let warning = "no node can run it: those that could are down, lead no partition, have \
                       `--no-connectors`, or lack its feature (see `embergrid cluster status`)";
        status.warn(Warning::new(WarningKind::NoNode, warning));
    }
    if let Some(sink) = source.and_then(|source| catalog.awaited_sink(source)) {
        let warning = format!("it waits for the sink `{}` to find its first position", sink.connector.name);
        status.warn(Warning::new(WarningKind::NoPosition, warning));
    } else if is_seeking(catalog, name) {
        status.warn(Warning::new(WarningKind::NoPosition, no_position(catalog, name)));
    }
}

#[cfg(test)]
mod tests {
    use embergrid_types::SplitId;

    use super::*;

    fn task(split: u64, seconds: f64) -> TaskReport {
        TaskReport {
            is_assigned: true,
            is_connected: true,
            records: 10,
            lag: ConnectorLag { records: Some(3), seconds: Some(seconds), ..ConnectorLag::default() },
            entities: BTreeMap::from([(7, SplitId(split))]),
            ..TaskReport::default()
        }
    }

    fn merged(state: ConnectorState, tasks: &[(&str, &TaskReport)]) -> ConnectorStatus {
        let mut status = ConnectorStatus::new(state, None, "in-dead".to_owned());
        merge(&mut status, "in", tasks);
        status
    }

    #[test]
    fn counts_add_up_and_the_oldest_record_sets_the_lag() {
        let status = merged(ConnectorState::Running, &[("a", &task(1, 4.0)), ("b", &task(1, 2.0))]);
        assert_eq!((status.state, status.records, status.warnings.len()), (ConnectorState::Running, 20, 0));
        assert_eq!((status.lag.records, status.lag.seconds, status.lag.bytes), (Some(6), Some(4.0), None));
    }

    #[test]
    fn a_task_that_has_stopped_adds_only_its_counts() {
        let stopped =
            TaskReport { is_assigned: false, error: Some("overrun".into()), overruns: 1, ..task(2, 9.0) };
        let status = merged(ConnectorState::Running, &[("a", &stopped), ("b", &task(1, 2.0))]);
        assert_eq!((status.records, status.overruns, status.lag.seconds), (20, 1, Some(2.0)));
        assert_eq!((status.state, status.warnings.len()), (ConnectorState::Running, 0));
        assert_eq!(status.nodes, ["b"]);
    }

    #[test]
    fn an_entity_in_the_splits_of_two_nodes_is_a_warning() {
        let status = merged(ConnectorState::Running, &[("a", &task(1, 0.0)), ("b", &task(2, 0.0))]);
        assert!(status.warnings[0].contains("several splits"));
    }

    #[test]
    fn only_the_letters_that_are_left_warn() {
        let report = TaskReport { records: 111, dead_letters: 112, ..task(1, 0.0) };
        for (left, warnings) in [(112, 1), (1, 0)] {
            let mut status =
                ConnectorStatus { dead_letters: Some(left), ..merged(ConnectorState::Paused, &[]) };
            merge(&mut status, "in", &[("a", &report)]);
            assert_eq!(status.warnings.len(), warnings);
        }
    }

    #[test]
    fn one_retrying_task_shows_unless_the_connector_has_stopped() {
        let good = task(1, 0.0);
        let bad = TaskReport { error: Some("rejected".into()), ..task(1, 0.0) };
        let tasks = [("a", &good), ("b", &bad)];
        assert_eq!(merged(ConnectorState::Running, &tasks).state, ConnectorState::Retrying);
        assert_eq!(merged(ConnectorState::Paused, &tasks).state, ConnectorState::Paused);
        assert_eq!(merged(ConnectorState::Running, &[]).state, ConnectorState::Starting);
    }
}
