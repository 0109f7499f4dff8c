//! Context, labels and computed columns, and the fixture that their tests share. Deadlines are so long that
//! no read is missed on a slow machine.

mod backfill;
mod bursts;
mod interfaces;
mod logins;
mod lost;
mod rebuild;
mod verify;

use std::{collections::BTreeMap, ops::Range, time::Duration};

use embergrid_client::{
    AccessToken, Class, Client, LoadMode, LoadOptions, Map, Row, Timestamp, report::job::JobState,
};
use embergrid_node::runtime::{Grid, Options};
use serde_json::{Value, json};

use crate::{
    job_end::over,
    node,
    nodes::{Cluster, options, soon},
    payments::number,
    scoring::{model, text},
};

const CARDS: i64 = 7;
const MERCHANTS: i64 = 5;
const MINUTE_MS: i64 = 60_000;

const CUSTOMERS: &str = r#"format = 1
map = "customers"
key = { name = "id", type = "i64" }
columns = [{ name = "age", type = "i64" }]"#;

const PAYMENTS: &str = r#"format = 1
map = "payments"
key = { name = "id", type = "i64", affinity = "card" }
columns = [
  { name = "card", type = "i64" },
  { name = "merchant", type = "i64", nullable = true },
  { name = "payer", type = "i64", nullable = true },
  { name = "time", type = "timestamp" },
  { name = "amount", type = "f64" },
  { name = "is_fraud", type = "bool", nullable = true, label = true },
]
computed = [{ name = "weight", expr = "amount * (seen_1d + 1)" }]
[rolling]
entity = "card"
time = "time"
keep = 1000
features = [{ name = "n", agg = "count", over = "1d" }]
[context]
deadline_ms = 60000
[[context.windows]]
entity = "merchant"
features = [{ name = "seen", agg = "count", over = ["1m", "1d"] }]
[[context.windows]]
entity = "merchant"
on = "is_fraud"
features = [{ name = "frauds", agg = "count", over = "1d" }]
[[context.lookups]]
name = "customer"
map = "customers"
key = "payer"
columns = ["age"]
"#;

/// The schema of payments with one edit.
fn edited(from: &str, to: &str) -> String {
    assert!(PAYMENTS.contains(from), "{from}");
    PAYMENTS.replacen(from, to, 1)
}

/// A map of payments. Payment `id` is `id` seconds after `start`; cards and merchants take turns.
struct Payments {
    map: Map,
    start: Timestamp,
}

impl Payments {
    async fn create(client: &Client, name: &str, start: Timestamp) -> Self {
        client.create_map("customers", Some(CUSTOMERS)).await.unwrap();
        client.create_map(name, Some(&edited("payments", name))).await.unwrap();
        Payments { map: client.map(name).await.unwrap(), start }
    }

    fn time(&self, id: i64) -> Timestamp {
        Timestamp(self.start.0 + 1_000 * id)
    }

    fn row(&self, id: i64) -> Value {
        let card = id % CARDS;
        let merchant = id % MERCHANTS;
        let time = self.time(id).to_string();
        json!({ "card": card, "merchant": merchant, "payer": card, "time": time, "amount": 2.0 })
    }

    /// A row as an element of an HTTP batch.
    fn element(&self, id: i64) -> Value {
        let mut row = self.row(id);
        row["id"] = json!(id);
        row
    }

    async fn get(&self, id: i64) -> Row {
        self.map.get_raw(key(id)).await.unwrap().unwrap()
    }

    /// Writes one payment at a time.
    async fn pay(&self, ids: impl IntoIterator<Item = i64>) {
        for id in ids {
            assert!(!soon(self.map.put(id, &self.row(id))).await.unwrap().missed, "{id}");
        }
    }

    async fn pay_at_once(&self, ids: Range<i64>) {
        let puts = soon(self.map.put_all(ids.map(|id| (id, self.row(id))))).await.unwrap();
        puts.into_iter().for_each(|put| drop(put.unwrap()));
    }

    async fn label(&self, id: i64, at: Timestamp) -> embergrid_client::Result<Row> {
        let update = format!("SET is_fraud = true, is_fraud_at = TIMESTAMP '{at}'");
        self.map.execute_on_key(key(id), &update).await
    }

    /// All rows, in the order of their ids.
    async fn rows(&self) -> Vec<Row> {
        let rows = soon(self.map.query("", None).await.unwrap().all()).await.unwrap();
        let mut rows: Vec<Row> = rows.into_iter().map(|(_, row)| row).collect();
        rows.sort_by_key(|row| number(row, "time"));
        rows
    }

    /// The present value of a feature of a merchant.
    async fn feature(&self, merchant: i64, name: &str) -> Option<i64> {
        number(&self.map.get_features_of("merchant", merchant, None).await.unwrap(), name)
    }

    /// Checks a count of a merchant once it is high enough: a reply does not wait for deliveries if its
    /// primary steps down.
    async fn check_count(&self, merchant: i64, name: &str, expected: i64) {
        soon(async {
            while self.feature(merchant, name).await < Some(expected) {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        })
        .await;
        assert_eq!(self.feature(merchant, name).await, Some(expected), "{name} of {merchant}");
    }

    /// Checks that the window states of the merchants have each of the first `count` payments once.
    async fn check_window_states(&self, count: i64) {
        for merchant in 0..MERCHANTS {
            self.check_count(merchant, "seen_1d", count / MERCHANTS).await;
        }
    }

    /// Checks that the map has the first `count` payments, and that each has counted exactly those before it.
    async fn check_rows(&self, count: i64) {
        let rows = self.rows().await;
        assert_eq!(rows.len() as i64, count);
        for (id, row) in (0_i64..).zip(&rows) {
            let seen = id / MERCHANTS;
            let expected = [id / CARDS, seen, seen.min(60 / MERCHANTS - 1), 2 * (seen + 1)];
            assert_eq!(numbers(row, ["n", "seen_1d", "seen_1m", "weight"]), expected.map(Some), "{id}");
        }
    }
}

fn key(id: i64) -> (i64, i64) {
    (id % CARDS, id)
}

/// Booleans are 0 and 1.
fn numbers<const N: usize>(row: &Row, columns: [&str; N]) -> [Option<i64>; N] {
    columns.map(|column| number(row, column))
}

fn status(row: &Row) -> &str {
    let row = row.columns().unwrap();
    row.value(row.schema().column("__context").unwrap()).as_str().unwrap()
}

/// Three nodes, with payments that begin half an hour ago, which is within the lateness.
async fn start_with(options: Options) -> (Cluster, Client, Payments) {
    let cluster = Cluster::found_with(3, options).await;
    cluster.wait_until_healthy().await;
    // The timeout of a batch covers all of its rows, and the failover in its middle.
    let defaults = embergrid_client::Options::new([&cluster.nodes[0].address]);
    let patient = embergrid_client::Options { timeout: Duration::from_secs(60), ..defaults };
    let client = Client::with_options(patient).await.unwrap();
    let now = cluster.grid(0).time_of_day();
    let payments = Payments::create(&client, "payments", Timestamp(now.0 - 30 * MINUTE_MS)).await;
    (cluster, client, payments)
}

async fn start() -> (Cluster, Client, Payments) {
    start_with(options()).await
}

/// Payments that begin three hours ago, which is beyond the lateness.
async fn old_payments(node: &node::Running, client: &Client) -> Payments {
    Payments::create(client, "payments", Timestamp(node.time_of_day().0 - 180 * MINUTE_MS)).await
}

async fn finish(client: &Client, job: u32) {
    let job = over(client, job).await;
    assert_eq!((job.state, job.rejected.unwrap()), (JobState::Done, 0), "{job:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_sees_everything_that_was_acknowledged_before_it() {
    let (_cluster, client, payments) = start().await;
    payments.pay(0..70).await;
    payments.check_rows(70).await;
    let first = payments.get(0).await;
    assert_eq!((status(&first), numbers(&first, ["customer", "customer_age"])), ("served", [Some(0), None]));

    let customers = client.map("customers").await.unwrap();
    for id in 70..80 {
        customers.put(id % CARDS, &json!({ "age": id })).await.unwrap();
        payments.pay([id]).await;
        assert_eq!(numbers(&payments.get(id).await, ["customer", "customer_age"]), [Some(1), Some(id)]);
    }

    // A repeat and a label keep the context, and are no events.
    payments.pay([10]).await;
    let updated = payments.map.execute_on_key(key(10), "SET is_fraud = false").await.unwrap();
    assert_eq!(numbers(&updated, ["customer", "seen_1d", "weight"]), [0, 2, 6].map(Some));
    let tried = payments.map.predict(80, &payments.row(80)).await.unwrap();
    assert_eq!(numbers(&tried, ["customer", "seen_1d", "weight"]), [1, 16, 34].map(Some));

    let anonymous = json!({ "card": 80 % CARDS, "time": payments.time(80).to_string(), "amount": 2.0 });
    assert!(!payments.map.put(80, &anonymous).await.unwrap().missed);
    assert_eq!(numbers(&payments.get(80).await, ["customer", "seen_1d", "weight"]), [Some(0), None, None]);
    payments.check_window_states(80).await;

    assert_eq!(payments.map.forget_of("merchant", "0.0").await.unwrap_err().class, Class::Invalid);
    assert!(payments.map.forget_of("merchant", 0).await.unwrap());
    assert_eq!(
        [payments.feature(0, "seen_1d").await, payments.feature(1, "seen_1d").await],
        [0, 16].map(Some)
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_label_counts_once_from_the_time_at_which_it_became_known() {
    let (_cluster, _client, payments) = start().await;
    payments.pay(0..10).await;
    let known = payments.time(15);
    let labelled = payments.label(0, known).await.unwrap();
    assert_eq!(numbers(&labelled, ["is_fraud_at", "frauds"]), [known.0, 0].map(Some));
    payments.pay([10, 15, 16]).await;
    for (id, frauds) in [(10, 0), (15, 1), (16, 0)] {
        assert_eq!(number(&payments.get(id).await, "frauds"), Some(frauds), "{id}");
    }

    // A repeat of the payment keeps the label. One that is taken back returns only with a later time.
    payments.pay([0]).await;
    assert_eq!(number(&payments.get(0).await, "is_fraud"), Some(1));
    payments.map.execute_on_key(key(0), "SET is_fraud = false").await.unwrap();
    assert_eq!(number(&payments.label(0, payments.time(99)).await.unwrap(), "is_fraud"), Some(0));
    payments.check_count(0, "frauds", 0).await;
    payments.map.execute_on_key(key(0), "SET is_fraud = true").await.unwrap();

    let dated = payments.map.execute_on_key(key(5), "SET is_fraud = true").await.unwrap();
    let now = Timestamp(number(&dated, "is_fraud_at").unwrap());
    assert!(now.0 >= payments.start.0 + 29 * MINUTE_MS, "{now}");
    payments.check_count(0, "frauds", 2).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn window_states_stay_exact_when_a_node_is_killed_during_concurrent_writes() {
    let (mut cluster, _client, payments) = start().await;
    tokio::join!(payments.pay_at_once(0..700), async {
        soon(async { while !payments.map.contains_key(key(50)).await.unwrap() {} }).await;
        cluster.kill(2);
    });
    payments.pay_at_once(700..770).await;
    payments.check_window_states(770).await;

    let rows = payments.rows().await;
    assert_eq!(rows.len(), 770);
    for (id, row) in (0_i64..).zip(&rows) {
        // Across a failover, events in flight may miss each other, but only at the merchant.
        assert_eq!((status(row), number(row, "n")), ("served", Some(id / CARDS)), "{id}");
        assert!((0..=id / MERCHANTS).contains(&number(row, "seen_1d").unwrap()), "{id}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn window_states_and_watermarks_survive_a_restart_of_all_nodes() {
    let (mut cluster, _client, payments) = start().await;
    payments.pay(0..35).await;
    payments.label(0, payments.time(1)).await.unwrap();

    (0..3).for_each(|node| cluster.kill(node));
    cluster.restart_together(&[0, 1, 2]).await;
    cluster.wait_until_healthy().await;
    payments.pay(35..40).await;
    payments.check_rows(40).await;
    // Each card now pays each merchant, so every outbox that was read from disk is delivered.
    payments.pay(40..75).await;
    payments.check_window_states(75).await;
    assert_eq!(payments.feature(0, "frauds").await, Some(1));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replay_that_loses_a_node_equals_one_live_writer() {
    const COUNT: i64 = 140;
    /// A multiple of the number of merchants: a label has the time of a payment to its merchant.
    const DELAY_S: i64 = 20;
    let is_fraud = |id: i64| (0..COUNT).contains(&id) && id % 9 == 0;
    let (mut cluster, client, recent) = start().await;
    let start = Timestamp(recent.start.0 - 120 * MINUTE_MS);
    let live = Payments::create(&client, "live", start).await;
    for second in 0..COUNT + DELAY_S {
        if is_fraud(second - DELAY_S) {
            live.label(second - DELAY_S, live.time(second)).await.unwrap();
        }
        live.pay((second < COUNT).then_some(second)).await;
    }

    let loaded = Payments { start, ..recent };
    let rows = || {
        (0..COUNT).rev().map(|id| {
            let mut row = loaded.row(id);
            row["is_fraud"] = json!(is_fraud(id).then_some(true));
            (id, row)
        })
    };
    let label_delay = Some(Duration::from_secs(DELAY_S as u64));
    let rejection = loaded
        .map
        .load(rows(), LoadOptions { mode: LoadMode::Auto, label_delay, skip_errors: None })
        .await
        .unwrap_err();
    assert_eq!((rejection.class, loaded.map.size().await.unwrap()), (Class::Invalid, 0), "{rejection}");
    let puts = loaded
        .map
        .load(rows(), LoadOptions { mode: LoadMode::History, label_delay, skip_errors: None })
        .await
        .unwrap()
        .results;
    puts.into_iter().for_each(|put| drop(put.unwrap()));
    assert!(loaded.rows().await.iter().all(|row| status(row) == "pending"));

    let job = client.map("payments").await.unwrap().start_backfill().await.unwrap().job;
    let killed = cluster.grid(2).me();
    cluster.kill(2);
    finish(&client, job).await;
    // The job may have ended before the kill.
    let has_failed_over =
        |grid: &Grid| grid.partitions().all(|one| grid.primary_of(one).is_some_and(|node| node != killed));
    cluster.wait_until("the killed node leads no partition", has_failed_over).await;
    loaded.check_rows(COUNT).await;
    loaded.check_window_states(COUNT).await;
    for (replayed, served) in loaded.rows().await.iter().zip(&live.rows().await) {
        let columns = ["time", "n", "seen_1m", "seen_1d", "frauds", "weight", "is_fraud", "is_fraud_at"];
        assert_eq!((status(replayed), numbers(replayed, columns)), ("replayed", numbers(served, columns)));
        assert_eq!(number(replayed, "customer"), None, "the lookup is not static");
    }
    assert_eq!(loaded.feature(0, "frauds").await, Some(4));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_feature_and_a_computed_column_are_added_while_writes_go_on() {
    let (_cluster, client, payments) = start().await;
    payments.pay(0..40).await;
    let feature = r#"{ name = "spent", agg = "sum", of = "amount", over = "1d" }, { name = "seen""#;
    let added = edited(r#"{ name = "seen""#, feature)
        .replace("computed = [", r#"computed = [{ name = "total", expr = "spent + amount" }, "#);
    tokio::join!(payments.pay(40..140), async {
        client.create_map("payments", Some(&added)).await.unwrap();
    });
    finish(&client, client.jobs().await.unwrap()[0].job).await;
    payments.pay(140..145).await;

    payments.check_rows(145).await;
    for (id, row) in (0_i64..).zip(&payments.rows().await) {
        let spent = 2 * (id / MERCHANTS);
        assert_eq!(numbers(row, ["spent", "total"]), [spent, spent + 2].map(Some), "{id}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_recompute_replaces_windows_that_were_served() {
    let (_cluster, client, payments) = start().await;
    payments.pay((0..70).rev()).await;
    client.map("customers").await.unwrap().put(0, &json!({ "age": 30 })).await.unwrap();
    let is_first = |row: &Row| numbers(row, ["n", "seen_1d"]) == [Some(0); 2];
    assert!(payments.rows().await.iter().all(is_first));

    finish(&client, client.map("payments").await.unwrap().start_recompute().await.unwrap().job).await;
    payments.check_rows(70).await;
    payments.check_window_states(70).await;
    assert_eq!(number(&payments.get(0).await, "customer"), Some(0), "lookups stay");
}

/// The specs of all resources, by kind and name.
async fn specs(client: &Client) -> BTreeMap<(String, String), String> {
    let resources = client.resources(None).await.unwrap();
    resources.into_iter().map(|each| ((each.kind, each.name), each.spec.to_string())).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn bad_definitions_change_nothing() {
    let admin = AccessToken::new([7; 32]);
    let directory = tempfile::tempdir().unwrap();
    let node = node::start_with_users(admin.clone(), directory.path().join("audit.log")).await;
    let connect = |token: AccessToken| {
        let options = embergrid_client::Options::new([&node.address]);
        Client::with_options(embergrid_client::Options { token: Some(token.into()), ..options })
    };
    let client = connect(admin).await.unwrap();
    let owner = client.add_user("owner", ["admin:payments", "read:payments"]).await.unwrap();
    client.create_map("customers", Some(CUSTOMERS)).await.unwrap();
    let screening =
        text("cluster/screening.schema.toml").replace("nullable = true", "nullable = true, label = true");
    client.create_map("screening", Some(&screening)).await.unwrap();
    client.deploy(model()).await.unwrap();
    let before = specs(&client).await;

    let lookup = |at| format!("[[context.lookups]]\nname = 'list{at}'\nmap = 'customers'\nkey = 'payer'\n");
    for (schema, expected) in [
        (edited(r#"name = "n","#, r#"name = "n", where = "is_fraud","#), "is_fraud"),
        (edited(r#"name = "seen","#, r#"name = "seen", of = "is_fraud_at","#), "is_fraud_at"),
        (edited("amount * (seen_1d + 1)", "is_fraud IS TRUE"), "is_fraud"),
        (edited(r#"amount * (seen_1d + 1)""#, r#"other" }, { name = "other", expr = "weight""#), "weight"),
        (edited(r#"map = "customers""#, r#"map = "clients""#), "clients"),
        (edited(r#"key = "payer""#, r#"key = "CAST(payer AS TEXT)""#), "i64"),
        (PAYMENTS.to_owned() + &(0..14).map(lookup).collect::<String>(), "16"),
    ] {
        let rejection = client.create_map("payments", Some(&schema)).await.unwrap_err();
        assert!(rejection.to_string().contains(expected), "{rejection} lacks {expected}");
    }
    let rejection = connect(owner).await.unwrap().create_map("payments", Some(PAYMENTS)).await.unwrap_err();
    assert!(rejection.class == Class::Denied && rejection.message.contains("customers"), "{rejection}");
    let leak = text("cluster/screening.binding.toml").replace("19.3", "length(diagnosis)");
    let rejection = client.apply_binding(&leak).await.unwrap_err();
    assert!(rejection.message.contains("label") && rejection.message.contains("diagnosis"), "{rejection}");
    assert_eq!(specs(&client).await, before);

    client.create_map("payments", Some(PAYMENTS)).await.unwrap();
    let rejection = client.drop_map("customers").await.unwrap_err();
    assert!(rejection.class == Class::Conflict && rejection.to_string().contains("payments"), "{rejection}");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn bad_labels_change_nothing() {
    let (_cluster, _client, payments) = start().await;
    payments.pay([0]).await;
    let before = payments.get(0).await;
    let undecided = format!("SET is_fraud_at = TIMESTAMP '{}'", payments.time(1));
    for (rejection, class, expected) in [
        (payments.label(5, payments.time(6)).await, Class::NotFound, "no row"),
        (payments.label(0, payments.time(-1)).await, Class::Invalid, "not after the row's own time"),
        (payments.label(0, payments.time(0)).await, Class::Invalid, "not after the row's own time"),
        (payments.label(0, payments.time(86_400)).await, Class::Invalid, "in the future"),
        (payments.map.execute_on_key(key(0), &undecided).await, Class::Invalid, "is not true"),
    ] {
        let rejection = rejection.unwrap_err();
        assert!(
            rejection.class == class && rejection.message.contains(expected),
            "{rejection} lacks {expected}"
        );
    }
    assert_eq!(payments.get(0).await.bytes(), before.bytes());
    assert_eq!((payments.map.size().await.unwrap(), payments.feature(0, "frauds").await), (1, Some(0)));
}
