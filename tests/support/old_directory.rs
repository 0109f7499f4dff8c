//! A cluster with payments, one of whose nodes gets an old copy of its data directory back.

use std::{fs, path::Path, time::Duration};

use embergrid_catalog::Durability;
use embergrid_client::{Client, Map};
use embergrid_node::runtime::{Grid, Options};

use super::{
    nodes::{Cluster, options, soon},
    payments::{CARDS, pay, schema},
};

/// Three nodes with two copies of each row.
pub(crate) async fn found(wait_for_copies: Duration) -> Cluster {
    let options = Options { backup_count: 1, durability: Durability::Sync, wait_for_copies, ..options() };
    let cluster = Cluster::found_with(3, options).await;
    cluster.client_of_all().await.create_map("payments", Some(&schema(""))).await.unwrap();
    write(&cluster, 0).await;
    cluster
}

async fn client_and_map(cluster: &Cluster) -> (Client, Map) {
    let living = cluster.nodes.iter().position(|node| node.living().is_some()).unwrap();
    let client = cluster.client(living).await;
    let map = client.map("payments").await.unwrap();
    (client, map)
}

/// Writes five payments of each card.
pub(crate) async fn write(cluster: &Cluster, round: i64) {
    let now = cluster.nodes.iter().find_map(|node| node.living()).unwrap().time_of_day();
    pay(&client_and_map(cluster).await.1, round..round + 1, now).await;
}

pub(crate) async fn rounds_stored(cluster: &Cluster) -> f64 {
    let (_client, map) = client_and_map(cluster).await;
    // A failover may take longer than a query waits.
    let rows = soon(async {
        loop {
            match async { map.query("", None).await?.all().await }.await {
                Err(error) if error.is_transient() => tokio::time::sleep(Duration::from_millis(50)).await,
                rows => break rows.unwrap(),
            }
        }
    })
    .await;
    rows.len() as f64 / (5 * CARDS) as f64
}

pub(crate) fn copy(from: &Path, to: &Path) {
    drop(fs::remove_dir_all(to));
    fs::create_dir_all(to).unwrap();
    for item in fs::read_dir(from).unwrap().map(Result::unwrap) {
        match item.file_type().unwrap().is_dir() {
            true => copy(&item.path(), &to.join(item.file_name())),
            // A temporary file may be gone by now.
            false => drop(fs::copy(item.path(), to.join(item.file_name()))),
        }
    }
}

/// Copies a node's folder, writes another round and another map, kills all nodes, and puts the copy back.
pub(crate) async fn put_back(cluster: &mut Cluster, node: usize) {
    let aside = cluster.folder(9);
    copy(&cluster.folder(node), &aside);
    write(cluster, 1).await;
    client_and_map(cluster).await.0.create_map("later", None).await.unwrap();
    let version = cluster.nodes.iter().filter_map(|node| node.living()).map(Grid::adopted).max();
    cluster.wait_until("all have the map", |grid| Some(grid.adopted()) >= version).await;
    (0..3).for_each(|node| cluster.kill(node));
    copy(&aside, &cluster.folder_at_rest(node).await);
}
