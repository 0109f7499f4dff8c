//! The writes of many connections share the ticks of a worker.

use std::sync::mpsc;

use embergrid_node::runtime::Options;
use serde_json::json;
use tokio::{
    sync::oneshot,
    task::{JoinSet, yield_now},
};

use crate::{
    node::PAYMENTS,
    nodes::{Cluster, options, soon},
};

const CLIENTS: u64 = 48;

/// The test's runtime has a single thread, so its clients have sent their writes once it has yielded often
/// enough.
#[tokio::test]
async fn writes_that_wait_in_many_connections_are_executed_together() {
    let cluster = Cluster::found_with(1, Options { workers: Some(1), backup_count: 0, ..options() }).await;
    let grid = cluster.grid(0);
    cluster.client(0).await.create_map("payments", Some(PAYMENTS)).await.unwrap();

    let row = json!({"amount": 1.0, "country": "DE"});
    let mut maps = Vec::new();
    for _ in 0..CLIENTS {
        let map = cluster.client(0).await.map("payments").await.unwrap();
        map.set(0_i64, &row).await.unwrap();
        maps.push(map);
    }

    // While the worker thread is blocked, one write of each client arrives in its sockets.
    let (has_blocked, blocked) = oneshot::channel();
    let (release, released) = mpsc::channel::<()>();
    grid.worker_threads()[0].spawn(async move {
        has_blocked.send(()).unwrap();
        released.recv().unwrap_err();
    });
    blocked.await.unwrap();

    let mut writes = JoinSet::new();
    for (key, map) in (1_i64..).zip(&maps) {
        let map = map.clone();
        let row = row.clone();
        writes.spawn(async move { map.set(key, &row).await.unwrap() });
    }
    for _ in 0..100 {
        yield_now().await;
    }

    let ticks = grid.metrics().worker_ticks("0");
    let before = ticks.value();
    drop(release);
    soon(writes.join_all()).await;

    // Timers and leases cause some ticks too.
    let taken = ticks.value() - before;
    assert!(taken <= CLIENTS / 2, "{CLIENTS} writes took {taken} ticks");
}
