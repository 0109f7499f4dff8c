//! Maps of payments with rolling features, and their rows.

use embergrid_catalog::Durability;
use embergrid_client::{Map, Row, Timestamp};
use embergrid_node::runtime::Options;
use serde_json::{Value, json};

use super::nodes::{Cluster, options, soon};

pub(crate) const CARDS: i64 = 20;

pub(crate) fn schema(added: &str) -> String {
    format!(
        r#"format = 1
map = "payments"
key = {{ name = "id", type = "i64", affinity = "card" }}
columns = [{{ name = "card", type = "i64" }}, {{ name = "time", type = "timestamp" }}, {{ name = "amount", type = "f64" }}]
[rolling]
entity = "card"
time = "time"
features = [{added} {{ name = "n", agg = "count", over = "7d" }}]"#
    )
}

pub(crate) fn payment(card: i64, time: Timestamp) -> Value {
    json!({ "card": card, "time": time.to_string(), "amount": 2.0 })
}

/// Payments with windows of their merchants and of a label. No read is missed, and every reply waits for its
/// delivery.
pub(crate) const WITH_CONTEXT: &str = r#"format = 1
map = "payments"
key = { name = "id", type = "i64", affinity = "card" }
columns = [
  { name = "card", type = "i64" },
  { name = "time", type = "timestamp" },
  { name = "merchant", type = "str" },
  { name = "is_fraud", type = "bool", nullable = true, label = true },
]
[rolling]
entity = "card"
time = "time"
features = [{ name = "n", agg = "count", over = "7d" }]
[context]
deadline_ms = 60000
windows = [
  { entity = "merchant", features = [{ name = "merchant_n", agg = "count", over = "7d" }] },
  { entity = "merchant", on = "is_fraud", features = [{ name = "merchant_frauds", agg = "count", over = "7d" }] },
  { entity = "card", on = "is_fraud", features = [{ name = "card_frauds", agg = "count", over = "7d" }] },
]"#;

/// A row of [`WITH_CONTEXT`].
pub(crate) fn purchase(card: i64, merchant: &str, time: Timestamp) -> Value {
    json!({ "card": card, "time": time.to_string(), "merchant": merchant })
}

pub(crate) fn number(row: &Row, column: &str) -> Option<i64> {
    let row = row.columns().unwrap();
    row.i64(row.schema().column(column).unwrap())
}

/// Five payments of each card in each round, all at the same time.
pub(crate) async fn pay(map: &Map, rounds: std::ops::Range<i64>, time: Timestamp) {
    for round in rounds {
        let ids = 5 * CARDS * round..5 * CARDS * (round + 1);
        let puts = soon(map.put_all(ids.map(|id| (id, payment(id % CARDS, time))))).await.unwrap();
        puts.into_iter().for_each(|put| drop(put.unwrap()));
    }
}

/// Three nodes that keep hardly any entries in memory, and a map with rolling features.
pub(crate) async fn found_durable(durability: Durability) -> (Cluster, Map, Timestamp) {
    let mut options = Options { backup_count: 1, durability, ..options() };
    options.partition.log_entries = 2;
    let cluster = Cluster::found_with(3, options).await;
    let client = cluster.client_of_all().await;
    let now = cluster.grid(0).time_of_day();
    client.create_map("payments", Some(&schema(""))).await.unwrap();
    (cluster, client.map("payments").await.unwrap(), now)
}

/// Every payment is there, and has counted all those of its card before it.
pub(crate) async fn assert_all_counted(map: &Map, rounds: i64) {
    let mut rows = soon(map.query("", None).await.unwrap().all()).await.unwrap();
    rows.sort_by_key(|(_, row)| (number(row, "card"), number(row, "__created")));
    let counts: Vec<_> = rows.iter().map(|(_, row)| number(row, "n").unwrap()).collect();
    assert_eq!(counts, (0..CARDS).flat_map(|_| 0..5 * rounds).collect::<Vec<_>>());
}
