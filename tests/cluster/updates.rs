//! Partial updates in bulk on a map without an affinity column.

use embergrid_client::Map;
use serde_json::json;

use crate::{
    http::json_of,
    nodes::{Cluster, soon},
    rolling::number,
};

const SCHEMA: &str = r#"format = 1
map = "notes"
key = { name = "id", type = "str" }
columns = [{ name = "x", type = "i64" }]"#;

async fn notes() -> (Cluster, Map) {
    let cluster = Cluster::found(1).await;
    cluster.wait_until_healthy().await;
    let client = cluster.client(0).await;
    client.create_map("notes", Some(SCHEMA)).await.unwrap();
    let map = client.map("notes").await.unwrap();
    (cluster, map)
}

async fn stored(map: &Map, key: &str) -> Option<i64> {
    number(&map.get_raw(key).await.unwrap().unwrap(), "x")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_second_empty_key_is_refused() {
    let (cluster, map) = notes().await;
    map.set("", &json!({ "x": 0 })).await.unwrap();
    let refusal = map.update_all([("", json!({ "x": 1 })), ("", json!({ "x": 2 }))]).await.unwrap_err();
    assert!(refusal.message.contains("entry 1: the key is empty"), "{refusal}");
    assert_eq!(stored(&map, "").await, Some(0));

    let body = r#"[{"id": "", "x": 1}, {"id": "", "x": 2}]"#;
    let (status, answer) = json_of(&cluster.nodes[0].address, "POST", "/v1/maps/notes/update", body).await;
    assert_eq!((status, &answer["rows"][1]["class"]), (207, &json!("invalid")));
    assert_eq!(stored(&map, "").await, Some(1));
}
