//! Backups and restores that do not go as planned.

use std::{fs, path::Path, time::Duration};

use embergrid_api::resource::map::MapSpec;
use embergrid_base::types::Class;
use embergrid_client::{
    BackupSummary, Client, Options,
    admin::AbortRestore,
    wire::v1::{BackupPiece, admin_client::AdminClient},
};
use embergrid_core::catalog::Command;
use serde_json::json;
use tempfile::TempDir;

use crate::{
    http::request,
    jobs_failover::over,
    node::{self, PAYMENTS},
    nodes::{Cluster, options, soon},
    raw::channel,
    rolling::{CARDS, WITH_CONTEXT, number, pay, purchase, schema},
};

const ROWS: u64 = 30;

/// A backup of the map `payments`.
async fn backup() -> TempDir {
    let (node, folder) = (node::start().await, tempfile::tempdir().unwrap());
    let map = node.payments().await;
    for id in 0..ROWS as i64 {
        map.set(id, &json!({"amount": 1.0, "country": "DE"})).await.unwrap();
    }
    node.client().await.backup(folder.path(), drop).await.unwrap();
    node.stop().await;
    folder
}

/// Begins a restore, and sends the rows of one partition alone.
async fn interrupted_restore(address: &str, folder: &Path) {
    let piece = |name: &str| BackupPiece {
        file: name.to_owned(),
        first: true,
        data: fs::read(folder.join(name)).unwrap().into(),
    };
    let pieces = futures_util::stream::iter(["metadata.json", "0000.rows"].map(piece));
    let refused = AdminClient::new(channel(address).await).restore(pieces).await.unwrap_err();
    assert!(refused.message().contains("not all files"), "{refused}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_interrupted_restore_serves_nothing_until_it_is_finished_or_aborted() {
    let (folder, node) = (backup().await, node::start().await);
    let client = node.client().await;
    interrupted_restore(&node.address, folder.path()).await;

    let status = client.status(false).await.unwrap();
    assert!(status.restoring && status.partitions.healthy == 0, "{status:?}");
    for path in ["rows/1", "rows", "count", "events"].map(|path| format!("/v1/maps/payments/{path}")) {
        let (status, answer) = request(&node.address, "GET", &path, "").await;
        assert!(status == 503 && answer.contains("being restored"), "{path}: {status} {answer}");
    }
    assert_eq!(request(&node.address, "GET", "/health/ready", "").await.0, 503);
    let impatient = Options { timeout: Duration::from_millis(500), ..Options::new([&node.address]) };
    assert!(Client::with_options(impatient).await.unwrap().map("payments").await.unwrap_err().is_transient());
    assert_eq!(client.drop_map("payments").await.unwrap_err().class, Class::Conflict);

    client.call(AbortRestore {}).await.unwrap();
    assert!(client.maps().await.unwrap().is_empty());
    interrupted_restore(&node.address, folder.path()).await;
    assert_eq!(client.restore(folder.path(), drop).await.unwrap().rows, ROWS);
    assert_eq!(client.call(AbortRestore {}).await.unwrap_err().class, Class::Conflict);
    assert_eq!(client.map("payments").await.unwrap().size().await.unwrap(), ROWS);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_that_lacks_a_file_changes_nothing_and_a_failed_one_leaves_a_usable_folder() {
    let (folder, node) = (backup().await, node::start().await);
    let (client, list) = (node.client().await, folder.path().join("checksums"));
    let lines = fs::read_to_string(&list).unwrap();
    fs::write(&list, lines.split_once('\n').unwrap().1).unwrap();
    let refused = client.restore(folder.path(), drop).await.unwrap_err();
    assert!(refused.message.contains("0000.rows` is missing"), "{refused}");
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
    let (source, folder) = (Cluster::found(1).await, tempfile::tempdir().unwrap());
    let (client, now) = (source.client(0).await, source.grid(0).time_of_day());
    client.create_map("payments", Some(&schema(""))).await.unwrap();
    pay(&client.map("payments").await.unwrap(), 0..1, now).await;
    // The feature is added without a job, as if that had been cancelled.
    let added = schema(r#"{ name = "amounts", agg = "distinct", of = "amount", over = "1d" },"#);
    source
        .grid(0)
        .propose(Command::apply_map(&MapSpec::parse_file("schema", &added).unwrap()))
        .await
        .unwrap();
    client.backup(folder.path(), drop).await.unwrap();
    assert_eq!(BackupSummary::read(folder.path()).await.unwrap().awaiting_backfill, ["payments"]);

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
    let (source, folder) = (Cluster::found(1).await, tempfile::tempdir().unwrap());
    let (client, now) = (source.client(0).await, source.grid(0).time_of_day());
    client.create_map("payments", Some(WITH_CONTEXT)).await.unwrap();
    let map = client.map("payments").await.unwrap();
    for card in 0..CARDS {
        map.put(card, &purchase(card, "m", now)).await.unwrap();
    }
    client.backup(folder.path(), drop).await.unwrap();
    let summary: serde_json::Value =
        serde_json::from_slice(&fs::read(folder.path().join("metadata.json")).unwrap()).unwrap();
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
