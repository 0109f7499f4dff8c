//! The jobs, erasures and rollouts that a restore brings back, and its list for the operator.

use std::{fs, path::Path, time::Duration};

use embergrid_client::{BackupDirectory, BackupReader, RestoreScope, Restored, report::job::JobState};
use embergrid_node::runtime::Options;
use embergrid_service::backup::Verification;
use embergrid_types::Class;
use serde_json::{Value, json};
use tokio::time::sleep;

use crate::{
    backup::{call, rule, select, with_rule},
    job_end::over,
    nodes::{Cluster, options, soon},
};

async fn cluster_of(partition_count: u16) -> Cluster {
    let purge_grace = Duration::from_millis(50);
    Cluster::found_with(1, Options { partition_count, purge_grace, ..options() }).await
}

async fn open(backup: &Path) -> BackupReader<BackupDirectory> {
    BackupReader::open(BackupDirectory::open(backup).unwrap()).await.unwrap()
}

async fn back_up(cluster: &Cluster, backup: &Path) {
    assert_eq!(cluster.client(0).await.backup(backup, drop).await.unwrap().ledger_error, None);
}

/// Restores after a dry run, which must change nothing and predict the result.
async fn restore(cluster: &Cluster, backup: &Path, scope: RestoreScope<'_>) -> Restored {
    let client = cluster.client(0).await;
    let backup = open(backup).await;
    let version = cluster.grid(0).catalog().version;
    let predicted = client.check_restore(&backup, scope, drop).await.unwrap();
    assert_eq!(cluster.grid(0).catalog().version, version);

    let restored = client.restore_from(&backup, scope, drop).await.unwrap();
    assert_eq!(restored, predicted);
    restored
}

fn commands(restored: &Restored, kind: &str) -> Vec<String> {
    restored.checklist.iter().filter(|item| item.kind == kind).map(|item| item.command.clone()).collect()
}

const ACCOUNTS: u64 = 300;

async fn define_accounts(cluster: &Cluster, name: &str, max_memory: &str) {
    let map = format!(
        "[map.{name}]
        key = {{ name = 'id', type = 'i64' }}
        columns = [{{ name = 'cents', type = 'i64' }}, {{ name = 'note', type = 'str' }}]
        max_memory = '{max_memory}'"
    );
    call(cluster, "POST", "apply?force=true", &map).await;
}

async fn charged(cluster: &Cluster, map: &str) -> u64 {
    select(cluster, &format!("SELECT count(*) FROM {map} WHERE cents = 999")).await[0][0].as_u64().unwrap()
}

/// Pauses job 1 when it has charged more than `before` accounts, and returns their number.
async fn pause_after(cluster: &Cluster, before: u64) -> u64 {
    soon(async {
        while charged(cluster, "accounts").await <= before {
            sleep(Duration::from_millis(10)).await;
        }
    })
    .await;
    let done = call(cluster, "POST", "jobs/1/pause", "").await["done"].as_u64().unwrap();
    assert!(done < ACCOUNTS);
    assert_eq!(charged(cluster, "accounts").await, done);
    done
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restored_update_reaches_each_row_once_in_any_number_of_partitions() {
    let folder = tempfile::tempdir().unwrap();
    let [first, second] = ["first", "second"].map(|name| folder.path().join(name));

    // The update lengthens each row, so `max_memory` stops it halfway.
    let original = cluster_of(3).await;
    define_accounts(&original, "accounts", "100 KB").await;
    let rows = Vec::from_iter((0..ACCOUNTS).map(|id| json!({ "id": id, "cents": 1_000, "note": "" })));
    call(&original, "POST", "maps/accounts/rows", &json!(rows).to_string()).await;
    let update =
        json!({ "update": format!("SET cents = cents - 1, note = '{}'", "x".repeat(1_000)), "all": true });
    call(&original, "POST", "maps/accounts/jobs/update", &update.to_string()).await;
    let done = pause_after(&original, 0).await;
    back_up(&original, &first).await;

    // The job goes on for a while in other partitions, and is backed up again.
    let other = cluster_of(5).await;
    let restored = restore(&other, &first, RestoreScope::Cluster).await;
    assert_eq!(commands(&restored, "job"), ["embergrid job resume 1"]);
    let job = other.client(0).await.job(1).await.unwrap();
    assert_eq!((job.state, job.done), (JobState::Paused, Some(done)));
    define_accounts(&other, "accounts", "200 KB").await;
    call(&other, "POST", "jobs/1/resume", "").await;
    pause_after(&other, done).await;
    back_up(&other, &second).await;

    let restored = restore(&original, &second, RestoreScope::Map { map: "accounts", name: "copy" }).await;
    assert_eq!(commands(&restored, "job"), ["embergrid job resume 2"]);
    define_accounts(&original, "copy", "1 MB").await;
    call(&original, "POST", "jobs/2/resume", "").await;
    let job = over(&original.client(0).await, 2).await;
    assert_eq!((job.state, job.done), (JobState::Done, Some(ACCOUNTS)));
    assert_eq!([charged(&original, "copy").await, charged(&original, "accounts").await], [ACCOUNTS, done]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restored_canary_serves_no_row_until_the_operator_goes_on_with_it() {
    let folder = tempfile::tempdir().unwrap();
    let backup = folder.path().join("monday");
    let original = cluster_of(1).await;
    call(&original, "POST", "apply", &with_rule("a", 5)).await;
    call(&original, "POST", "bindings/limit/shadow", &json!({ "file": rule("a", 1) }).to_string()).await;
    call(&original, "POST", "bindings/limit/canary", r#"{"percent": 100}"#).await;
    back_up(&original, &backup).await;

    let new = cluster_of(1).await;
    let restored = restore(&new, &backup, RestoreScope::Cluster).await;
    assert_eq!(commands(&restored, "rollout"), ["embergrid binding canary limit --percent 100"]);
    call(&new, "PUT", "maps/a/rows/1", r#"{"x": 3}"#).await;
    call(&new, "POST", "bindings/limit/canary", r#"{"percent": 100}"#).await;
    call(&new, "PUT", "maps/a/rows/2", r#"{"x": 3}"#).await;
    assert_eq!(select(&new, "SELECT rule FROM a ORDER BY id").await, json!([["otherwise@1"], ["big@2"]]));
}

const PAYMENTS: &str = "[map.payments]
    key = { name = 'id', type = 'i64', affinity = 'card' }
    columns = [{ name = 'card', type = 'str' }, { name = 'email', type = 'str' }, { name = 'device', type = 'str' }, { name = 'time', type = 'timestamp' }]
    rolling = { entity = 'card', time = 'time', latest = { map = 'cards', columns = ['email', 'earlier_email'] }, features = [{ name = 'n', agg = 'count', over = '1d' }] }
    computed = [{ name = 'owner', expr = 'coalesce(first_email, email)' }, { name = 'earlier_email', expr = 'first_email' }]
    context = { deadline_ms = 60000, windows = [{ entity = 'device', features = [{ name = 'first_email', agg = 'first', of = 'email', over = '1d' }, { name = 'uses', agg = 'count', over = '1d' }] }] }";

async fn pay(cluster: &Cluster, map: &str, id: i64, person: &str, device: &str) {
    let time = cluster.grid(0).time_of_day().to_string();
    let row =
        json!({ "card": person, "email": format!("{person}@example.org"), "device": device, "time": time });
    call(cluster, "PUT", &format!("maps/{map}/rows/{id}"), &row.to_string()).await;
}

/// Erases an entity of `payments`, and returns the job when it is done.
async fn erase(cluster: &Cluster, entity: &str, value: &str) -> Value {
    let request = json!({ "entity": entity, "values": [value] }).to_string();
    let job = call(cluster, "POST", "maps/payments/jobs/erase", &request).await["job"].as_u64().unwrap();
    json!(over(&cluster.client(0).await, job.try_into().unwrap()).await)
}

/// The rows of a map of payments and of its latest map, before and after payments that read its window
/// states.
async fn observe(cluster: &Cluster, map: &str, latest: &str) -> Value {
    let latest = select(cluster, &format!(r#"SELECT email, earlier_email FROM "{latest}" ORDER BY 1"#)).await;
    pay(cluster, map, 100, "ida", "shared").await;
    pay(cluster, map, 101, "eve", "stolen").await;
    json!([
        latest,
        select(cluster, &format!("SELECT id, n, uses, first_email, owner FROM {map} ORDER BY id")).await
    ])
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_has_the_result_of_the_erasures_that_have_followed_its_backup() {
    let folder = tempfile::tempdir().unwrap();
    let [monday, tuesday] = ["monday", "tuesday"].map(|name| folder.path().join(name));
    let original = cluster_of(3).await;
    call(&original, "POST", "apply", PAYMENTS).await;

    // Bob has come back since his erasure, so his new payment stays.
    pay(&original, "payments", 0, "bob", "own").await;
    erase(&original, "card", "bob").await;
    let payments = [("bob", "own"), ("ida", "shared"), ("tom", "shared"), ("eve", "stolen")];
    for (id, (person, device)) in (1..).zip(payments) {
        pay(&original, "payments", id, person, device).await;
    }
    back_up(&original, &monday).await;

    // The first copy is too early for the erasures, which name it.
    restore(&original, &monday, RestoreScope::Map { map: "payments", name: "early" }).await;
    erase(&original, "card", "ida").await;
    let report = erase(&original, "device", "stolen").await;
    let unreached = report["erasure"]["unreached"].as_array().unwrap();
    assert!(unreached.iter().any(|place| place["kind"] == "copy" && place["name"] == "early"), "{report}");

    // The same cluster knows the erasures. A new one finds them in the ledger beside the backups.
    let copied = restore(&original, &monday, RestoreScope::Map { map: "payments", name: "copy" }).await;
    assert_eq!((copied.erasures, copied.erased_rows, copied.checklist.len()), (2, 2, 0));
    back_up(&original, &tuesday).await;
    let new = cluster_of(2).await;
    let restored = restore(&new, &monday, RestoreScope::Cluster).await;
    assert_eq!((restored.erasures, restored.erased_rows), (2, 2));

    let expected = observe(&original, "payments", "cards").await;
    assert_eq!(expected[0], json!([["bob@example.org", null], ["tom@example.org", null]]));
    assert_eq!(observe(&original, "copy", "copy-cards").await, expected);
    assert_eq!(observe(&new, "payments", "cards").await, expected);

    // The restored cluster has adopted the ledger, and needs no file any more.
    let files = fs::read_dir(folder.path()).unwrap().map(|entry| entry.unwrap().path());
    let [ledger] = &Vec::from_iter(files.filter(|path| path.is_file()))[..] else { panic!("one ledger") };
    let text = fs::read_to_string(ledger).unwrap();
    fs::write(ledger, text.replace("payments", "receipts")).unwrap();
    let scope = RestoreScope::Map { map: "payments", name: "again" };
    let rejected = new.client(0).await.restore_from(&open(&monday).await, scope, drop).await.unwrap_err();
    assert!(rejected.class == Class::Invalid && rejected.message.contains("was changed"), "{rejected}");

    let backup = open(&monday).await;
    let mut verification = Verification::default();
    verification.check("metadata.json", backup.read("metadata.json").await.unwrap()).unwrap();
    let (name, content) = backup.read_ledgers().await.unwrap().remove(0);
    assert!(verification.check(&name, content).unwrap_err().message.contains("was changed"));

    fs::remove_file(ledger).unwrap();
    let again = restore(&new, &monday, scope).await;
    assert_eq!(again.erased_rows, 2);
    assert!(again.checklist[0].note.starts_with("there is no ledger of erasures"), "{again:?}");
}
