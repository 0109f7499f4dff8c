//! `job verify` finds nothing after a day of payments with late events, backdated labels and a kill.

use std::time::Duration;

use embergrid_client::{
    Client, LoadMode, LoadOptions, Map, Timestamp,
    admin::StartVerification,
    report::{
        job::JobState,
        verification::{Check, Verification},
    },
};
use serde_json::{Value, json};

use crate::nodes::{Cluster, soon};

const MINUTE_MS: i64 = 60_000;
/// One payment a minute.
const DAY: i64 = 24 * 60;
const CARDS: i64 = 40;

/// The merchants have more events in six hours than the grid keeps one by one.
const SCHEMA: &str = r#"format = 1
map = "payments"
key = { name = "id", type = "i64", affinity = "card" }
columns = [
  { name = "card", type = "i64" },
  { name = "merchant", type = "str" },
  { name = "time", type = "timestamp" },
  { name = "amount", type = "f64" },
  { name = "is_fraud", type = "bool", nullable = true, label = true },
]
[rolling]
entity = "card"
time = "time"
features = [
  { name = "n", agg = "count", over = ["1h", "1d"] },
  { name = "spread", agg = "stddev", of = "amount", over = "1d" },
  { name = "level", agg = "mean", of = "amount", half_life = "1h", over = "6h" },
  { name = "previous", agg = "last", of = "merchant", over = "1d" },
  { name = "amounts", agg = "sequence", of = ["amount"], n = 3, over = "1d" },
  { name = "is_new_merchant", agg = "unseen", of = "merchant", over = "6h" },
  { name = "third_last", agg = "first", of = "merchant", events = 3, over = "1d" },
]
[context]
deadline_ms = 60000
[[context.windows]]
entity = "merchant"
features = [
  { name = "sales", agg = "sum", of = "amount", over = ["1h", "6h"] },
  { name = "largest", agg = "max", of = "amount", over = "6h" },
  { name = "cards", agg = "distinct", of = "card", over = "1h" },
  { name = "usual", agg = "mean", of = "amount", events = 10, over = "1d" },
  { name = "customers", agg = "sequence", of = "card", n = 5, over = "1h" },
  { name = "trend", agg = "slope", of = "amount", over = "6h" },
]
[[context.windows]]
entity = "merchant"
on = "is_fraud"
features = [
  { name = "frauds", agg = "count", over = "1d" },
  { name = "losses", agg = "sum", of = "amount", over = "6h" },
]"#;

fn card(id: i64) -> i64 {
    fastrand::Rng::with_seed(id.unsigned_abs()).i64(0..CARDS)
}

/// A payment at a whole minute, so that many share their time. Every fifth is late, and some of those are too
/// late.
fn payment(id: i64, start: Timestamp, random: &mut fastrand::Rng) -> (Timestamp, Value) {
    let delay = if random.u8(0..5) == 0 { random.i64(1..90) } else { 0 };
    let time = Timestamp(start.0 + (id.min(DAY) - delay) * MINUTE_MS);
    let row = json!({
        "card": card(id),
        "merchant": format!("m{}", random.u8(0..4)),
        "time": time.to_string(),
        "amount": f64::from(random.u16(1..30_000)) / 100.0,
    });
    (time, row)
}

async fn update(map: &Map, id: i64, update: &str) {
    soon(map.execute_on_key((card(id), id), update)).await.unwrap();
}

async fn verify(client: &Client) -> Verification {
    let request = StartVerification { map: "payments".into(), ..Default::default() };
    let mut job = client.call(request).await.unwrap();
    while job.state == JobState::Running {
        tokio::time::sleep(Duration::from_millis(20)).await;
        job = client.job(job.job).await.unwrap();
    }
    assert_eq!((job.state, job.rejected), (JobState::Done, Some(0)), "{job:?}");
    job.verification.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_differs_after_a_day_with_late_events_backdated_labels_and_a_kill() {
    let mut cluster = Cluster::found(3).await;
    cluster.wait_until_healthy().await;
    let defaults = embergrid_client::Options::new([&cluster.nodes[0].address]);
    let patient = embergrid_client::Options { timeout: Duration::from_secs(60), ..defaults };
    let client = Client::with_options(patient).await.unwrap();
    client.create_map("payments", Some(SCHEMA)).await.unwrap();
    let map = client.map("payments").await.unwrap();

    let start = Timestamp(cluster.grid(0).time_of_day().0 - DAY * MINUTE_MS);
    let mut random = fastrand::Rng::with_seed(111);
    let mut times = Vec::new();
    for id in 0..DAY {
        if id == DAY / 2 {
            cluster.kill(2);
        }
        let (time, row) = payment(id, start, &mut random);
        soon(map.put(id, &row)).await.unwrap();
        times.push(time);

        // A chargeback is reported after 100 minutes, with a time of 80 minutes before. Every third is taken
        // back.
        if id >= 100 && id % 10 == 0 {
            let at = Timestamp(times[id as usize - 100].0 + 20 * MINUTE_MS);
            update(&map, id - 100, &format!("SET is_fraud = true, is_fraud_at = TIMESTAMP '{at}'")).await;
        }
        if id >= 150 && id % 30 == 0 {
            let at = Timestamp(times[id as usize - 150].0 + 120 * MINUTE_MS);
            update(&map, id - 150, &format!("SET is_fraud = false, is_fraud_at = TIMESTAMP '{at}'")).await;
        }
    }

    // One writer has no events in flight together, so the windows of other entities are equal too.
    let report = soon(verify(&client)).await;
    for feature in &report.features {
        assert_eq!(feature.differing, 0, "{feature:?}");
        match feature.check {
            // Without a row, `unseen` has no value.
            Check::States => {
                assert!(feature.compared >= 4 || feature.feature == "is_new_merchant", "{feature:?}")
            }
            Check::Rows | Check::Context => assert!(feature.compared > DAY as u64 * 8 / 10, "{feature:?}"),
        }
    }
    assert_eq!(report.features.len(), 2 * 17);

    // Payments that arrive during the job are no differences either.
    let pay_on = async {
        for first in (DAY..).step_by(8) {
            let rows = Vec::from_iter((first..first + 8).map(|id| (id, payment(id, start, &mut random).1)));
            let live = LoadOptions { mode: LoadMode::Live, ..LoadOptions::default() };
            assert!(map.load(rows, live).await.unwrap().results.iter().all(Result::is_ok));
        }
    };
    let report = tokio::select! {
        report = soon(verify(&client)) => report,
        () = pay_on => unreachable!(),
    };
    for feature in report.features.iter().filter(|feature| feature.check != Check::Context) {
        assert_eq!(feature.differing, 0, "{feature:?}");
    }
}
