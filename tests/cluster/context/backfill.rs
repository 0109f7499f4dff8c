//! Replays: static lookups, the order of knowledge, and expired rows.

use std::time::Duration;

use embergrid_client::{LoadMode, LoadOptions, PutOptions, Timestamp};
use serde_json::json;

use super::{CARDS, PAYMENTS, Payments, edited, finish, key, numbers, start, status};
use crate::{node, nodes::soon, payments::number};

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

/// The served features, and their copies in [`with_copies`].
const SERVED: [&str; 3] = ["n", "seen_1d", "frauds"];
const COPIES: [&str; 3] = ["n_again", "seen_again", "frauds_again"];

/// The schema of payments with a copy of one feature of each kind of window.
fn with_copies() -> String {
    let mut schema = PAYMENTS.to_owned();
    for name in ["n", "seen", "frauds"] {
        let served = format!(r#"{{ name = "{name}","#);
        schema = schema.replacen(
            &served,
            &format!(r#"{{ name = "{name}_again", agg = "count", over = "1d" }}, {served}"#),
            1,
        );
    }
    schema
}

#[tokio::test(flavor = "multi_thread")]
async fn added_copies_equal_what_one_writer_was_served() {
    let (_cluster, client, payments) = start().await;
    // Single puts of one event time, in no order of their keys; then a late one, a batch, and a label that is
    // dated back.
    for id in [35, 5, 70, 0, 40, 105] {
        let mut row = payments.row(id);
        row["time"] = json!(payments.time(100).to_string());
        payments.map.put(id, &row).await.unwrap();
    }
    payments.pay([10]).await;
    payments.pay_at_once(110..170).await;
    payments.label(10, payments.time(20)).await.unwrap();
    payments.pay_at_once(170..200).await;
    payments.pay([15, 25]).await;

    client.create_map("payments", Some(&with_copies())).await.unwrap();
    finish(&client, payments.map.start_backfill().await.unwrap().job).await;
    for row in payments.rows().await {
        assert_eq!(numbers(&row, COPIES), numbers(&row, SERVED), "{row:?}");
    }
    assert_eq!(
        [number(&payments.get(165).await, "frauds"), number(&payments.get(170).await, "frauds")],
        [Some(0), Some(1)]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn values_that_would_need_an_expired_row_are_missing_and_a_recompute_keeps_the_served_ones() {
    const NEXT_DAY: i64 = 86_415;
    let node = node::start().await;
    let client = node.client().await;
    let two_days_ago = Timestamp(node.time_of_day().0 - 2 * 86_400_000);
    let payments = Payments::create(&client, "payments", two_days_ago).await;
    let expiring = PutOptions { ttl: Some(Duration::from_millis(1)), condition: None };
    payments.map.set_with(0, &payments.row(0), expiring).await.unwrap();
    soon(async {
        while payments.map.get_raw(key(0)).await.unwrap().is_some() {
            tokio::task::yield_now().await;
        }
    })
    .await;
    // These have the card and the merchant of the expired row.
    payments.pay([35]).await;

    client.create_map("payments", Some(&with_copies())).await.unwrap();
    finish(&client, payments.map.start_backfill().await.unwrap().job).await;
    payments.pay([70, NEXT_DAY]).await;
    finish(&client, payments.map.start_recompute().await.unwrap().job).await;

    let columns = ["n", "seen_1d", "n_again", "seen_again"];
    assert_eq!(numbers(&payments.get(35).await, columns), [Some(1), Some(1), None, None]);
    assert_eq!(numbers(&payments.get(70).await, columns), [Some(2), Some(2), None, None]);
    assert_eq!(numbers(&payments.get(NEXT_DAY).await, columns), [Some(2); 4]);
    node.stop().await;
}
