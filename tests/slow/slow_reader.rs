//! A query whose reader is so slow that partitions move twice before it ends.

use std::time::Duration;

use embergrid_node::runtime::{Grid, Options};

use crate::{
    cards::cards,
    nodes::{Cluster, options, soon},
};

#[tokio::test(flavor = "multi_thread")]
async fn a_slow_reader_outlasts_two_moves_of_a_partition() {
    const ROWS: i64 = 1_200;
    let mut cluster =
        Cluster::found_with(3, Options { partition_count: 12, backup_count: 2, ..options() }).await;
    let client = cluster.client(0).await;
    cards(&client, ROWS, &"n".repeat(24_000)).await;
    let mut result = client.sql("SELECT note FROM cards").await.unwrap();
    let mut count = 0;
    let mut read_until = async |rows| {
        while count < rows
            && let Some(batch) = soon(result.next_batch()).await.unwrap()
        {
            count += batch.values().unwrap().len() as i64;
        }
        count
    };
    cluster.kill(2);
    cluster.wait_until("a node is down", |grid| grid.catalog().up().len() == 2).await;
    // The partitions of that node fail once, and most then wait for their turn at another.
    read_until(ROWS / 6).await;
    cluster.restart_together(&[2]).await;
    let third = cluster.grid(2).me();
    let is_back =
        |grid: &Grid| grid.partitions().filter(|at| grid.primary_of(*at) == Some(third)).count() == 4;
    tokio::join!(cluster.wait_until("it leads again", is_back), tokio::time::sleep(Duration::from_secs(6)));
    assert_eq!(read_until(i64::MAX).await, ROWS);
}
