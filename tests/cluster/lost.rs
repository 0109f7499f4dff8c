//! Partitions whose rows are gone.

use std::time::Duration;

use embergrid_client::{BackupDirectory, Client, Options, admin::ResetLost};
use embergrid_node::runtime::Grid;
use embergrid_types::{Class, Key};
use serde_json::{Value, json};

use crate::{
    node::PAYMENTS,
    nodes::{Cluster, options, soon},
};

const ROWS: i64 = 60;

fn lost(grid: &Grid) -> usize {
    grid.catalog().configurations().iter().filter(|held| held.is_lost()).count()
}

#[tokio::test(flavor = "multi_thread")]
async fn what_is_lost_answers_with_an_error_until_it_is_reset() {
    let alone = embergrid_node::runtime::Options {
        backup_count: 0,
        durability: embergrid_catalog::Durability::Off,
        ..options()
    };
    let mut cluster = Cluster::found_with(3, alone).await;
    let client = cluster.client_of_all().await;
    client.create_map("payments", Some(PAYMENTS)).await.unwrap();
    let map = client.map("payments").await.unwrap();
    for id in 0..ROWS {
        map.set(id, &json!({"amount": 1.0, "country": "DE"})).await.unwrap();
    }
    let gone = cluster.grid(2).me();
    let grid = cluster.grid(0);
    let is_gone = |id: &i64| grid.primary_of(grid.partition_of(&Key::from(*id))) == Some(gone);
    let (gone, kept): (Vec<i64>, Vec<i64>) = (0..ROWS).partition(is_gone);
    assert!(!gone.is_empty() && !kept.is_empty());
    cluster.kill(2);
    cluster.restart(2).await;
    cluster.wait_until("what only the restarted node had is lost", |grid| lost(grid) > 0).await;

    let mut impatient = Options::new([&cluster.nodes[0].address]);
    impatient.timeout = Duration::from_millis(500);
    let client = Client::with_options(impatient).await.unwrap();
    let status = client.status(false).await.unwrap();
    assert_eq!(status.partitions.lost as usize, lost(cluster.grid(0)));
    let map = client.map("payments").await.unwrap();
    let error = map.get::<Value>(gone[0]).await.unwrap_err();
    assert_eq!(error.class, Class::Unavailable, "{error}");
    assert!(error.message.contains("is lost"), "{error}");
    assert_eq!(map.size().await.unwrap_err().class, Class::Unavailable);

    // The other partitions may be moving to the restarted node, which can take longer than that timeout.
    let patient = cluster.client(0).await;
    assert!(patient.map("payments").await.unwrap().get::<Value>(kept[0]).await.unwrap().is_some());

    let count = lost(cluster.grid(0));
    let folder = tempfile::tempdir().unwrap();
    assert!(patient.backup(folder.path(), drop).await.unwrap_err().to_string().contains("--skip-lost"));
    let summary = patient
        .backup_to(&BackupDirectory::create(folder.path()).await.unwrap(), None, true, drop)
        .await
        .unwrap();
    assert_eq!(summary.skipped_partitions.len(), count);
    let other = crate::node::start().await;
    assert_eq!(other.client().await.restore(folder.path(), drop).await.unwrap().rows, kept.len() as u64);
    other.stop().await;

    assert_eq!(client.call(ResetLost::default()).await.unwrap().partitions as usize, count);
    cluster.wait_until_healthy().await;
    let map = cluster.client(1).await.map("payments").await.unwrap();
    assert_eq!(soon(map.get::<Value>(gone[0])).await.unwrap(), None);
    assert_eq!(soon(map.size()).await.unwrap(), kept.len() as u64);
    soon(map.set(gone[0], &json!({"amount": 2.0, "country": "DE"}))).await.unwrap();
}
