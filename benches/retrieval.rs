//! Point-in-time retrieval of a million pairs over five million events, beside a backfill of the same map.
//!
//! The goal is that the retrieval takes at most twice as long, so that the ratio is at least 0.5. The
//! backfill is that of `job backfill --recompute`, which computes the features of all rows.

mod harness;

use std::{fmt::Write as _, fs, time::Instant};

use embergrid_client::{Client, Pairs, RetrieveOptions, Timestamp};
use harness::{Arguments, Cell, NO_DURABILITY, Report, Server, Side, medians};

const EVENTS: u64 = 5_000_000;
const EVENTS_PER_PAIR: u64 = 5;
const EVENTS_PER_CARD: u64 = 50;
const EVENTS_PER_MERCHANT: u64 = 500;
/// The events are spread over 30 days, from 2025-03-01 on.
const START_MS: u64 = 1_740_787_200_000;
const SPAN_MS: u64 = 30 * 86_400_000;

const PAYMENTS: &str = r#"
[map.payments]
key = { name = "id", type = "i64" }
columns = [
  { name = "card", type = "i64" },
  { name = "merchant", type = "i64" },
  { name = "time", type = "timestamp" },
  { name = "amount", type = "f64" },
]

[map.payments.rolling]
entity = "card"
time = "time"
features = [
  { name = "count_1h", agg = "count", over = "1h" },
  { name = "sum_1d", agg = "sum", of = "amount", over = "1d" },
  { name = "mean_7d", agg = "mean", of = "amount", over = "7d" },
]

[[map.payments.context.windows]]
entity = "merchant"
features = [{ name = "sales_1d", agg = "sum", of = "amount", over = "1d" }]
"#;

fn main() {
    let arguments = Arguments::read();
    let events = EVENTS / arguments.divisor;
    let mut report = Report::new("retrieval");
    for count in [1, 3] {
        let nodes = if count == 1 { vec![Server::node()] } else { Server::nodes(count, &[NO_DURABILITY]) };
        let node = &nodes[0];
        load(node, events);

        let mut backfill = || vec![backfill(node)];
        let mut of_cards = || vec![retrieve(node, events, "card", EVENTS_PER_CARD)];
        let mut of_merchants = || vec![retrieve(node, events, "merchant", EVENTS_PER_MERCHANT)];
        let mut sides: [Side<'_>; 3] = [&mut backfill, &mut of_cards, &mut of_merchants];
        let medians = medians(arguments.rounds, &mut sides);
        for (entity, median) in ["cards", "merchants"].iter().zip(&medians[1..]) {
            let name = format!("nodes: {count} / {entity}, beside a backfill");
            report.add(Cell::less_is_better(name, "s", median[0], medians[0][0]));
        }
    }
    report.print(arguments.format);
}

/// Defines the map, and loads so many events as history.
fn load(node: &Server, events: u64) {
    let mut random = fastrand::Rng::with_seed(1);
    let mut rows = String::from("id,card,merchant,time,amount\n");
    for id in 0..events {
        let card = random.u64(..events / EVENTS_PER_CARD);
        let merchant = random.u64(..events / EVENTS_PER_MERCHANT);
        let time = START_MS + id * SPAN_MS / events;
        writeln!(rows, "{id},{card},{merchant},{time},{}", random.u32(1..500)).expect("a string grows");
    }

    let directory = tempfile::tempdir().expect("a temporary directory");
    let write = |name: &str, text: &str| {
        let path = directory.path().join(name);
        fs::write(&path, text).expect("the directory is writable");
        path.display().to_string()
    };
    node.command(&["apply", "-f", &write("payments.toml", PAYMENTS)]);
    node.command(&["map", "load", "payments", &write("payments.csv", &rows), "--history"]);
}

/// The seconds of a backfill of all rows.
#[allow(clippy::disallowed_methods, reason = "a bench reads the clock")]
fn backfill(node: &Server) -> f64 {
    let start = Instant::now();
    let done = node.command(&["job", "backfill", "payments", "--recompute", "--yes"]);
    assert_eq!(done["state"], "done", "{done}");
    start.elapsed().as_secs_f64()
}

/// The seconds of a retrieval for random entities at random times.
#[allow(clippy::disallowed_methods, reason = "a bench reads the clock")]
fn retrieve(node: &Server, events: u64, entity: &str, events_per_entity: u64) -> f64 {
    let mut random = fastrand::Rng::with_seed(2);
    let pair =
        |_| (random.u64(..events / events_per_entity), Timestamp((START_MS + random.u64(..SPAN_MS)) as i64));
    let pairs = Pairs::from_iter((0..events / EVENTS_PER_PAIR).map(pair));
    let options = RetrieveOptions { entity: Some(entity.to_owned()), ..RetrieveOptions::default() };

    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    runtime.block_on(async {
        let client = Client::connect(&node.address()).await.expect("the node listens");
        let map = client.map("payments").await.expect("the map was created");

        let start = Instant::now();
        let retrieved = map.retrieve_features(pairs, &options).await.expect("the node answers");
        let seconds = start.elapsed().as_secs_f64();
        assert!(retrieved.rows().all(|row| !row[0].is_null()));
        seconds
    })
}
