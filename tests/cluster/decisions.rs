//! Decisions on three nodes, through the SDK, unary gRPC and HTTP.

use embergrid_api::admin::Apply;
use embergrid_client::{
    Client,
    wire::v1::{self, grid_client::GridClient, key::Payload, row::Form, value::Kind},
};
use futures_util::future::join_all;
use serde_json::{Value, json};

use crate::{
    nodes::{Cluster, soon},
    raw::channel,
    requests::{BegunRequest, json_of},
};

const ORDERS: &str = "[map.orders]
    key = { name = 'id', type = 'i64' }
    columns = [{ name = 'amount', type = 'f64' }]\n";
/// Follows [`ORDERS`]: the first rules come with their columns.
const RULES: &str = "scores = [{ name = 'decision', type = 'str' }, { name = 'rule', type = 'str' }]
    [binding.policy]
    map = 'orders'
    [binding.policy.decision]
    column = 'decision'
    rule_column = 'rule'
    rules = [{ name = 'large', when = 'amount > 1000', then = 'decline' }]
    otherwise = 'approve'
    fallback = 'review'";
const LARGE: &str = r#"{"amount": 2500}"#;

async fn apply(client: &Client, parts: &[&str]) {
    soon(client.call(Apply::document("test", format!("format = 1\n{}", parts.concat())))).await.unwrap();
}

/// The outcome and the rule in the reply to a unary put.
async fn put_unary(address: &str, id: i64, amount: f64) -> Vec<String> {
    let values = [("amount".to_owned(), v1::Value { kind: Some(Kind::Float(amount)) })].into();
    let put = v1::PutRequest {
        map: "orders".into(),
        key: Some(v1::Key { payload: Some(Payload::I64(id)), affinity: None }),
        row: Some(v1::Row { form: Some(Form::Columns(v1::Columns { values })) }),
        ..Default::default()
    };
    let reply = soon(GridClient::new(channel(address).await).put(put)).await.unwrap().into_inner();
    reply.decisions.into_iter().map(|one| one.value).collect()
}

async fn stored_rule(address: &str, id: i64) -> Value {
    let (status, read) = soon(json_of(address, "GET", &format!("/v1/maps/orders/rows/{id}"), "")).await;
    assert_eq!(status, 200, "{read}");
    read["row"]["rule"].clone()
}

#[tokio::test(flavor = "multi_thread")]
async fn every_node_replies_with_the_decision_which_outlives_its_primary() {
    let mut cluster = Cluster::found(3).await;
    let client = cluster.client_of_all().await;
    apply(&client, &[ORDERS, RULES]).await;
    for id in 0..18 {
        let address = &cluster.nodes[id as usize % 3].address;
        assert_eq!(put_unary(address, id, f64::NAN).await, ["review", "large@1:fallback"]);
        assert_eq!(put_unary(address, id, 5.0).await, ["approve", "otherwise@1"]);
        assert_eq!(put_unary(address, id, 2500.0).await, ["decline", "large@1"]);
    }
    apply(&client, &[ORDERS, &RULES.replace("1000", "5000")]).await;
    let orders = client.map("orders").await.unwrap();
    cluster.kill(2);
    for id in 0..18_i64 {
        for (amount, rule) in [(2500.0, "large@1"), (2600.0, "otherwise@2")] {
            let put = soon(orders.put(id, &json!({ "amount": amount }))).await.unwrap();
            assert_eq!(put.decision("rule"), Some(rule));
        }
    }
}

/// Puts rows until a reply has a decision, and returns the ids of those before it.
async fn put_until_decided(address: &str, first: i64) -> std::ops::Range<i64> {
    let mut id = first;
    while put_unary(address, id, 2500.0).await.is_empty() {
        id += 1;
    }
    first..id
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reply_that_races_with_the_first_rules_has_the_decision_of_its_row() {
    let cluster = Cluster::found(3).await;
    let client = cluster.client(0).await;
    apply(&client, &[ORDERS]).await;
    let addresses = || cluster.nodes.iter().map(|node| node.address.as_str());
    let begun = join_all(
        addresses().map(|address| BegunRequest::send(address, "POST /v1/maps/orders/rows/0", LARGE)),
    )
    .await;
    let writers = addresses().cycle().zip(1..=9).map(|(address, at)| put_until_decided(address, at << 32));
    let (undecided, ()) = tokio::join!(soon(join_all(writers)), apply(&client, &[ORDERS, RULES]));
    cluster.wait_until("all decide", |grid| grid.adopted() >= cluster.grid(0).adopted()).await;
    for request in begun {
        let reply = request.finish().await;
        assert!(reply.contains(r#""decisions":{"decision":"decline","rule":"large@1"}"#), "{reply}");
    }
    for id in undecided.into_iter().flatten() {
        assert_eq!(stored_rule(&cluster.nodes[0].address, id).await, Value::Null, "{id}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_column_that_is_added_during_a_request_is_null_unless_a_rule_reads_it() {
    let cluster = Cluster::found(3).await;
    let client = cluster.client(0).await;
    let address = &cluster.nodes[0].address;
    let rows = Value::from_iter((0..20).map(|id| json!({"id": id, "amount": 2500}))).to_string();
    let mut orders = ORDERS.to_owned();
    apply(&client, &[&orders, RULES]).await;
    for (column, rules, expected) in [
        ("tip", RULES.to_owned(), r#""decision":"decline""#),
        ("fee", RULES.replace("amount >", "fee >"), "the column `fee` was added"),
    ] {
        let single = BegunRequest::send(address, "POST /v1/maps/orders/rows/20", LARGE).await;
        let batch = BegunRequest::send(address, "POST /v1/maps/orders/rows", &rows).await;
        orders =
            orders.replace("}]", &format!("}}, {{ name = '{column}', type = 'f64', nullable = true }}]"));
        apply(&client, &[&orders, &rules]).await;
        cluster.wait_until("all have the column", |grid| grid.adopted() >= cluster.grid(0).adopted()).await;
        for (reply, count) in [(single.finish().await, 1), (batch.finish().await, 20)] {
            assert_eq!(reply.matches(expected).count(), count, "{reply}");
        }
    }
}
