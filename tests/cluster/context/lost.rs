//! Missed reads and undelivered events while partitions are lost.

use std::time::Duration;

use embergrid_catalog::Durability;
use embergrid_client::{Key, admin::ResetLost};
use embergrid_node::runtime::{Grid, Options};
use embergrid_types::KeyRef;
use serde_json::json;

use super::{edited, numbers, start_with, status};
use crate::{
    nodes::{Cluster, options, soon},
    payments::number,
    requests::{json_of, request},
};

/// The first number whose key is on the node, and the first whose key is not.
fn on_and_off(cluster: &Cluster, node: usize, key: impl Fn(i64) -> Key) -> [i64; 2] {
    let grid = cluster.grid(node);
    let is_on = |number: i64| grid.primary_of(grid.partition_of(&key(number))) == Some(grid.me());
    [true, false].map(|wanted| (0..1_000).find(|number| is_on(*number) == wanted).unwrap())
}

/// The sum of a series over the nodes.
async fn metric(cluster: &Cluster, series: &str) -> u64 {
    let mut sum = 0;
    for node in &cluster.nodes {
        let (_, text) = request(&node.address, "GET", "/metrics", "").await;
        let values = text.lines().filter_map(|line| line.strip_prefix(series)?.strip_prefix(' '));
        sum += values.map(|value| value.parse::<u64>().unwrap()).sum::<u64>();
    }
    sum
}

async fn missed_reads(cluster: &Cluster, section: &str) -> u64 {
    let series = format!(r#"embergrid_context_missed_reads_total{{map="payments",section="{section}"}}"#);
    metric(cluster, &series).await
}

async fn undelivered(cluster: &Cluster) -> u64 {
    metric(cluster, "embergrid_context_undelivered_events").await
}

async fn wait_for_deliveries(cluster: &Cluster) {
    soon(async {
        while undelivered(cluster).await > 0 {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_partition_gives_nulls_and_gets_its_events_after_a_reset() {
    let (mut cluster, client, payments) =
        start_with(Options { backup_count: 0, durability: Durability::Off, ..options() }).await;
    let [_, card] = on_and_off(&cluster, 2, |card| Key::of_entity(card.to_string().as_bytes()).unwrap());
    let [lost_payer, payer] = on_and_off(&cluster, 2, Key::from);
    let window_state =
        |merchant: i64| Key::new(KeyRef::Bytes(merchant.to_string().as_bytes()), None).unwrap();
    let [lost_merchant, merchant] = on_and_off(&cluster, 2, window_state);
    cluster.kill(2);
    cluster.restart(2).await;
    let has_lost = |grid: &Grid| grid.catalog().configurations().iter().any(|held| held.is_lost());
    cluster.wait_until("the partitions of the restarted node are lost", has_lost).await;

    let map = &payments.map;
    let time = payments.start.to_string();
    let row = |merchant: i64, payer: i64| json!({ "card": card, "merchant": merchant, "payer": payer, "time": time, "amount": 2.0 });
    let columns = ["customer", "seen_1d", "frauds", "weight"];
    assert!(map.put(1, &row(merchant, lost_payer)).await.unwrap().missed);
    let stored = map.get_raw((card, 1)).await.unwrap().unwrap();
    assert_eq!(
        (status(&stored), numbers(&stored, columns)),
        ("missed:customer", [None, Some(0), Some(0), Some(2)])
    );
    let tried = map.predict(2, &row(lost_merchant, payer)).await.unwrap();
    assert_eq!((status(&tried), numbers(&tried, columns)), ("missed:merchant", [Some(0), None, None, None]));

    let puts = map.put_all([(3, row(merchant, lost_payer)), (4, row(merchant, payer))]).await.unwrap();
    assert_eq!(Vec::from_iter(puts.into_iter().map(|put| put.unwrap().missed)), [true, false]);
    let mut batch = json!([row(merchant, lost_payer), row(merchant, payer)]);
    batch[0]["id"] = json!(5);
    batch[1]["id"] = json!(6);
    let (code, answer) =
        json_of(&cluster.nodes[0].address, "POST", "/v1/maps/payments/rows", &batch.to_string()).await;
    assert_eq!(
        (code, &answer["report"]["missed"], &answer["rows"][0]["missed"]),
        (200, &json!(1), &json!(true)),
        "{answer}"
    );
    assert_eq!(missed_reads(&cluster, "customer").await, 3);
    assert_eq!(missed_reads(&cluster, "merchant").await, 0, "a dry run is not counted");
    wait_for_deliveries(&cluster).await;

    // The reply to this write waits a whole deadline for its delivery.
    client.create_map("payments", Some(&edited("deadline_ms = 60000", "deadline_ms = 1"))).await.unwrap();
    assert!(map.put(2, &row(lost_merchant, payer)).await.unwrap().missed);
    assert_eq!(missed_reads(&cluster, "merchant").await, 1);

    // The event for the payer, whose partition is up, may take longer than that deadline too.
    soon(async {
        while undelivered(&cluster).await != 1 {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    })
    .await;
    client.call(ResetLost::default()).await.unwrap();
    cluster.wait_until_healthy().await;
    payments.check_count(lost_merchant, "seen_1d", 1).await;
    assert_eq!(number(&map.get_raw((card, 2)).await.unwrap().unwrap(), "seen_1d"), None);
    wait_for_deliveries(&cluster).await;
}
