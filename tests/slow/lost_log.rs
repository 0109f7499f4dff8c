//! A cluster that starts without the log of one node, and waits for the node that is still down.

use embergrid_catalog::Durability;

use crate::payments::{assert_all_counted, found_durable, pay};

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_log_loses_nothing_that_another_replica_has() {
    let (mut cluster, map, now) = found_durable(Durability::Async).await;
    pay(&map, 0..3, now).await;
    (0..3).for_each(|node| cluster.kill(node));
    std::fs::remove_file(cluster.folder_at_rest(1).await.join("rows/0000000001.log")).unwrap();
    cluster.restart_together(&[0, 1]).await;
    cluster.restart(2).await;
    cluster.wait_until_healthy().await;
    pay(&map, 3..4, now).await;
    assert_all_counted(&map, 4).await;
}
