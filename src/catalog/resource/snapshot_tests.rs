//! Backfills and the snapshots of tables.

use embergrid_types::{NodeId, Timestamp};

use super::connector_tests::{apply, parse};
use crate::{
    cluster::{founding::Founding, member::Node},
    command::Command,
    connector::{
        command::{ConnectorCommand, TaskId},
        placement::ConnectorSupport,
    },
    job::{Job, NewJob},
    state::Catalog,
};

const RESOURCES: &str = "
[map.pay]
key = { name = 'id', type = 'i64', affinity = 'card' }
columns = [{ name = 'card', type = 'str' }, { name = 'at', type = 'timestamp' }] # end
rolling = { entity = 'card', time = 'at', features = [{ name = 'n', agg = 'count', over = '1h' }] }
[connection.db]
type = 'postgres'
host = 'h'
database = 'd'
user = 'u'
[source.in]
connection = 'db'
map = 'pay'
table = 'payments'
";
const CONTEXT: &str = "
[[map.pay.context.windows]]
entity = 'card'
features = [{ name = 'm', agg = 'count', over = '1h' }]
";

fn defined(resources: &str) -> Catalog {
    let connectors = ConnectorSupport { is_enabled: true, features: vec!["postgres".into()] };
    let node =
        Node { id: NodeId(1), name: "n1".into(), address: "a:1".into(), connectors, ..Node::default() };
    let mut catalog = Catalog::default();
    catalog.apply(&Command::Found(Founding::alone(5, 1, node))).unwrap();
    apply(&mut catalog, resources).unwrap();
    catalog
}

fn report(catalog: &mut Catalog, command: impl FnOnce(TaskId) -> ConnectorCommand) {
    let task = catalog.connector("in").unwrap().task_on(NodeId(1));
    catalog.apply(&Command::Connector(command(task))).unwrap();
}

fn only_job(catalog: &Catalog) -> &Job {
    assert_eq!(catalog.jobs().count(), 1);
    catalog.jobs().next().unwrap()
}

fn is_waiting(catalog: &Catalog) -> bool {
    catalog.awaited_source(only_job(catalog)).is_some()
}

/// Adds a column and a feature. Returns what `apply` says about the map.
fn extend(catalog: &mut Catalog, column: &str) -> String {
    let text = RESOURCES
        .replace("] # end", &format!(", {column}]"))
        .replace("features = [", "features = [{ name = 'added', agg = 'count', over = '2h' }, ");
    let mut set = parse(&text).unwrap();
    set.row_counts.insert("pay".into(), 0);

    let before = catalog.clone();
    catalog.apply(&Command::Apply(set.clone())).unwrap();
    let report = set.report(&before, catalog, Timestamp(0)).unwrap();
    report.iter().find(|applied| applied.resource.name == "pay").unwrap().changes.join("; ")
}

#[test]
fn a_backfill_waits_until_the_source_has_filled_a_new_column() {
    let mut catalog = defined(RESOURCES);
    report(&mut catalog, |task| ConnectorCommand::Filled(task, 2));

    let said = extend(&mut catalog, "{ name = 'device', type = 'str', nullable = true }");
    assert!(said.contains("`in` fills in `device`") && said.contains("today's values"), "{said}");
    assert!(is_waiting(&catalog));

    // This report comes from a task that does not know the new column yet.
    report(&mut catalog, |task| ConnectorCommand::Filled(task, 2));
    assert!(is_waiting(&catalog));
    report(&mut catalog, |task| ConnectorCommand::Filled(task, 3));
    assert!(!is_waiting(&catalog));
}

#[test]
fn a_new_label_delays_a_backfill_without_a_warning_and_a_deleted_source_does_not() {
    let mut catalog = defined(RESOURCES);
    report(&mut catalog, |task| ConnectorCommand::Filled(task, 2));

    let said = extend(&mut catalog, "{ name = 'is_fraud', type = 'bool', nullable = true, label = true }");
    assert!(!said.contains("today's values"), "{said}");
    assert!(is_waiting(&catalog));

    catalog.apply(&Command::delete("source", "in")).unwrap();
    assert!(!is_waiting(&catalog));
}

#[test]
fn history_has_one_replay_however_often_its_snapshot_begins() {
    let mut catalog = defined(&format!("{RESOURCES}{CONTEXT}"));
    report(&mut catalog, |task| ConnectorCommand::Filled(task, 2));
    for _ in 0..2 {
        report(&mut catalog, |task| ConnectorCommand::LoadsHistory(task, Timestamp(1)));
        assert!(is_waiting(&catalog));
    }
    report(&mut catalog, |task| ConnectorCommand::Filled(task, 2));
    assert!(!is_waiting(&catalog));

    let mut without_context = defined(RESOURCES);
    report(&mut without_context, |task| ConnectorCommand::LoadsHistory(task, Timestamp(1)));
    assert_eq!(without_context.jobs().count(), 0);
}

#[test]
fn a_backfill_waits_for_the_snapshot_of_a_map_whose_windows_it_looks_up() {
    let refunds = "
[map.refunds]
key = { name = 'id', type = 'i64' }
columns = [{ name = 'card', type = 'str' }, { name = 'at', type = 'timestamp' }]
rolling = { entity = 'card', time = 'at' }
context.lookups = [{ name = 'paid', windows = 'pay.card', key = 'card', columns = ['n'] }]";
    let mut catalog = defined(&format!("{RESOURCES}{refunds}"));
    let replay = NewJob::replay(catalog.map("refunds").unwrap(), Timestamp(1)).unwrap();
    catalog.apply(&Command::StartJob(replay)).unwrap();
    assert!(is_waiting(&catalog));

    report(&mut catalog, |task| ConnectorCommand::Filled(task, 2));
    assert!(!is_waiting(&catalog));
}
