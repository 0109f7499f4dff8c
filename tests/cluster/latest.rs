//! A latest map and the causes of removals, on real nodes.

use std::collections::BTreeSet;

use embergrid_client::{Class, EventKind, Key, RemovalCause, Subscribe, Subscription};
use serde_json::{Value, json};

use crate::nodes::{Cluster, soon};

const READINGS: &str = r#"format = 1
map = "readings"
key = { name = "id", type = "i64", affinity = "device" }
columns = [{ name = "device", type = "i64" }, { name = "time", type = "timestamp" }, { name = "temp", type = "f64" }]
ttl = "500ms"
[rolling]
entity = "device"
time = "time"
[rolling.latest]
map = "devices"
columns = ["temp"]
silent_after = "1s""#;
const DEVICES: i64 = 40;

/// The key of the next event with a row, which must be of this kind and cause.
async fn next(events: &mut Subscription, kind: EventKind, cause: Option<RemovalCause>) -> Key {
    loop {
        let event = soon(events.next()).await.unwrap();
        if let Some(key) = event.key {
            assert_eq!((event.kind, event.cause), (kind, cause), "{key}");
            return key;
        }
    }
}

/// Subscribes, and waits for the end of the snapshot, which is empty.
async fn subscribe(map: &embergrid_client::Map, what: Subscribe) -> Subscription {
    let mut events = map.subscribe(what).await.unwrap();
    while soon(events.next()).await.unwrap().kind != EventKind::SnapshotEnd {}
    events
}

#[tokio::test(flavor = "multi_thread")]
async fn each_silent_device_is_reported_once_although_a_node_is_killed() {
    let mut cluster = Cluster::found(3).await;
    cluster.wait_until_healthy().await;
    let client = cluster.client(0).await;
    let now = cluster.grid(0).time_of_day().to_string();
    client.create_map("readings", Some(READINGS)).await.unwrap();
    let readings = client.map("readings").await.unwrap();
    let devices = client.map("devices").await.unwrap();
    let silent = Subscribe { predicate: Some("silent or temp > 90".into()), ..Subscribe::default() };
    let mut alerts = subscribe(&devices, silent).await;
    let mut removals =
        subscribe(&readings, Subscribe { kinds: vec![EventKind::Removed], ..Subscribe::default() }).await;

    let reading = |device: i64| json!({ "device": device, "time": now, "temp": device as f64 });
    let puts = soon(readings.put_all((0..DEVICES).map(|device| (device, reading(device))))).await.unwrap();
    puts.into_iter().for_each(|put| drop(put.unwrap()));
    cluster.kill(2);
    let mut reported = BTreeSet::new();
    for _ in 0..DEVICES {
        reported.insert(next(&mut alerts, EventKind::Added, None).await);
        next(&mut removals, EventKind::Removed, Some(RemovalCause::Expired)).await;
    }
    assert_eq!(reported, (0..DEVICES).map(Key::from).collect());
    for device in 0..DEVICES {
        let row: Value = soon(devices.get(device)).await.unwrap().unwrap();
        assert_eq!((&row["temp"], &row["silent"]), (&json!(device as f64), &json!(true)));
    }

    assert_eq!(devices.remove(7).await.unwrap_err().class, Class::Invalid);
    assert_eq!(devices.set(7, &json!({ "time": now })).await.unwrap_err().class, Class::Invalid);
    soon(readings.set(DEVICES, &reading(7))).await.unwrap();
    assert_eq!(next(&mut alerts, EventKind::Removed, None).await, Key::from(7));
}
