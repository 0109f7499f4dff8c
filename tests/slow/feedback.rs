//! Windows over the scores and decisions of earlier events, on three nodes.

use embergrid_client::{
    Client, Map, Row, Timestamp,
    admin::{Apply, StartScoring, StartVerification},
    report::job::JobState,
    resource::toml_file,
};
use serde_json::json;

use crate::{
    job_end::over,
    nodes::{Cluster, soon},
    payments::number,
    stumps::stumps,
};

const CARDS: i64 = 6;

/// The model reads the previous score, and the rules read their own declines.
const RESOURCES: &str = r#"
[map.payments]
key = { name = "id", type = "i64" }
columns = [{ name = "card", type = "i64" }, { name = "time", type = "timestamp" }, { name = "amount", type = "f64" }]
scores = [{ name = "risk", type = "f64" }, { name = "decision", type = "str" }]

[map.payments.rolling]
entity = "card"
time = "time"
features = [
  { name = "last_risk", agg = "last", of = "risk", over = "1h" },
  { name = "declines", agg = "count", where = "decision = 'decline'", over = "1h" },
]

[binding.risk]
map = "payments"
model = "risk@1"
deadline_ms = 60000
features = { x = "amount - coalesce(last_risk, 0) / 10" }
outputs = { risk = "prediction" }

[binding.risk.decision]
column = "decision"
rules = [{ name = "high", when = "risk > 5 and declines < 8", then = "decline" }]
otherwise = "approve"
fallback = "review"
"#;

fn amount(id: i64) -> f64 {
    [0.0, 1.0, 1.0, 2.0, 1.0][id as usize % 5]
}

/// One batch, with several payments of each card.
async fn pay(map: &Map, ids: std::ops::Range<i64>, time: Timestamp) {
    let payment = |id| json!({ "card": id % CARDS, "time": time.to_string(), "amount": amount(id) });
    for put in soon(map.put_all(ids.map(|id| (id, payment(id))))).await.unwrap() {
        put.unwrap();
    }
}

/// The rows of a card, in the order in which they were stored.
async fn rows_of(map: &Map, card: i64) -> Vec<Row> {
    let rows = soon(map.query(&format!("card = {card}"), None).await.unwrap().all()).await.unwrap();
    let mut rows: Vec<Row> = rows.into_iter().map(|(_, row)| row).collect();
    rows.sort_by_key(|row| number(row, "__created"));
    rows
}

fn float(row: &Row, column: &str) -> Option<f64> {
    let row = row.columns().unwrap();
    row.f64(row.schema().column(column).unwrap())
}

async fn apply(client: &Client, text: &str) {
    soon(client.call(Apply::document("payments.toml", text))).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn batches_count_their_own_decisions_through_a_failover_and_a_backfill_agrees() {
    let mut cluster = Cluster::found(3).await;
    cluster.wait_until_healthy().await;
    let client = cluster.client(0).await;
    let now = cluster.grid(0).time_of_day();
    client.deploy(stumps(("risk", 1), "regression", ("x", 1), &[[1, 9]])).await.unwrap();
    apply(&client, RESOURCES).await;

    let map = client.map("payments").await.unwrap();
    pay(&map, 0..60, now).await;
    tokio::join!(pay(&map, 60..120, now), async { cluster.kill(2) });

    // The exported definitions are applied again, with a copy of a feature.
    let exported = toml_file(&soon(client.resources(None)).await.unwrap()).unwrap();
    apply(&client, &exported).await;
    let copy = r#"features = [
      { name = "copy", agg = "count", where = "decision = 'decline' and risk > 5", over = "1h" },"#;
    apply(&client, &RESOURCES.replace("features = [", copy)).await;
    let backfill = over(&client, client.jobs().await.unwrap()[0].job).await;
    assert_eq!((backfill.state, backfill.rejected), (JobState::Done, Some(0)));

    for card in 0..CARDS {
        let rows = rows_of(&map, card).await;
        assert_eq!(rows.len(), 20);

        let mut last_risk = None;
        let mut declines = 0;
        for row in &rows {
            assert_eq!(float(row, "last_risk"), last_risk);
            assert_eq!([number(row, "declines"), number(row, "copy")], [Some(declines); 2]);

            let is_high = float(row, "amount").unwrap() - last_risk.unwrap_or(0.0) / 10.0 > 0.5;
            last_risk = Some(if is_high { 9.0 } else { 1.0 });
            declines += i64::from(is_high && declines < 8);
        }
        assert!(declines > 3, "card {card}");
    }

    // Even once no rule reads the score, a job does not replace it.
    let rules = RESOURCES.find("[binding.risk.decision]").unwrap();
    apply(&client, &RESOURCES[..rules]).await;
    pay(&map, 120..130, now).await;
    let scoring = StartScoring { map: "payments".into(), binding: "risk".into(), ..Default::default() };
    let scoring = over(&client, client.call(scoring).await.unwrap().job).await;
    assert_eq!(scoring.kept_for_decisions, Some(130));

    let verification = StartVerification { map: "payments".into(), ..Default::default() };
    let report = over(&client, client.call(verification).await.unwrap().job).await.verification.unwrap();
    assert!(report.failed.is_empty(), "{report:?}");
}
