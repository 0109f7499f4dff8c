//! A map of rows with an affinity and a note of any length, for queries.

use embergrid_client::{Client, Map};
use serde_json::json;

pub(crate) const CARDS: &str = r#"
format = 1
map = "cards"
key = { name = "id", type = "i64", affinity = "card", index = true }
columns = [{ name = "card", type = "i32" }, { name = "note", type = "str" }]
"#;

pub(crate) async fn cards(client: &Client, rows: i64, note: &str) -> Map {
    client.create_map("cards", Some(CARDS)).await.unwrap();
    let map = client.map("cards").await.unwrap();
    for first in (0..rows).step_by(100) {
        let batch = (first..first + 100).map(|id| (id, json!({"card": id % 20, "note": note})));
        assert!(map.put_all(batch).await.unwrap().iter().all(Result::is_ok));
    }
    map
}
