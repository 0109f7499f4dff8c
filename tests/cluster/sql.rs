//! `SELECT` on a cluster: its interfaces, its access paths, and failures in the middle of a scan.

use std::time::Duration;

use embergrid_client::Client;
use embergrid_node::runtime::{Grid, Options};
use embergrid_types::Class;
use serde_json::{Value, json};

use crate::{
    cards::{CARDS, cards},
    node,
    nodes::{Cluster, options, soon},
    requests::json_of,
};

async fn rows(client: &Client, statement: &str) -> Value {
    Value::Array(soon(async { client.sql(statement).await?.all().await }).await.unwrap())
}

#[tokio::test(flavor = "multi_thread")]
async fn every_node_answers_over_grpc_and_http() {
    let cluster = Cluster::found(3).await;
    cards(&cluster.client(0).await, 100, "").await;
    let statement =
        "SELECT id % 2 AS odd, count(DISTINCT card) AS n, sum(id) FROM cards GROUP BY 1 ORDER BY 1 DESC";
    for node in 0..3 {
        let expected = json!([{"odd": 1, "n": 10, "sum(id)": 2500}, {"odd": 0, "n": 10, "sum(id)": 2450}]);
        assert_eq!(rows(&cluster.client(node).await, statement).await, expected);
    }
    let post = async |statement: &str| {
        json_of(&cluster.nodes[1].address, "POST", "/v1/sql", &json!({"statement": statement}).to_string())
            .await
    };
    assert_eq!(post(statement).await.1["rows"], json!([[1, 10, 2500], [0, 10, 2450]]));
    assert_eq!(post("SELECT id FROM cards LIMIT 90").await.1["rows"].as_array().unwrap().len(), 90);
    let empty = json!({"columns": [{"name": "note", "type": "str"}], "rows": []});
    assert_eq!(post("SELECT note FROM cards WHERE id < 0").await, (200, empty));
    assert_eq!(post("SELECT sum(1 / id) FROM cards").await.0, 400);
    assert_eq!(post("SELECT id FROM absent").await.0, 404);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_condition_on_the_key_finds_it_under_any_affinity() {
    let node = node::start().await;
    let map = node.payments().await;
    let client = node.client().await;
    map.set(7, &json!({"amount": 1.0, "country": "DE"})).await.unwrap();
    map.set(("elsewhere", 7), &json!({"amount": 2.0, "country": "DE"})).await.unwrap();
    assert_eq!(
        rows(&client, "SELECT sum(amount) AS s FROM payments WHERE id IN (7, 7, 8)").await,
        json!([{"s": 3.0}])
    );
    node.blobs().await.put_raw("k", "text".into()).await.unwrap();
    assert_eq!(
        rows(&client, "SELECT __key, length(this) AS n FROM blobs").await,
        json!([{"__key": "k", "n": 4}])
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn lookups_and_groups_continue_over_many_slices_and_pages() {
    const ROWS: i64 = 4_000;
    let cluster = Cluster::found_with(2, Options { partition_count: 7, ..options() }).await;
    let client = cluster.client(0).await;
    cards(&client, ROWS, &"n".repeat(2_000)).await;
    // A row takes about 20,000 steps, so even the 200 rows of one card outlast the inline turn, and a
    // partition outlasts a page.
    let slow = ["length(upper(note))"; 10].join(" + ");
    for (condition, ids) in [("card = 3", (3..ROWS).step_by(20)), ("TRUE", (0..ROWS).step_by(1))] {
        let statement =
            format!("SELECT count(*) AS n, sum(id) AS ids FROM cards WHERE {condition} AND {slow} > 0");
        let expected = json!([{"n": ids.clone().count(), "ids": ids.sum::<i64>()}]);
        assert_eq!(rows(&client, &statement).await, expected);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_partition_that_does_not_fit_into_a_page_counts_once() {
    const ROWS: i64 = 600;
    let cluster = Cluster::found_with(2, Options { partition_count: 3, ..options() }).await;
    let client = cluster.client(0).await;
    // The groups of a partition take about 2 MB, so a page overflows in table order and is read again.
    cards(&client, ROWS, &"n".repeat(10_000)).await;

    let statement = "SELECT id, count(*) AS n FROM cards GROUP BY id, note ORDER BY id";
    let expected = Value::from_iter((0..ROWS).map(|id| json!({"id": id, "n": 1})));
    assert_eq!(rows(&client, statement).await, expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_query_that_groups_fails_on_the_first_row_in_scan_order() {
    let cluster = Cluster::found_with(1, Options { partition_count: 1, ..options() }).await;
    let client = cluster.client(0).await;
    cards(&client, 200, "").await;

    let failure = async |statement| {
        let rows = soon(async { client.sql(statement).await?.all::<Value>().await }).await;
        rows.unwrap_err().to_string()
    };
    let of_rows = failure("SELECT id FROM cards WHERE 1 / (card / 20) > 0").await;
    assert!(of_rows.contains("divided by zero"), "{of_rows}");
    assert_eq!(failure("SELECT count(*) FROM cards WHERE 1 / (card / 20) > 0").await, of_rows);
}

#[tokio::test(flavor = "multi_thread")]
async fn lasting_rows_count_once_while_others_are_written() {
    const ROWS: i64 = 1_000;
    let cluster = Cluster::found_with(2, Options { partition_count: 3, ..options() }).await;
    let client = cluster.client(0).await;
    let map = cards(&client, ROWS, "old").await;

    // Each round adds rows, so that the tables grow, and replaces as many of the lasting ones.
    for round in 1..=20 {
        let added = (0..200).map(|at| ROWS + 200 * round + at);
        let replaced = (0..200).map(|at| (200 * round + at) % ROWS);
        let written = added.chain(replaced).map(|id| (id, json!({"card": id % 20, "note": "newer"})));
        let (puts, counted, selected) = tokio::join!(
            map.put_all(written),
            rows(&client, "SELECT count(*) AS n, sum(id) AS ids FROM cards WHERE id < 1000"),
            rows(&client, "SELECT id FROM cards WHERE id < 1000 AND card + 0 = 7"),
        );

        assert!(puts.unwrap().iter().all(Result::is_ok));
        assert_eq!(counted, json!([{"n": ROWS, "ids": (0..ROWS).sum::<i64>()}]));
        let mut ids =
            Vec::from_iter(selected.as_array().unwrap().iter().map(|row| row["id"].as_i64().unwrap()));
        ids.sort_unstable();
        assert_eq!(ids, Vec::from_iter((7..ROWS).step_by(20)));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn each_row_comes_once_though_a_node_dies_and_the_map_gains_a_column() {
    const ROWS: i64 = 1_200;
    let mut cluster =
        Cluster::found_with(3, Options { partition_count: 3, backup_count: 1, ..options() }).await;
    let client = cluster.client(0).await;
    // Far more than flow control lets the node send ahead, so that the scans wait within the partitions.
    let map = cards(&client, ROWS, &"n".repeat(12_000)).await;
    let selected = client.sql("SELECT * FROM cards").await.unwrap();
    let mut stored = map.query("id >= 0", None).await.unwrap();
    let first = stored.next().await.unwrap();

    let wider = CARDS.replace("columns = [", "columns = [{ name = 'new', type = 'i32', nullable = true }, ");
    client.create_map("cards", Some(&wider)).await.unwrap();
    let rewritten = (0..100).map(|id| (id, json!({"new": 1, "card": id % 20, "note": ""})));
    assert!(client.map("cards").await.unwrap().put_all(rewritten).await.unwrap().iter().all(Result::is_ok));
    cluster.kill(2);
    cluster.wait_until("a node is down", |grid| grid.catalog().up().len() == 2).await;

    let selected: Vec<Value> = soon(selected.all()).await.unwrap();
    assert!(selected.iter().all(|row| row["card"] == row["id"].as_i64().unwrap() % 20));
    let stored = first.into_iter().chain(soon(stored.all()).await.unwrap());
    for mut ids in [
        Vec::from_iter(selected.iter().map(|row| row["id"].as_i64().unwrap())),
        Vec::from_iter(stored.map(|(key, _)| key.to_string().parse().unwrap())),
    ] {
        ids.sort_unstable();
        assert_eq!(ids, Vec::from_iter(0..ROWS));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_index_survives_moves_and_restarts() {
    let mut cluster =
        Cluster::found_with(3, Options { backup_count: 0, restart_wait: Duration::ZERO, ..options() }).await;
    let client = cluster.client(0).await;
    let map = cards(&client, 100, "").await;
    map.remove_where("card = 3 AND id = 23").await.unwrap();
    let without = CARDS.replace(", index = true", "");
    assert_eq!(client.create_map("cards", Some(&without)).await.unwrap_err().class, Class::Conflict);
    let check = async |cluster: &Cluster| {
        let is_indexed = |grid: &Grid| {
            let mut led = grid.partitions().filter(|partition| grid.is_here(*partition));
            led.all(|partition| {
                grid.read_table(map.description().id, partition, |table| table.index().is_some()) == Ok(true)
            })
        };
        cluster.wait_until("all primaries have the index", is_indexed).await;
        for card in 0..20 {
            let found = rows(&client, &format!("SELECT count(*) AS n FROM cards WHERE card = {card}")).await;
            assert_eq!(found[0]["n"], if card == 3 { 4 } else { 5 });
        }
    };

    let node = cluster.grid(2).me();
    soon(cluster.grid(0).drain(node)).await.unwrap();
    cluster.wait_until("drained", |grid| grid.catalog().is_safe_to_stop(node)).await;
    check(&cluster).await;
    (0..3).for_each(|node| cluster.kill(node));
    cluster.restart_together(&[0, 1, 2]).await;
    check(&cluster).await;
}
