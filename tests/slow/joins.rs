//! A query that joins windows, while their definition changes and a node dies.

use embergrid_client::{Sql, admin::Apply};
use embergrid_node::runtime::Options;
use embergrid_types::Class;
use serde_json::{Value, json};

use crate::nodes::{Cluster, options, soon};

const ITEMS: i64 = 600;
const MAPS: &str = "
[map.items]
key = { name = 'id', type = 'i64' }
columns = [{ name = 'price', type = 'f64' }]
[map.clicks]
key = { name = 'id', type = 'i64' }
columns = [{ name = 'item', type = 'i64' }, { name = 'time', type = 'timestamp' }]
rolling = { entity = 'item', time = 'time', features = [
    { name = 'views', agg = 'count', over = '1h' },
    { name = 'first_time', agg = 'min', of = 'time', over = '1h' },
] }
";

fn views(item: i64) -> i64 {
    item % 3
}

#[tokio::test(flavor = "multi_thread")]
async fn a_join_outlasts_a_failover_and_new_features_but_not_the_loss_of_its_own() {
    let mut cluster =
        Cluster::found_with(3, Options { partition_count: 3, backup_count: 1, ..options() }).await;
    let client = cluster.client(0).await;
    client.call(Apply::document("grid.toml", MAPS)).await.unwrap();

    let items = (0..ITEMS).map(|id| (id, json!({ "price": 1.0 })));
    assert!(client.map("items").await.unwrap().put_all(items).await.unwrap().iter().all(Result::is_ok));
    let now = cluster.grid(0).time_of_day().to_string();
    let viewed = (0..ITEMS).flat_map(|item| (0..views(item)).map(move |_| item));
    let clicks = (0_i64..).zip(viewed.map(|item| json!({ "item": item, "time": now })));
    assert!(client.map("clicks").await.unwrap().put_all(clicks).await.unwrap().iter().all(Result::is_ok));

    // Far more than flow control lets the node send ahead, so that the scans wait within the partitions.
    let open = async |list: &str| {
        let text = format!("SELECT :long, id, {list} FROM items JOIN windows('clicks.item') c");
        client.sql(Sql::new(text).bind("long", "x".repeat(24_000))).await.unwrap()
    };
    let lasting = open("views").await;
    let doomed = open("c.*").await;

    let altered = MAPS.replace("'first_time', agg = 'min'", "'last_time', agg = 'max'");
    client.call(Apply::document("grid.toml", altered)).await.unwrap();
    let error = soon(doomed.all::<Value>()).await.unwrap_err();
    assert!(error.class == Class::Conflict && error.message.contains("`clicks.item`"), "{error}");

    cluster.kill(2);
    cluster.wait_until("a node is down", |grid| grid.catalog().up().len() == 2).await;
    let lasting: Vec<Value> = soon(lasting.all()).await.unwrap();
    let mut found = Vec::from_iter(lasting.iter().map(|row| (row["id"].as_i64(), row["views"].as_i64())));
    found.sort_unstable();
    assert_eq!(found, Vec::from_iter((0..ITEMS).map(|id| (Some(id), Some(views(id))))));

    // The same text is compiled again, although it is cached.
    let present = open("c.*").await;
    let features = Vec::from_iter(present.columns()[2..].iter().map(|column| column.name.as_str()));
    assert_eq!(features, ["views", "last_time"]);
}
