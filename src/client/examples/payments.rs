//! Scores card payments as they are written. The grid adds each card's recent activity to the inputs of the
//! model.
//!
//! Start `embergrid node`, then run from the root of the repository:
//!
//! ```sh
//! embergrid map create payments --schema cluster/payments.schema.toml
//! embergrid model deploy payments models/payments/2 --alias champion
//! embergrid binding apply cluster/payments.binding.toml
//! cargo run -p embergrid-client --example payments
//! ```

#![allow(clippy::print_stdout, reason = "an example prints its results")]

use embergrid_client::{Client, Result, Timestamp};
use serde::{Deserialize, Serialize};

const CARD: &str = "card-example";
/// 2024-01-02, 14:00 UTC.
const START: Timestamp = Timestamp(1_704_204_000_000);
const MINUTE_MS: i64 = 60_000;
const DAY_MS: i64 = 24 * 60 * MINUTE_MS;

/// The columns of `cluster/payments.schema.toml` that a client writes. Coordinates are in kilometres.
#[derive(Clone, Copy, Serialize)]
struct Payment {
    card: &'static str,
    issued: Timestamp,
    home_country: &'static str,
    home_x: i32,
    home_y: i32,
    time: Timestamp,
    hour: i32,
    amount: f64,
    merchant: i32,
    merchant_category: i32,
    merchant_country: &'static str,
    device: Option<i64>,
    country: &'static str,
    x: i32,
    y: i32,
}

/// Two of the rolling features. A struct may read any subset of the columns.
#[derive(Deserialize)]
struct Activity {
    count_1h: i64,
    sum_1h: f64,
}

#[tokio::main]
async fn main() -> Result<()> {
    let payments = Client::connect("127.0.0.1:7700").await?.map("payments").await?;

    for (id, payment) in (1_i64..).zip(stolen_card()) {
        // The reply arrives once the row, its score and its decision are committed.
        let put = payments.put(id, &payment).await?;
        let score = match put.score("fraud").and_then(|score| score.as_f32()) {
            Some(fraud) => format!("fraud {fraud:.3}"),
            None => format!("not scored ({:?})", put.unscored),
        };
        let decision = put.decision("decision").unwrap_or("no decision");
        println!("{:>8.2} in {}  {score}: {decision}", payment.amount, payment.country);
    }

    let later = Timestamp(START.0 + 30 * MINUTE_MS);
    let Activity { count_1h, sum_1h } = payments.get_features_at(CARD, Some(later)).await?.decode()?;
    println!("{CARD} made {count_1h} payments in the last hour, {sum_1h:.2} in total");
    Ok(())
}

/// A purchase near home. Then an unknown device abroad tests the card with small amounts, and spends a large
/// one.
fn stolen_card() -> [Payment; 4] {
    let groceries = Payment {
        card: CARD,
        issued: Timestamp(START.0 - 400 * DAY_MS),
        home_country: "DE",
        home_x: 0,
        home_y: 0,
        time: START,
        hour: 15,
        amount: 23.8,
        merchant: 1,
        merchant_category: 5411,
        merchant_country: "DE",
        device: None,
        country: "DE",
        x: 2,
        y: 1,
    };
    let online = |minutes: i64, amount: f64| Payment {
        time: Timestamp(START.0 + minutes * MINUTE_MS),
        amount,
        merchant: 2,
        merchant_category: 5732,
        merchant_country: "MX",
        device: Some(666),
        country: "MX",
        x: -9_000,
        y: -3_000,
        ..groceries
    };
    [groceries, online(10, 1.0), online(11, 1.5), online(13, 1_420.0)]
}
