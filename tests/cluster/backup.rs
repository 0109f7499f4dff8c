//! Backups and restores that do not go as planned.

use std::{fs, path::Path, time::Duration};

use embergrid_api::resource::map::MapSpec;
use embergrid_catalog::Command;
use embergrid_client::{
    BackupDirectory, BackupReader, BackupWriter, Client, Options, RestoreScope,
    report::job::JobState,
    wire::v1::{BackupPiece, RestoreRequest, admin_client::AdminClient},
};
use embergrid_node::budget::Tenant;
use embergrid_service::backup::Backup;
use embergrid_types::Class;
use serde_json::json;
use tempfile::TempDir;
use tokio::{
    sync::mpsc::{self, Sender},
    task::JoinSet,
};

use crate::{
    job_end::over,
    node::{self, PAYMENTS},
    nodes::{Cluster, options, soon},
    payments::{CARDS, WITH_CONTEXT, number, pay, purchase, schema},
    raw::channel,
    requests::request,
};

const ROWS: u64 = 30;

/// A backup of the map `payments`.
async fn backup() -> TempDir {
    let node = node::start().await;
    let folder = tempfile::tempdir().unwrap();
    let map = node.payments().await;
    for id in 0..ROWS as i64 {
        map.set(id, &json!({"amount": 1.0, "country": "DE"})).await.unwrap();
    }
    node.client().await.backup(folder.path(), drop).await.unwrap();
    node.stop().await;
    folder
}

/// The name of the first file of rows.
fn first_rows(folder: &Path) -> String {
    let list = fs::read_to_string(folder.join("checksums")).unwrap();
    list.split_whitespace().find(|word| word.ends_with(".rows")).unwrap().to_owned()
}

/// The content of a file of a backup.
async fn content(folder: &Path, name: &str) -> bytes::Bytes {
    let backup = BackupReader::open(BackupDirectory::open(folder).unwrap()).await.unwrap();
    backup.read(name).await.unwrap()
}

/// Begins a restore at a node, and returns when it is open and awaits its rows. Dropping the result
/// interrupts it, and dropping only the sender ends its stream early.
async fn open_restore(
    cluster: &Cluster,
    node: usize,
    folder: &Path,
) -> (Sender<RestoreRequest>, JoinSet<String>) {
    let (sender, mut requests) = mpsc::channel(1_000);
    let backup = BackupReader::open(BackupDirectory::open(folder).unwrap()).await.unwrap();
    for name in backup.names() {
        let piece = BackupPiece { file: name.to_owned(), data: backup.read(name).await.unwrap() };
        sender.send(RestoreRequest { piece: Some(piece), ..RestoreRequest::default() }).await.unwrap();
    }
    sender.send(RestoreRequest { load: true, ..RestoreRequest::default() }).await.unwrap();

    let mut admin = AdminClient::new(channel(&cluster.nodes[node].address).await);
    let requests = futures_util::stream::poll_fn(move |cx| requests.poll_recv(cx));
    let call = async move { admin.restore(requests).await.unwrap_err().message().to_owned() };
    let call = JoinSet::from_iter([call]);
    cluster.wait_until("the restore is open", |grid| grid.view().restoring.is_some()).await;
    (sender, call)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_serves_nothing_until_it_is_finished_and_is_undone_if_it_is_not() {
    let folder = backup().await;
    let cluster = Cluster::found(1).await;
    let address = &cluster.nodes[0].address;
    let client = cluster.client(0).await;
    let (sender, mut call) = open_restore(&cluster, 0, folder.path()).await;

    let status = client.status(false).await.unwrap();
    assert!(status.restoring && status.partitions.healthy == 0, "{status:?}");
    for path in ["rows/1", "rows", "count", "events"].map(|path| format!("/v1/maps/payments/{path}")) {
        let (status, answer) = request(address, "GET", &path, "").await;
        assert!(status == 503 && answer.contains("being restored"), "{path}: {status} {answer}");
    }
    assert_eq!(request(address, "GET", "/health/ready", "").await.0, 503);
    let impatient = Options { timeout: Duration::from_millis(500), ..Options::new([address]) };
    assert!(Client::with_options(impatient).await.unwrap().map("payments").await.unwrap_err().is_transient());
    assert_eq!(client.drop_map("payments").await.unwrap_err().class, Class::Conflict);

    drop(sender);
    let rejection = call.join_next().await.unwrap().unwrap();
    assert!(rejection.contains("is undone: not all files"), "{rejection}");
    assert!(client.maps().await.unwrap().is_empty());

    drop(open_restore(&cluster, 0, folder.path()).await);
    cluster
        .wait_until("the restore of a lost client is undone", |grid| grid.catalog().restoring.is_none())
        .await;
    assert_eq!(client.restore(folder.path(), drop).await.unwrap().rows, ROWS);
    assert_eq!(client.map("payments").await.unwrap().size().await.unwrap(), ROWS);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_whose_node_dies_is_undone() {
    let folder = backup().await;
    let mut cluster = Cluster::found(3).await;
    cluster.wait_until_healthy().await;
    let _open = open_restore(&cluster, 2, folder.path()).await;
    cluster.kill(2);
    cluster.wait_until("the restore is undone", |grid| grid.catalog().restoring.is_none()).await;
    assert_eq!(cluster.grid(0).catalog().maps().count(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_that_lacks_a_file_changes_nothing_and_a_failed_one_leaves_a_usable_folder() {
    let folder = backup().await;
    let node = node::start().await;
    let client = node.client().await;
    let list = folder.path().join("checksums");
    let lines = fs::read_to_string(&list).unwrap();
    let first = first_rows(folder.path());
    let others = lines.split_inclusive('\n').filter(|line| !line.contains(&first));
    fs::write(&list, String::from_iter(others)).unwrap();
    let rejected = client.restore(folder.path(), drop).await.unwrap_err();
    assert!(rejected.message.contains(&format!("{first}` is missing")), "{rejected}");
    client.create_map("payments", Some(PAYMENTS)).await.unwrap();

    assert_eq!(client.backup(folder.path(), drop).await.unwrap_err().class, Class::Conflict);
    fs::rename(&list, folder.path().join("notes.txt")).unwrap();
    assert_eq!(client.backup(folder.path(), drop).await.unwrap_err().class, Class::Conflict);
    fs::remove_file(folder.path().join("notes.txt")).unwrap();
    client.backup(folder.path(), drop).await.unwrap();
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_feature_that_awaits_its_backfill_still_does_after_a_restore() {
    let source = Cluster::found(1).await;
    let folder = tempfile::tempdir().unwrap();
    let client = source.client(0).await;
    let now = source.grid(0).time_of_day();
    client.create_map("payments", Some(&schema(""))).await.unwrap();
    pay(&client.map("payments").await.unwrap(), 0..1, now).await;
    // The feature is added without a job, as if that had been cancelled.
    let added = schema(r#"{ name = "amounts", agg = "distinct", of = "amount", over = "1d" },"#);
    source
        .grid(0)
        .propose(Command::apply_map(&MapSpec::parse_file("schema", &added).unwrap()))
        .await
        .unwrap();
    assert_eq!(client.backup(folder.path(), drop).await.unwrap().awaiting_backfill, ["payments"]);

    let node = node::start().await;
    let client = node.client().await;
    client.restore(folder.path(), drop).await.unwrap();
    let map = client.map("payments").await.unwrap();
    pay(&map, 1..2, now).await;
    let features = async || {
        let condition = format!("id = {}", 5 * CARDS);
        let rows = soon(map.query(&condition, None).await.unwrap().all()).await.unwrap();
        ["n", "amounts"].map(|name| number(&rows[0].1, name))
    };
    assert_eq!(features().await, [Some(5), None]);
    over(&client, client.map("payments").await.unwrap().start_backfill().await.unwrap().job).await;
    assert_eq!(features().await, [Some(5), Some(1)]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_windows_of_other_entities_are_restored_into_other_partitions() {
    let source = Cluster::found(1).await;
    let folder = tempfile::tempdir().unwrap();
    let client = source.client(0).await;
    let now = source.grid(0).time_of_day();
    client.create_map("payments", Some(WITH_CONTEXT)).await.unwrap();
    let map = client.map("payments").await.unwrap();
    for card in 0..CARDS {
        map.put(card, &purchase(card, "m", now)).await.unwrap();
    }
    client.backup(folder.path(), drop).await.unwrap();
    let summary: serde_json::Value =
        serde_json::from_slice(&content(folder.path(), "metadata.json").await).unwrap();
    assert_eq!(
        summary["records"],
        2 * CARDS + 1,
        "rows, their cards and the merchant; no outbox, no marks of deliveries"
    );

    let target =
        Cluster::found_with(1, embergrid_node::runtime::Options { partition_count: 5, ..options() }).await;
    let client = target.client(0).await;
    assert_eq!(client.restore(folder.path(), drop).await.unwrap().rows, CARDS as u64);
    let map = client.map("payments").await.unwrap();
    map.put(CARDS, &purchase(0, "m", now)).await.unwrap();
    let next = map.predict(CARDS + 1, &purchase(0, "m", now)).await.unwrap();
    assert_eq!(["n", "merchant_n"].map(|name| number(&next, name)), [Some(2), Some(CARDS + 1)]);
}

#[tokio::test(flavor = "multi_thread")]
async fn one_map_comes_back_with_its_windows_beside_the_original_and_after_a_drop() {
    let cluster = Cluster::found(1).await;
    let folder = tempfile::tempdir().unwrap();
    let client = cluster.client(0).await;
    let now = cluster.grid(0).time_of_day();
    client.create_map("payments", Some(WITH_CONTEXT)).await.unwrap();
    let map = client.map("payments").await.unwrap();
    for card in 0..CARDS {
        map.put(card, &purchase(card, "m", now)).await.unwrap();
    }
    client.backup(folder.path(), drop).await.unwrap();
    map.put(CARDS, &purchase(0, "m", now)).await.unwrap();

    let backup = BackupReader::open(BackupDirectory::open(folder.path()).unwrap()).await.unwrap();
    let restore =
        async |name| client.restore_from(&backup, RestoreScope::Map { map: "payments", name }, drop).await;
    let counts = async |name: &str| {
        let map = client.map(name).await.unwrap();
        map.put(CARDS + 1, &purchase(0, "m", now)).await.unwrap();
        let rows = map.query(&format!("id = {}", CARDS + 1), None).await.unwrap().all().await.unwrap();
        ["n", "merchant_n"].map(|feature| number(&rows[0].1, feature).unwrap())
    };
    assert_eq!(restore("payments").await.unwrap_err().class, Class::Conflict);
    assert_eq!(restore("copy").await.unwrap().rows, CARDS as u64);
    assert_eq!(counts("copy").await, [1, CARDS]);
    assert_eq!(counts("payments").await[0], 2);

    let version = async || {
        let map = client.map("payments").await.unwrap();
        map.query("id = 0", None).await.unwrap().all().await.unwrap()[0].1.version
    };
    for _ in 0..2 {
        let former = version().await;
        client.drop_map("payments").await.unwrap();
        assert_eq!(restore("payments").await.unwrap().rows, CARDS as u64);
        assert_eq!(counts("payments").await, [1, CARDS]);
        assert!(version().await > former, "a compare-and-set for the dropped map would succeed");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_map_that_is_restored_twice_keeps_its_order_and_the_links_of_its_latest_rows() {
    const SCHEMA: &str = "key = { name = 'id', type = 'i64', affinity = 'pump' }
        columns = [{ name = 'pump', type = 'str' }, { name = 'at', type = 'timestamp' }, { name = 'heat', type = 'i64' }]
        rolling = { entity = 'pump', time = 'at', latest = { map = 'pumps', columns = ['heat'] }, features = [{ name = 'n', agg = 'count', over = '1d' }] }";
    let cluster =
        Cluster::found_with(1, embergrid_node::runtime::Options { partition_count: 1, ..options() }).await;
    let client = cluster.client(0).await;
    let now = cluster.grid(0).time_of_day();
    client.create_map("a", Some(SCHEMA)).await.unwrap();
    let put = async |map: &str, id: i64, pump: &str, heat: i64| {
        let row = json!({ "pump": pump, "at": now.0 + id, "heat": heat });
        client.map(map).await.unwrap().put((pump, id), &row).await.unwrap();
    };
    let copy = async |map, name| {
        let folder = tempfile::tempdir().unwrap();
        client.backup(folder.path(), drop).await.unwrap();
        let backup = BackupReader::open(BackupDirectory::open(folder.path()).unwrap()).await.unwrap();
        client.restore_from(&backup, RestoreScope::Map { map, name }, drop).await.unwrap();
    };
    let column = async |statement| select(&cluster, statement).await;
    for (id, pump) in [(2, "e"), (1, "e"), (3, "e"), (4, "f"), (0, "f")] {
        put("a", id, pump, 0).await;
    }
    copy("a", "b").await;
    put("b", 5, "e", 50).await;
    copy("b", "c").await;
    let correction =
        json!({ "update": "SET heat = 10 * id + 1", "where": "id IN (0, 3, 4)", "correct": true });
    let job = call(&cluster, "POST", "maps/c/jobs/update", &correction.to_string()).await;
    over(&client, job["job"].as_u64().unwrap().try_into().unwrap()).await;
    assert_eq!(column(r#"SELECT heat FROM "c-b-pumps" ORDER BY 1"#).await, json!([[41], [50]]));
    assert_eq!(
        column("SELECT id FROM c WHERE pump = 'e' ORDER BY __created").await,
        json!([[2], [1], [3], [5]])
    );
    assert_eq!(column("SELECT id FROM c WHERE pump = 'f' ORDER BY __created").await, json!([[4], [0]]));
}

#[tokio::test(flavor = "multi_thread")]
async fn rows_from_before_the_first_rolling_feature_keep_their_order_and_can_be_backfilled() {
    const MAP: &str = "[map.a]
        key = { name = 'id', type = 'i64', affinity = 'pump' }
        columns = [{ name = 'pump', type = 'str' }, { name = 'at', type = 'timestamp' }]\n";
    const ROLLING: &str =
        "rolling = { entity = 'pump', time = 'at', features = [{ name = 'n', agg = 'count', over = '1d' }] }";
    let cluster = Cluster::found(1).await;
    let folder = tempfile::tempdir().unwrap();
    let client = cluster.client(0).await;
    let now = cluster.grid(0).time_of_day();
    for (rolling, ids) in [("", &[3_i64, 1, 2][..]), (ROLLING, &[4])] {
        call(&cluster, "POST", "apply?force=true", &format!("{MAP}{rolling}")).await;
        for id in ids {
            let row = json!({ "pump": "e", "at": now.0 });
            client.map("a").await.unwrap().put(("e", *id), &row).await.unwrap();
        }
    }
    client.backup(folder.path(), drop).await.unwrap();
    let backup = BackupReader::open(BackupDirectory::open(folder.path()).unwrap()).await.unwrap();
    client.restore_from(&backup, RestoreScope::Map { map: "a", name: "b" }, drop).await.unwrap();
    for map in ["a", "b"] {
        let job = client.map(map).await.unwrap().start_backfill().await.unwrap();
        // The backfill that the apply has started may be in the backup, and then comes back paused.
        if job.state == JobState::Paused {
            call(&cluster, "POST", &format!("jobs/{}/resume", job.job), "").await;
        }
        over(&client, job.job).await;
        // A replay orders the events of one time by their keys.
        let rows = select(&cluster, &format!("SELECT id, n FROM {map} ORDER BY __created")).await;
        assert_eq!(rows, json!([[3, 2], [1, 0], [2, 1], [4, 3]]), "{map}");
    }
}

/// A map, and the binding `limit` on it.
pub(crate) fn with_rule(map: &str, limit: u32) -> String {
    format!(
        "[map.{map}]
        key = {{ name = 'id', type = 'i64' }}
        columns = [{{ name = 'x', type = 'i64' }}]
        scores = [{{ name = 'outcome', type = 'str' }}, {{ name = 'rule', type = 'str' }}]
        {}",
        rule(map, limit)
    )
}

pub(crate) fn rule(map: &str, limit: u32) -> String {
    format!(
        "[binding.limit]
        map = '{map}'
        decision = {{ column = 'outcome', rule_column = 'rule', rules = [{{ name = 'big', when = 'x > {limit}', then = 'no' }}], otherwise = 'ok', fallback = 'no' }}"
    )
}

/// Makes a request that must succeed. An empty answer is null.
pub(crate) async fn call(cluster: &Cluster, method: &str, path: &str, body: &str) -> serde_json::Value {
    let (status, answer) = request(&cluster.nodes[0].address, method, &format!("/v1/{path}"), body).await;
    assert!(status < 300, "{path}: {answer}");
    answer.parse().unwrap_or_default()
}

pub(crate) async fn select(cluster: &Cluster, statement: &str) -> serde_json::Value {
    call(cluster, "POST", "sql", &json!({ "statement": statement }).to_string()).await["rows"].take()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rollout_during_a_backup_is_no_part_of_it() {
    let cluster = Cluster::found(1).await;
    let folder = tempfile::tempdir().unwrap();
    call(&cluster, "POST", "apply", &with_rule("a", 5)).await;
    call(&cluster, "PUT", "maps/a/rows/1", r#"{"x": 3}"#).await;
    let mut backup = Backup::begin(cluster.grid(0).clone(), Tenant::ANONYMOUS, false).await.unwrap();
    call(&cluster, "POST", "bindings/limit/shadow", &json!({ "file": rule("a", 1) }).to_string()).await;
    call(&cluster, "POST", "bindings/limit/promote", "{}").await;
    call(&cluster, "PUT", "maps/a/rows/2", r#"{"x": 3}"#).await;
    let directory = BackupDirectory::create(folder.path()).await.unwrap();
    let mut writer = BackupWriter::new(&directory);
    while let Some(file) = backup.next_file().await.unwrap() {
        writer.write(file.name, file.content).await.unwrap();
    }
    writer.finish().await.unwrap();

    let target = Cluster::found(1).await;
    target.client(0).await.restore(folder.path(), drop).await.unwrap();
    call(&target, "PUT", "maps/a/rows/3", r#"{"x": 3}"#).await;
    assert_eq!(
        select(&target, "SELECT rule FROM a ORDER BY id").await,
        json!([["otherwise@1"], ["otherwise@1"]])
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_map_is_restored_although_the_name_of_its_binding_has_served_another() {
    let cluster = Cluster::found(1).await;
    let folder = tempfile::tempdir().unwrap();
    let client = cluster.client(0).await;
    let unbind = async || call(&cluster, "DELETE", "resources/binding/limit", "").await;
    call(&cluster, "POST", "apply", &with_rule("old", 1)).await;
    unbind().await;
    call(&cluster, "POST", "apply", &with_rule("new", 1)).await;
    client.backup(folder.path(), drop).await.unwrap();
    let backup = BackupReader::open(BackupDirectory::open(folder.path()).unwrap()).await.unwrap();
    let restore = async |map| client.restore_from(&backup, RestoreScope::Map { map, name: map }, drop).await;
    unbind().await;
    for map in ["new", "old"] {
        client.drop_map(map).await.unwrap();
        restore(map).await.unwrap();
    }

    unbind().await;
    client.drop_map("new").await.unwrap();
    call(&cluster, "POST", "apply", &rule("old", 2)).await;
    assert!(restore("new").await.unwrap_err().message.contains("has a binding `limit`"));
    unbind().await;
    assert!(restore("new").await.unwrap_err().message.contains("has a revision 2"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restored_binding_shows_its_own_revisions_although_another_map_has_later_ones() {
    let cluster = Cluster::found(1).await;
    let folder = tempfile::tempdir().unwrap();
    let client = cluster.client(0).await;
    for map in ["old", "new"] {
        call(&cluster, "POST", "apply", &with_rule(map, 1)).await;
        client.backup(&folder.path().join(map), drop).await.unwrap();
        call(&cluster, "DELETE", "resources/binding/limit", "").await;
    }
    client.drop_map("old").await.unwrap();
    let backup =
        BackupReader::open(BackupDirectory::open(&folder.path().join("old")).unwrap()).await.unwrap();
    client.restore_from(&backup, RestoreScope::Map { map: "old", name: "old" }, drop).await.unwrap();
    assert_eq!(
        call(&cluster, "GET", "bindings/limit/revisions", "").await["revisions"][0]["state"],
        "stable"
    );
}
