//! Static lookups in a replay, and recomputes of maps that may have lost rows.

use std::time::Duration;

use embergrid_client::{Class, LoadMode, LoadOptions, report::job::JobState};
use serde_json::json;

use super::{CARDS, Payments, edited, finish, numbers, old_payments, start, status};
use crate::{jobs_failover::over, node};

/// Appended to the schema: makes its last lookup static, and adds one that is not.
const STATIC_LOOKUP: &str = r#"static = true
[[context.lookups]]
name = "current"
map = "customers"
key = "payer"
columns = ["age"]
"#;

#[tokio::test(flavor = "multi_thread")]
async fn a_replay_fills_only_static_lookups() {
    const COUNT: i64 = 35;
    const KNOWN_PAYERS: i64 = 4;
    const ANONYMOUS_CARD: i64 = 6;
    let (_cluster, client, payments) = start().await;
    let schema = edited("payments", "loaded") + STATIC_LOOKUP;
    let customers = client.map("customers").await.unwrap();
    for payer in 0..KNOWN_PAYERS {
        customers.put(payer, &json!({ "age": 30 + payer })).await.unwrap();
    }
    client.create_map("loaded", Some(&schema)).await.unwrap();
    let loaded = Payments { map: client.map("loaded").await.unwrap(), ..payments };
    let rows = (0..COUNT).map(|id| {
        let mut row = loaded.row(id);
        row["payer"] = json!(Some(id % CARDS).filter(|card| *card != ANONYMOUS_CARD));
        (id, row)
    });
    let puts = loaded
        .map
        .load(rows, LoadOptions { mode: LoadMode::History, ..Default::default() })
        .await
        .unwrap()
        .results;
    puts.into_iter().for_each(|put| drop(put.unwrap()));
    finish(&client, client.map("loaded").await.unwrap().start_backfill().await.unwrap().job).await;

    loaded.check_rows(COUNT).await;
    for (id, row) in (0_i64..).zip(&loaded.rows().await) {
        let expected = match id % CARDS {
            payer @ 0..KNOWN_PAYERS => [Some(1), Some(30 + payer)],
            _ => [Some(0), None],
        };
        assert_eq!((status(row), numbers(row, ["customer", "customer_age"])), ("replayed", expected), "{id}");
        let current = (id % CARDS == ANONYMOUS_CARD).then_some(0);
        assert_eq!(numbers(row, ["current", "current_age"]), [current, None], "{id}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_recompute_replaces_nothing_if_rows_may_have_expired() {
    let node = node::start().await;
    let client = node.client().await;
    let payments = old_payments(&node, &client).await;
    // In reverse order each payment counts no other, which a recompute would correct.
    payments.pay((1..20).rev()).await;
    let expiring = embergrid_client::PutOptions { ttl: Some(Duration::from_secs(86_400)), condition: None };
    payments.map.set_with(0, &payments.row(0), expiring).await.unwrap();

    let job = over(&client, client.map("payments").await.unwrap().start_recompute().await.unwrap().job).await;
    assert!(
        job.state == JobState::Failed && job.reason.as_deref().unwrap().contains("some rows have an expiry"),
        "{job:?}"
    );
    for id in 0..20 {
        let row = payments.get(id).await;
        assert_eq!((status(&row), numbers(&row, ["n", "seen_1d"])), ("served", [Some(0); 2]), "{id}");
    }

    let idle = edited("payments", "idle").replacen("columns = [", "max_idle = \"90d\"\ncolumns = [", 1);
    client.create_map("idle", Some(&idle)).await.unwrap();
    let refusal = client.map("idle").await.unwrap().start_recompute().await.unwrap_err();
    assert!(refusal.class == Class::Conflict && refusal.message.contains("max_idle"), "{refusal}");
    node.stop().await;
}
