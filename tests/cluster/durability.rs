//! Clusters that start from their disks, and from backups.

use std::collections::BTreeSet;

use embergrid_client::{EventKind, Map, Subscribe, Timestamp};
use embergrid_node::runtime::{Durability, Options};

use crate::{
    nodes::{Cluster, options, soon},
    rolling::{CARDS, number, pay, schema},
};

/// Three nodes that keep hardly any entries in memory, and a map with rolling features.
async fn found(durability: Durability) -> (Cluster, Map, Timestamp) {
    let mut options = Options { backup_count: 1, durability, ..options() };
    options.partition.log_entries = 2;
    let cluster = Cluster::found_with(3, options).await;
    let (client, now) = (cluster.client_of_all().await, cluster.grid(0).time_of_day());
    client.create_map("payments", Some(&schema(""))).await.unwrap();
    (cluster, client.map("payments").await.unwrap(), now)
}

/// Every payment is there, and has counted all those of its card before it.
async fn check(map: &Map, rounds: i64) {
    let mut rows = soon(map.query("", None).await.unwrap().all()).await.unwrap();
    rows.sort_by_key(|(_, row)| (number(row, "card"), number(row, "__created")));
    let counts: Vec<_> = rows.iter().map(|(_, row)| number(row, "n").unwrap()).collect();
    assert_eq!(counts, (0..CARDS).flat_map(|_| 0..5 * rounds).collect::<Vec<_>>());
}

#[tokio::test(flavor = "multi_thread")]
async fn rows_windows_and_tokens_survive_a_restart_of_all_nodes() {
    let (mut cluster, map, now) = found(Durability::Sync).await;
    let mut events = map.subscribe(Subscribe::default()).await.unwrap();
    while soon(events.next()).await.unwrap().kind != EventKind::SnapshotEnd {}
    let from = events.token();
    drop(events);
    pay(&map, 0..10, now).await;

    (0..3).for_each(|node| cluster.kill(node));
    cluster.restart_together(&[0, 1, 2]).await;
    pay(&map, 10..11, now).await;
    check(&map, 11).await;

    let (mut events, mut seen) =
        (map.subscribe(Subscribe { from, ..Subscribe::default() }).await.unwrap(), BTreeSet::new());
    while (seen.len() as i64) < 55 * CARDS {
        let event = soon(events.next()).await.unwrap();
        assert!(
            event.kind == EventKind::Bookmark
                || (event.kind == EventKind::Added && seen.insert(event.key.clone())),
            "{event:?}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_log_loses_nothing_that_another_replica_has() {
    let (mut cluster, map, now) = found(Durability::Async).await;
    pay(&map, 0..3, now).await;
    (0..3).for_each(|node| cluster.kill(node));
    std::fs::remove_file(cluster.folder(1).join("rows/0000000001.log")).unwrap();
    cluster.restart_together(&[0, 1]).await;
    cluster.restart(2).await;
    cluster.wait_until_healthy().await;
    pay(&map, 3..4, now).await;
    check(&map, 4).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_under_load_is_restored_into_a_cluster_of_another_size() {
    let (cluster, map, now) = found(Durability::Async).await;
    pay(&map, 0..3, now).await;
    let (folder, client) = (tempfile::tempdir().unwrap(), cluster.client(1).await);
    tokio::join!(pay(&map, 3..6, now), async { soon(client.backup(folder.path(), drop)).await.unwrap() });

    let other = Cluster::found_with(2, Options { partition_count: 5, ..options() }).await;
    let client = other.client(0).await;
    assert!(soon(client.restore(folder.path(), drop)).await.unwrap() as i64 >= 15 * CARDS);
    // Those that the backup has are overwritten, which is no event: rows and histories must be of the same moment.
    let map = client.map("payments").await.unwrap();
    pay(&map, 3..7, now).await;
    check(&map, 7).await;
}
