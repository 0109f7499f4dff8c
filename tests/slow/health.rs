//! What a node tells of its cluster is what a read or write through it meets, also without a quorum.

use std::time::Duration;

use embergrid_catalog::{Durability, Health, NodeState, Replica};
use embergrid_client::{Client, Options, report::status::ClusterStatus};
use embergrid_node::runtime::{self, Grid};
use embergrid_types::Class;
use futures_util::future::{join, join_all};
use serde_json::{Value, json};

use crate::{
    node::PAYMENTS,
    nodes::{Cluster, options, soon},
    requests::{json_of, request},
};

const ROWS: i64 = 100;

/// Three nodes with a backup of each partition.
async fn cluster() -> Cluster {
    let cluster = Cluster::found_with(
        3,
        runtime::Options { backup_count: 1, durability: Durability::Off, ..options() },
    )
    .await;
    let client = cluster.client_of_all().await;
    client.create_map("payments", Some(PAYMENTS)).await.unwrap();
    let map = client.map("payments").await.unwrap();
    for id in 0..ROWS {
        map.set(id, &json!({"amount": 1.0, "country": "DE"})).await.unwrap();
    }
    cluster
}

async fn status(address: &str) -> ClusterStatus {
    Client::connect(address).await.unwrap().status(true).await.unwrap()
}

fn states(status: &ClusterStatus) -> Vec<&str> {
    status.nodes.iter().map(|node| node.state.as_str()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_last_of_three_nodes_says_that_nothing_can_be_read_or_written() {
    let mut cluster = cluster().await;
    let last = cluster.nodes[0].address.clone();
    assert_eq!(json_of(&last, "GET", "/health/ready", "").await, (200, json!({ "ready": true })));
    cluster.kill(1);
    cluster.kill(2);
    cluster.wait_until("nothing is served", |grid| !grid.health().is_serving()).await;
    // The failure detector has decided, and so has everything that tells of it.
    let told = status(&last).await;
    let totals = &told.partitions;
    assert_eq!((totals.total, totals.unavailable), (13, 13), "{totals:?}");
    assert!(told.partitions.each.iter().all(|one| one.state == "unavailable"));
    let (code, ready) = json_of(&last, "GET", "/health/ready", "").await;
    assert_eq!((code, &ready["ready"]), (503, &json!(false)));
    assert!(ready["reason"].as_str().unwrap().contains("13 are unavailable and 0 are lost"), "{ready}");
    let (_, metrics) = request(&last, "GET", "/metrics", "").await;
    assert!(metrics.contains("embergrid_partitions{health=\"unavailable\"} 13"), "{metrics}");
    let mut impatient = Options::new([&last]);
    impatient.timeout = Duration::from_millis(300);
    let map = Client::with_options(impatient).await.unwrap().map("payments").await.unwrap();
    // Each read fails only at its timeout, so they run concurrently.
    for read in join_all((0..ROWS).map(|id| map.get::<Value>(id))).await {
        let error = read.unwrap_err();
        assert!(matches!(error.class, Class::Unavailable | Class::Deadline), "{error}");
    }
    cluster
        .wait_until("the others are down", |grid| {
            grid.health().node(grid.me()) == NodeState::Up && downs(grid) == 2
        })
        .await;
    cluster.wait_until("nobody leads", |grid| grid.leader().is_none()).await;
    let told = status(&last).await;
    assert_eq!(
        (
            told.leader.as_deref().unwrap_or_default(),
            states(&told).iter().filter(|state| **state == "down").count()
        ),
        ("", 2)
    );
    assert_eq!(json_of(&last, "GET", "/health/safe-to-stop", "").await.0, 503);

    // Some partitions have lost both their nodes. The others are served, so the nodes are ready.
    cluster.restart(1).await;
    cluster.restart(2).await;
    cluster
        .wait_until("what can be served is", |grid| {
            let health = grid.health();
            health.count(Health::Lost) > 0
                && health.count(Health::Lost) + health.count(Health::Healthy) == health.partitions().len()
        })
        .await;
    for node in &cluster.nodes {
        assert_eq!(request(&node.address, "GET", "/health/ready", "").await.0, 200);
        let lost = status(&node.address).await.partitions.lost;
        let (_, metrics) = request(&node.address, "GET", "/metrics", "").await;
        assert!(metrics.contains(&format!("embergrid_partitions{{health=\"lost\"}} {lost}\n")), "{metrics}");
    }
}

fn downs(grid: &Grid) -> usize {
    let catalog = grid.catalog();
    let health = grid.health();
    catalog.members().filter(|member| health.node(member.node.id) == NodeState::Down).count()
}

/// It is heard, so only it can tell.
#[tokio::test(flavor = "multi_thread")]
async fn a_node_learns_what_another_cannot_serve() {
    // Of five nodes three die: the two that are left hear each other, and have no quorum.
    let options = runtime::Options { backup_count: 1, ..options() };
    let mut cluster = Cluster::found_with(5, options).await;
    for node in 2..5 {
        cluster.kill(node);
    }
    // What both replicas of are left can be read, wherever one asks.
    let left = [cluster.grid(0).me(), cluster.grid(1).me()];
    let is_whole = |grid: &Grid| -> Vec<bool> {
        let catalog = grid.catalog();
        let held = catalog.configurations().iter();
        // A sole holder needs a lease of the control leader: one may be left if the cluster saw a node fail
        // before the next died.
        let is_whole = |in_sync: &[Replica]| {
            in_sync.len() > 1 && in_sync.iter().all(|replica| left.contains(&replica.node))
        };
        held.map(|held| is_whole(&held.in_sync)).collect()
    };
    let is_told = |grid: &Grid| {
        let health = grid.health();
        let served = health.partitions().iter().map(|health| *health != Health::Unavailable);
        served.eq(is_whole(grid))
    };
    cluster.wait_until("each knows what the other serves", is_told).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn writes_that_wait_for_a_backup_are_answered_when_the_majority_is_lost() {
    let mut cluster = cluster().await;
    let last = cluster.nodes[0].address.clone();
    cluster.kill(1);
    cluster.kill(2);

    // The node still has its leases, so it appends the writes to its own partitions, and can never commit
    // them.
    let rows: Vec<Value> = (0..ROWS).map(|id| json!({"id": id, "amount": 2.0, "country": "DE"})).collect();
    let batch = Value::from(rows).to_string();
    let paths: Vec<String> = (0..20).map(|id| format!("/v1/maps/payments/rows/{id}")).collect();
    let singles = paths.iter().map(|path| json_of(&last, "PUT", path, r#"{"amount": 2.0, "country": "DE"}"#));
    let writes = join(json_of(&last, "POST", "/v1/maps/payments/rows", &batch), join_all(singles));

    let ((_, report), singles) = soon(writes).await;
    assert!(report["failed"].as_u64().is_some_and(|failed| failed > 0), "{report}");
    assert!(singles.iter().any(|(code, _)| *code == 503), "{singles:?}");
}
