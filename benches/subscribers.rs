//! Writes beside 1,000 subscribers that each follow the orders of one shop, against the same writes without
//! subscribers.
//!
//! With 1,000 shops every write is also an event, so the figure includes its delivery, and the subscribers'
//! own work in this process. With 100,000 shops one write in a hundred is, so the figure shows what
//! subscribers cost the writes that do not concern them.

mod harness;

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use embergrid_client::{Client, EventKind, Map, Sql, Subscribe};
use harness::{
    Arguments, Cell, Load, NO_DURABILITY, Report, Server, TWO_COPIES, medians,
    pipelining::{drive, on_one_thread},
};
use serde::Serialize;
use tokio::{runtime::Runtime, task::JoinSet};

const SUBSCRIBERS: u64 = 1_000;
/// The subscribers share this many connections.
const CLIENTS: u64 = 10;
/// The orders that are written over and over. It is a multiple of both numbers of shops, so that an order
/// keeps its shop.
const ORDERS: u64 = 100_000;
const CALLERS: usize = 50;
const SCHEMA: &str = "format = 1\nmap = 'orders'\nkey = { name = 'id', type = 'i64' }
    columns = [{ name = 'shop', type = 'i64' }, { name = 'amount', type = 'f64' }]";

#[derive(Serialize)]
struct Order {
    shop: u64,
    amount: f64,
}

fn main() {
    let arguments = Arguments::read();
    let mut report = Report::new("subscribers");

    for (node_count, requests) in [(1, 600_000), (3, 300_000)] {
        for shops in [SUBSCRIBERS, ORDERS] {
            let nodes = match node_count {
                1 => vec![Server::node_with(&[NO_DURABILITY])],
                _ => Server::nodes(node_count, &TWO_COPIES),
            };
            let addresses: Vec<String> = nodes.iter().map(Server::address).collect();
            on_one_thread(async {
                let client = Client::connect(&addresses[0]).await.expect("the node answers");
                client.create_map("orders", Some(SCHEMA)).await.expect("a valid schema");
            });
            write(&addresses, shops, ORDERS);

            let requests = requests / arguments.divisor;
            let mut alone = || write(&addresses, shops, requests);
            let mut followed = || write_beside_subscribers(&addresses, shops, requests);
            let figures = medians(arguments.rounds, &mut [&mut followed, &mut alone]);

            let name = format!("{node_count} node(s), {shops} shops");
            report.add(Cell::more_is_better(
                format!("{name}: writes"),
                "rows/s",
                figures[0][0],
                figures[1][0],
            ));
            report.add(Cell::less_is_better(format!("{name}: p99"), "us", figures[0][1], figures[1][1]));
            report.add(Cell::alone(format!("{name}: last event after the last write"), "ms", figures[0][2]));
            report.add(Cell::alone(
                format!("{name}: longest write while all subscribe"),
                "ms",
                figures[0][3],
            ));
        }
    }
    report.print(arguments.format);
}

async fn orders(address: &str) -> Map {
    let client = Client::connect(address).await.expect("the node answers");
    client.map("orders").await.expect("the map exists")
}

/// Writes orders one by one, from all callers. Returns the rows per second, and the 99th percentile in
/// microseconds.
fn write(addresses: &[String], shops: u64, requests: u64) -> Vec<f64> {
    let outcome = on_one_thread(async {
        let map = orders(&addresses[0]).await;
        drive(Load { callers: CALLERS, batch: 1, requests }, |_| {
            let map = map.clone();
            async move |number: u64| {
                let order = Order { shop: number % shops, amount: number as f64 };
                map.set((number % ORDERS) as i64, &order).await.expect("a write succeeds");
            }
        })
        .await
    });
    vec![outcome.ops_per_s, outcome.p99_us]
}

/// Returns the figures of [`write`], the delay of the last event, and the longest write while the
/// subscriptions open, both in milliseconds.
#[allow(clippy::disallowed_methods, reason = "a bench reads the clock")]
fn write_beside_subscribers(addresses: &[String], shops: u64, requests: u64) -> Vec<f64> {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
    let runtime = runtime.expect("a runtime");
    let events = Arc::new(AtomicU64::new(0));
    let longest_write = subscribe_all(&runtime, addresses, &events);

    let mut figures = write(addresses, shops, requests);
    let written = Instant::now();
    let expected = (0..requests).filter(|number| number % shops < SUBSCRIBERS).count() as u64;
    while events.load(Relaxed) < expected {
        assert!(written.elapsed() < Duration::from_secs(60), "{events:?} of {expected} events have arrived");
        std::thread::sleep(Duration::from_millis(1));
    }
    assert_eq!(events.load(Relaxed), expected, "an event has arrived twice");

    figures.extend([written.elapsed(), longest_write].map(|time| time.as_secs_f64() * 1e3));
    figures
}

/// Opens all subscriptions at once, and leaves them counting their events. Returns the longest write of a
/// single caller meanwhile.
#[allow(clippy::disallowed_methods, reason = "a bench reads the clock")]
fn subscribe_all(runtime: &Runtime, addresses: &[String], events: &Arc<AtomicU64>) -> Duration {
    let mut opening = JoinSet::new();
    for client in 0..CLIENTS {
        let map = runtime.block_on(orders(&addresses[client as usize % addresses.len()]));
        for shop in (client..SUBSCRIBERS).step_by(CLIENTS as usize) {
            opening.spawn_on(follow(map.clone(), shop, events.clone()), runtime.handle());
        }
    }
    let opened = runtime.spawn(opening.join_all());

    on_one_thread(async {
        let map = orders(&addresses[0]).await;
        let mut longest = Duration::ZERO;
        while !opened.is_finished() {
            let sent = Instant::now();
            map.set(-1, &Order { shop: ORDERS, amount: 0.0 }).await.expect("a write succeeds");
            longest = longest.max(sent.elapsed());
        }
        longest
    })
}

/// Returns when the subscription has begun in every partition.
async fn follow(map: Map, shop: u64, events: Arc<AtomicU64>) {
    let predicate = Some(Sql::new("shop = :shop").bind("shop", shop as i64));
    let options = Subscribe { predicate, no_snapshot: true, ..Subscribe::default() };
    let mut subscription = map.subscribe(options).await.expect("the node accepts the subscription");
    assert_eq!(subscription.next().await.expect("a first token").kind, EventKind::Bookmark);

    tokio::spawn(async move {
        loop {
            match subscription.next().await.expect("the subscription lasts").kind {
                EventKind::Updated => drop(events.fetch_add(1, Relaxed)),
                EventKind::Bookmark => {}
                other => panic!("the subscriber of shop {shop} got {other:?}"),
            }
        }
    });
}
