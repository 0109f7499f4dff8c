//! Parameters of conditions and updates: on each interface, a value is only a value.

use embergrid_client::{
    Class, Map, Parameters, Sql, Subscribe,
    wire::{
        ClientFrame, MAX_EXECUTE_BYTES, encode_parameters,
        v1::{self, grid_client::GridClient, op::Verb, reply::Answer},
    },
};
use embergrid_types::Key;
use serde_json::{Value, json};

use crate::{
    grpc::key,
    job_end::over,
    node::{self, PAYMENTS},
    nodes::{Cluster, soon},
    raw::{channel, packed, session, unpacked},
    requests::json_of,
};

/// If it were pasted between quotes, a condition would hold for every row.
const HOSTILE: &str = "x' OR 'a' <> ':country";
const IS_HOSTILE: &str = "country = :country";
const MAKE_HOSTILE: &str = "SET country = :country";
const ROWS: i64 = 20;

fn hostile(text: &str) -> Sql {
    Sql::new(text).bind("country", HOSTILE)
}

fn encoded() -> Vec<v1::Parameter> {
    encode_parameters(&Parameters::from_iter([("country", HOSTILE)])).unwrap()
}

async fn filled(map: Map) -> Map {
    let rows = (0..ROWS).map(|id| (id, json!({ "amount": 1.0, "country": "DE" })));
    assert!(map.put_all(rows).await.unwrap().iter().all(Result::is_ok));
    map
}

/// The number of rows that hold the value, found without a parameter.
async fn hostile_rows(map: &Map) -> i64 {
    let rows: Vec<Option<Value>> = map.get_all(0..ROWS).await.unwrap();
    rows.iter().flatten().filter(|row| row["country"] == HOSTILE).count() as i64
}

fn query_string(condition: &str, parameters: &str) -> String {
    let escape = |text: &str| String::from_iter(text.bytes().map(|byte| format!("%{byte:02X}")));
    format!("where={}&parameters={}", escape(condition), escape(parameters))
}

#[tokio::test(flavor = "multi_thread")]
async fn the_sdk_sends_a_value_with_a_quote_as_a_value() {
    let node = node::start().await;
    let client = node.client().await;
    let map = filled(node.payments().await).await;
    map.execute_on_key(1, hostile(MAKE_HOSTILE)).await.unwrap();
    let what = Subscribe { predicate: Some(hostile(IS_HOSTILE)), ..Default::default() };
    let mut events = map.subscribe(what).await.unwrap();
    assert_eq!(soon(events.next()).await.unwrap().key, Some(Key::from(1)));

    assert!(map.execute_on_keys([2, 3], hostile(MAKE_HOSTILE)).await.unwrap().iter().all(Result::is_ok));
    let listed = Sql::new("id IN (:ids)").bind("ids", [4, 5]);
    let job = map.execute_where(listed, hostile(MAKE_HOSTILE)).await.unwrap();
    assert_eq!(over(&client, job.job).await.done, Some(2));
    assert_eq!(hostile_rows(&map).await, 5);
    assert_eq!(map.query(hostile(IS_HOSTILE), None).await.unwrap().all().await.unwrap().len(), 5);
    assert_eq!(map.remove_where(hostile(IS_HOSTILE)).await.unwrap().removed, 5);
}

#[tokio::test(flavor = "multi_thread")]
async fn so_do_the_unary_calls_of_grpc() {
    let node = node::start().await;
    let map = filled(node.payments().await).await;
    let mut grid = GridClient::new(channel(&node.address).await);
    let update = || MAKE_HOSTILE.to_owned();
    let one = v1::ExecuteRequest {
        map: map.name(),
        key: key(1),
        update: update(),
        parameters: encoded(),
        deadline_ms: 0,
    };
    grid.execute(one).await.unwrap();
    let keys = [2, 3].into_iter().filter_map(key).collect();
    let many = v1::ExecuteAllRequest { map: map.name(), keys, update: update(), parameters: encoded() };
    assert_eq!(grid.execute_all(many).await.unwrap().into_inner().failed, 0);
    assert_eq!(hostile_rows(&map).await, 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn so_does_http() {
    let node = node::start().await;
    let map = filled(node.payments().await).await;
    let parameters = json!({ "country": HOSTILE });
    let call = async |method, path: &str, body: &str| {
        let (status, answer) =
            json_of(&node.address, method, &format!("/v1/maps/payments/{path}"), body).await;
        assert!(status < 300, "{path}: {answer}");
        answer
    };
    let mut body = json!({ "update": MAKE_HOSTILE, "parameters": parameters });
    assert_eq!(call("POST", "rows/1/execute", &body.to_string()).await["row"]["country"], HOSTILE);
    body["keys"] = json!([2, 3]);
    assert_eq!(call("POST", "execute", &body.to_string()).await["failed"], 0);
    assert_eq!(hostile_rows(&map).await, 3);

    let query = query_string(IS_HOSTILE, &parameters.to_string());
    assert_eq!(call("GET", &format!("count?{query}"), "").await["count"], 3);
    assert_eq!(call("GET", &format!("rows?{query}"), "").await["rows"].as_array().unwrap().len(), 3);
    let sample = call("GET", &format!("sample?window_ms=3600000&{query}"), "").await;
    assert!(
        sample["rows"].as_array().unwrap().iter().all(|row| row["row"]["country"] == HOSTILE),
        "{sample}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_forwarded_update_keeps_its_values() {
    let cluster = Cluster::found(3).await;
    let client = cluster.client(0).await;
    client.create_map("payments", Some(PAYMENTS)).await.unwrap();
    let map = filled(client.map("payments").await.unwrap()).await;
    let update = |id: i64| v1::Op {
        tag: id as u32,
        number: id as u64 + 1,
        map: map.description().id.0,
        key: Key::from(id).packed().to_vec().into(),
        verb: Some(Verb::Execute(v1::ExecuteOp { update: MAKE_HOSTILE.into(), parameters: encoded() })),
        ..Default::default()
    };
    let (sender, mut frames) = session(&cluster.nodes[0].address).await;
    sender.send(ClientFrame { ops: packed((0..ROWS).map(update)), ..Default::default() }).await.unwrap();
    let mut replies = Vec::new();
    while replies.len() < ROWS as usize {
        replies.extend(unpacked(soon(frames.message()).await.unwrap().unwrap()));
    }
    assert!(replies.iter().all(|reply| matches!(reply.answer, Some(Answer::Written(_)))), "{replies:?}");
    assert_eq!(hostile_rows(&map).await, ROWS);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repeat_under_an_idempotency_key_must_have_the_same_values() {
    let node = node::start().await;
    let map = filled(node.payments().await).await.with_idempotency_key("order-1");
    let add = |amount: i32| map.execute_on_key(1, Sql::new("SET amount = amount + :x").bind("x", amount));
    assert_eq!(add(5).await.unwrap().version, add(5).await.unwrap().version);
    assert_eq!(add(6).await.unwrap_err().class, Class::Invalid);
}

#[tokio::test(flavor = "multi_thread")]
async fn wrong_parameters_get_clear_errors() {
    let node = node::start().await;
    let map = filled(node.payments().await).await;
    let long = Sql::new(MAKE_HOSTILE).bind("country", "x".repeat(MAX_EXECUTE_BYTES));
    for (error, expected) in [
        (map.query("amount > :least", None).await.unwrap_err(), "least"),
        (map.query(hostile("amount > :least"), None).await.unwrap_err(), "least"),
        (map.execute_on_key(1, "SET amount = :least").await.unwrap_err(), "least"),
        (map.execute_on_key(1, hostile("SET amount = :least")).await.unwrap_err(), "least"),
        (map.execute_where(hostile("amount > :least"), "SET amount = 1").await.unwrap_err(), "least"),
        (map.execute_on_key(1, long).await.unwrap_err(), "an update and its parameters have more than"),
        (
            map.execute_where(hostile(IS_HOSTILE), Sql::new(MAKE_HOSTILE).bind("country", "FR"))
                .await
                .unwrap_err(),
            "`country` different values",
        ),
    ] {
        assert!(error.class == Class::Invalid && error.message.contains(expected), "{error}");
    }
    for (parameters, expected) in [(r#"{"most": 1}"#, "least"), ("[1]", "failed to parse `parameters`")] {
        let path = format!("/v1/maps/payments/count?{}", query_string("amount > :least", parameters));
        let (status, answer) = json_of(&node.address, "GET", &path, "").await;
        assert!(status == 400 && answer["error"].as_str().unwrap().contains(expected), "{answer}");
    }
}
