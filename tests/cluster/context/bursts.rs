//! Bursts and batches count themselves in the windows of other entities (protocol rules 92 and 93).

use embergrid_client::{
    Client, Map, Timestamp,
    wire::{
        ClientFrame,
        v1::{self, op::Verb},
    },
};
use embergrid_types::{Key, KeyRef};
use serde_json::{Value, json};
use tokio::task::JoinSet;

use super::{numbers, start, status};
use crate::{
    node,
    nodes::soon,
    raw::{packed, session, unpacked},
    requests::json_of,
};

const TRANSFERS: &str = r#"format = 1
map = "NAME"
key = { name = "id", type = "i64", affinity = "sender" }
columns = [
  { name = "sender", type = "i64" },
  { name = "receiver", type = "i32" },
  { name = "device", type = "str" },
  { name = "time", type = "timestamp" },
]
computed = [{ name = "passes", expr = "senders < 5" }]
rolling = { entity = "sender", time = "time", keep = 1000 }
[context]
deadline_ms = 60000
[[context.windows]]
entity = "DEVICE"
features = [
  { name = "uses", agg = "count", over = "1h" },
  { name = "senders", agg = "distinct", of = "sender", over = "1h" },
]
[[context.windows]]
entity = "receiver"
read_by = "sender"
features = [{ name = "received", agg = "count", over = "1h" }]
"#;

async fn create(client: &Client, name: &str, device: &str) -> Map {
    client.create_map(name, Some(&TRANSFERS.replace("NAME", name).replace("DEVICE", device))).await.unwrap();
    client.map(name).await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn of_a_burst_from_many_writers_exactly_as_many_pass_as_the_limit_allows() {
    let (_cluster, client, payments) = start().await;
    let map = create(&client, "transfers", "device").await;
    let mut writers = JoinSet::new();
    for writer in 0..50_i64 {
        let map = map.clone();
        let time = payments.start.to_string();
        writers.spawn(async move {
            for id in [writer, writer + 50] {
                let row = json!({ "sender": id, "receiver": 0, "device": "d", "time": time });
                assert!(!map.put(id, &row).await.unwrap().missed);
            }
        });
    }
    soon(writers.join_all()).await;
    let rows = map.query("", None).await.unwrap().all().await.unwrap();
    let mut counts = Vec::from_iter(rows.iter().map(|(_, row)| numbers(row, ["senders", "passes"])));
    counts.sort();
    assert_eq!(counts, Vec::from_iter((0..100).map(|before| [before, i64::from(before < 5)].map(Some))));
}

/// Four transfers in a row have the same time, and rising senders, so ids are in the order of time and key.
fn sender(id: i64) -> i64 {
    10 + id % 40
}

/// Mostly the sender of the previous or the next transfer.
fn receiver(id: i64) -> i64 {
    sender(id + 39 + id % 3)
}

#[tokio::test(flavor = "multi_thread")]
async fn the_rows_of_a_batch_count_in_the_order_of_time_and_key() {
    const COUNT: i64 = 300;
    let (cluster, client, payments) = start().await;
    let row = |id: i64| {
        let time = Timestamp(payments.start.0 + id / 4).to_string();
        json!({ "sender": sender(id), "receiver": receiver(id), "device": format!("D{}", id % 2), "time": time })
    };
    for (name, device) in [("columns", "device"), ("expressions", "lower(device)"), ("http", "lower(device)")]
    {
        let map = create(&client, name, device).await;
        // The batch overwrites this row.
        map.put(0, &row(0)).await.unwrap();
        let rows = (0..COUNT).rev().map(|id| (id, row(id)));
        if name == "http" {
            let body = Value::from_iter(rows.map(|(id, mut row)| {
                row["id"] = json!(id);
                row
            }));
            let (code, answer) =
                json_of(&cluster.nodes[0].address, "POST", "/v1/maps/http/rows", &body.to_string()).await;
            assert_eq!(code, 200, "{answer}");
        } else {
            soon(map.put_all(rows)).await.unwrap();
        }
        for id in 0..COUNT {
            let row = map.get_raw((sender(id), id)).await.unwrap().unwrap();
            let received = (0..id).filter(|earlier| receiver(*earlier) == sender(id)).count() as i64;
            let expected = [id / 2, (id / 2).min(20), received].map(Some);
            assert_eq!(
                (status(&row), numbers(&row, ["uses", "senders", "received"])),
                ("served", expected),
                "{name} {id}"
            );
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_window_key_of_an_expression_cannot_be_reproduced_in_another_map() {
    let node = node::start().await;
    let client = node.client().await;
    let (sender, mut replies) = session(&node.address).await;
    let key = Key::new(KeyRef::I64(1), Some(b"1")).unwrap();
    let mut located = Vec::new();
    let row = json!({ "sender": 1, "receiver": 2, "device": "d", "time": "2026-01-01T00:00:00Z" });
    for name in ["withheld", "guess"] {
        let map = create(&client, name, "lower(device)").await;
        let op = v1::Op {
            map: map.description().id.0,
            key: key.packed().to_vec().into(),
            verb: Some(Verb::Locate(v1::LocateOp { value: map.pack(&row).unwrap().to_vec().into() })),
            ..Default::default()
        };
        sender.send(ClientFrame { ops: packed([op]), ..Default::default() }).await.unwrap();
        let mut answers = Vec::new();
        while answers.is_empty() {
            answers.extend(unpacked(replies.message().await.unwrap().unwrap()));
        }
        match answers.remove(0).answer {
            Some(v1::reply::Answer::Located(answer)) => located.push(answer.windows),
            other => panic!("{other:?}"),
        }
    }
    // The sender and the receiver are columns, whose hashes any client can compute.
    let are_equal = located[0].iter().zip(&located[1]).map(|(one, other)| one == other);
    assert_eq!(Vec::from_iter(are_equal), [false, true, true]);
    node.stop().await;
}
