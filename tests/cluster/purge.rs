//! Purges on real disks.

use std::time::Duration;

use embergrid_catalog::{Command, Durability};
use embergrid_client::{EventKind, Subscribe};
use embergrid_node::runtime::{Options, PurgeCause};
use embergrid_types::CatalogVersion;

use crate::{
    durability::token,
    nodes::{Cluster, options, soon},
    requests::{json_of, request_with},
};

const PEOPLE: &str =
    r#"{"key": {"name": "id", "type": "i64"}, "columns": [{"name": "email", "type": "str"}]}"#;
const ADDRESS: &str = "ada@example.com";

fn has_address(cluster: &Cluster, node: usize) -> bool {
    let files = std::fs::read_dir(cluster.folder(node).join("rows")).unwrap();
    let mut contents = files.filter_map(|file| std::fs::read(file.unwrap().path()).ok());
    contents.any(|bytes| String::from_utf8_lossy(&bytes).contains(ADDRESS))
}

/// Writes a row with an idempotency key, whose answer has the replaced row.
async fn put(cluster: &Cluster, key: &str, email: &str) -> String {
    let header = format!("Idempotency-Key: {key}\r\n");
    let row = format!(r#"{{"email": "{email}"}}"#);
    let path = "/v1/maps/people/rows/1?old=true";
    let (status, answer) = request_with(&cluster.nodes[0].address, "PUT", path, &header, &row).await;
    assert_eq!(status, 200, "{answer}");
    answer
}

async fn begin(cluster: &Cluster) -> CatalogVersion {
    let grid = cluster.grid(0);
    let map = grid.catalog().map("people").unwrap().id;
    soon(grid.propose(Command::BeginPurge { map })).await.unwrap();
    grid.catalog().purge.begun()
}

async fn wait_for_holdups(cluster: &Cluster, purge: CatalogVersion, causes: &[PurgeCause]) {
    soon(async {
        while cluster.grid(0).purge_holdups(purge).await.iter().map(|holdup| &holdup.cause).ne(causes) {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replaced_value_leaves_an_idle_cluster_and_a_node_that_returns() {
    let purge_grace = Duration::from_millis(300);
    let options = Options { backup_count: 2, durability: Durability::Async, purge_grace, ..options() };
    let mut cluster = Cluster::found_with(3, options).await;
    assert_eq!(json_of(&cluster.nodes[0].address, "PUT", "/v1/maps/people", PEOPLE).await.0, 200);
    put(&cluster, "first", ADDRESS).await;
    // The first purge moves the address into snapshots.
    wait_for_holdups(&cluster, begin(&cluster).await, &[]).await;
    assert!((0..3).all(|node| has_address(&cluster, node)));
    assert!(put(&cluster, "second", "nobody").await.contains(ADDRESS));

    cluster.kill(2);
    let purge = begin(&cluster).await;
    let map = cluster.client(0).await.map("people").await.unwrap();
    let from = token(&map).await;
    wait_for_holdups(&cluster, purge, &[PurgeCause::Down]).await;
    assert_eq!([0, 1, 2].map(|node| has_address(&cluster, node)), [false, false, true]);
    assert!(put(&cluster, "second", "nobody").await.contains("old_omitted"));

    let mut events = map.subscribe(Subscribe { from, ..Subscribe::default() }).await.unwrap();
    put(&cluster, "third", "somebody").await;
    let mut kind = EventKind::Bookmark;
    while kind == EventKind::Bookmark {
        kind = soon(events.next()).await.unwrap().kind;
    }
    assert_eq!(kind, EventKind::Updated, "a token from after the start of the purge resumes");

    cluster.restart(2).await;
    wait_for_holdups(&cluster, purge, &[]).await;
    assert!(!(0..3).any(|node| has_address(&cluster, node)));
}
