//! Clusters that start from their disks, and from backups.

use std::collections::BTreeSet;

use embergrid_catalog::{Catalog, Durability};
use embergrid_client::{EventKind, Map, Subscribe};
use embergrid_control::Survivor;
use embergrid_node::runtime::{Options, ReplicaCounts};

use crate::{
    nodes::{Cluster, options, soon},
    payments::{CARDS, assert_all_counted, found_durable, pay, schema},
};

#[tokio::test(flavor = "multi_thread")]
async fn rows_windows_and_tokens_survive_a_restart_of_all_nodes() {
    let (mut cluster, map, now) = found_durable(Durability::Sync).await;
    let from = token(&map).await;
    pay(&map, 0..10, now).await;

    (0..3).for_each(|node| cluster.kill(node));
    cluster.restart_together(&[0, 1, 2]).await;
    pay(&map, 10..11, now).await;
    assert_all_counted(&map, 11).await;
    check_resumes(&map, from, 11).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_outlives_the_replicas_that_had_its_entries() {
    let (mut cluster, map, now) = found_durable(Durability::Async).await;
    let from = token(&map).await;
    for (node, round) in (0..2).zip(0..) {
        let id = cluster.grid(node).me();
        soon(cluster.grid(node).drain(id)).await.unwrap();
        pay(&map, round..round + 1, now).await;
        let holds_nothing =
            |catalog: &Catalog| ReplicaCounts::of(id, catalog) == ReplicaCounts { primaries: 0, backups: 0 };
        cluster.wait_until("it holds nothing", |grid| holds_nothing(&grid.catalog())).await;
        cluster.kill(node);
        std::fs::remove_dir_all(cluster.folder_at_rest(node).await.join("rows")).unwrap();
        cluster.restart(node).await;
        cluster.wait_until_healthy().await;
    }
    // What was shipped gives the rows too.
    (0..3).for_each(|node| cluster.kill(node));
    cluster.restart_together(&[0, 1, 2]).await;
    assert_all_counted(&map, 2).await;
    check_resumes(&map, from, 2).await;
}

/// A token of the present.
pub(crate) async fn token(map: &Map) -> Option<String> {
    let mut events = map.subscribe(Subscribe::default()).await.unwrap();
    while soon(events.next()).await.unwrap().kind != EventKind::SnapshotEnd {}
    events.token()
}

/// Every payment follows the token, once.
async fn check_resumes(map: &Map, from: Option<String>, rounds: i64) {
    let mut events = map.subscribe(Subscribe { from, ..Subscribe::default() }).await.unwrap();
    let mut seen = BTreeSet::new();
    while (seen.len() as i64) < 5 * rounds * CARDS {
        let event = soon(events.next()).await.unwrap();
        assert!(
            matches!(event.kind, EventKind::Bookmark | EventKind::Unavailable)
                || (event.kind == EventKind::Added && seen.insert(event.key.clone())),
            "{event:?}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_takes_the_disk_space_of_its_source_and_is_read_back() {
    let mut cluster = Cluster::found_with(3, Options { backup_count: 2, ..options() }).await;
    cluster.wait_until_healthy().await;
    let client = cluster.client_of_all().await;
    let now = cluster.grid(0).time_of_day();
    client.create_map("payments", Some(&schema(""))).await.unwrap();
    client.create_map("blobs", None).await.unwrap();
    let map = client.map("payments").await.unwrap();
    let blobs = client.map("blobs").await.unwrap();
    pay(&map, 0..1, now).await;
    let puts = soon(blobs.put_all_raw((0..200).map(|key| (key, vec![1; 10_000].into())))).await.unwrap();
    puts.into_iter().for_each(|put| drop(put.unwrap()));

    cluster.kill(1);
    std::fs::remove_dir_all(cluster.folder_at_rest(1).await.join("rows")).unwrap();
    cluster.restart(1).await;
    cluster.wait_until_healthy().await;
    let bytes = |node| -> u64 {
        let files = std::fs::read_dir(cluster.folder(node).join("rows")).unwrap();
        files.filter_map(|file| Some(file.ok()?.metadata().ok()?.len())).sum()
    };
    assert!((2_000_000..bytes(0) * 115 / 100).contains(&bytes(1)), "{} of {}", bytes(1), bytes(0));

    (0..3).for_each(|node| cluster.kill(node));
    cluster.restart_together(&[0, 1, 2]).await;
    cluster.wait_until_healthy().await;
    pay(&map, 1..2, now).await;
    assert_all_counted(&map, 2).await;
    assert_eq!(blobs.size().await.unwrap(), 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_under_load_is_restored_into_a_cluster_of_another_size() {
    let (cluster, map, now) = found_durable(Durability::Async).await;
    pay(&map, 0..3, now).await;
    let folder = tempfile::tempdir().unwrap();
    let client = cluster.client(1).await;
    tokio::join!(pay(&map, 3..6, now), async { soon(client.backup(folder.path(), drop)).await.unwrap() });

    let other = Cluster::found_with(2, Options { partition_count: 5, ..options() }).await;
    let client = other.client(0).await;
    assert!(soon(client.restore(folder.path(), drop)).await.unwrap().rows as i64 >= 15 * CARDS);
    // Those that the backup has are overwritten, which is no event: rows and window states must be of the
    // same moment.
    let map = client.map("payments").await.unwrap();
    pay(&map, 3..7, now).await;
    assert_all_counted(&map, 7).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_last_data_folder_goes_on_as_a_new_cluster_that_empty_nodes_join() {
    let mut cluster = Cluster::found(3).await;
    let client = cluster.client(0).await;
    let now = cluster.grid(0).time_of_day();
    let old = cluster.grid(0).cluster();
    client.create_map("payments", Some(&schema(""))).await.unwrap();
    pay(&client.map("payments").await.unwrap(), 0..2, now).await;
    (0..3).for_each(|node| cluster.kill(node));

    // A killed node lets go of its folder in a moment.
    let survivor = soon(async {
        loop {
            match Survivor::open(&cluster.folder(2)).await {
                Ok(survivor) => return survivor,
                Err(_) => tokio::time::sleep(std::time::Duration::from_millis(20)).await,
            }
        }
    });
    survivor.await.force_new_cluster().await.unwrap();
    cluster.restart(2).await;
    cluster.wait_until_healthy().await;
    assert_ne!(cluster.grid(2).cluster(), old);
    let map = cluster.client(2).await.map("payments").await.unwrap();
    assert_all_counted(&map, 2).await;
    assert!(cluster.grid(2).catalog().configurations().iter().all(|held| held.start.seq.0 > 1 << 40));

    std::fs::rename(cluster.folder(0), cluster.folder(0).with_extension("gone")).unwrap();
    cluster.restart(0).await;
    cluster.wait_until("the empty node is a member", |grid| grid.catalog().members().count() == 2).await;
    cluster.wait_until_healthy().await;
    pay(&map, 2..3, now).await;
    assert_all_counted(&map, 3).await;
}
