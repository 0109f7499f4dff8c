//! Definitions that change in place: relaxed, dropped and redefined columns, and empty maps.

use embergrid_client::{
    Client, EventKind, LoadInput, LoadOptions, LoadValue, Loader, Subscribe, Subscription, admin::Apply,
};
use embergrid_types::{Class, Error, Key};
use serde_json::{Value, json};

use crate::{
    job_end::over,
    nodes::{Cluster, soon},
};

/// Applies a document, and waits for the jobs that this starts. Returns the changes that it reports.
pub(crate) async fn apply(client: &Client, text: &str, drop: &[&str], force: bool) -> Result<String, Error> {
    let drop = drop.iter().map(|column| (*column).to_owned()).collect();
    let applied = client.call(Apply { drop, force, ..Apply::document("grid.toml", text) }).await?.applied;
    for job in client.jobs().await? {
        over(client, job.job).await;
    }
    Ok(applied.iter().flat_map(|one| one.changes.clone()).collect::<Vec<_>>().join("\n"))
}

async fn sql(client: &Client, statement: &str) -> Value {
    Value::Array(client.sql(statement).await.unwrap().all().await.unwrap())
}

/// The error with which a subscription ends.
async fn end_of(subscription: &mut Subscription) -> Error {
    loop {
        if let Err(error) = soon(subscription.next()).await {
            return error;
        }
    }
}

fn logins(columns: &str) -> String {
    format!(
        "[map.logins]
        key = {{ name = 'id', type = 'i64' }}
        columns = [{columns}, {{ name = 'country', type = 'str' }}]
        [binding.policy]
        map = 'logins'
        decision.column = 'decision'
        decision.rules = [{{ name = 'many', when = 'tries > 3', then = 'deny' }}]
        decision.otherwise = 'allow'
        decision.fallback = 'deny'"
    )
}

const TRIES: &str = "{ name = 'tries', type = 'i32', max = 9 }";
const DEVICE: &str = "{ name = 'device', type = 'str' }";

#[tokio::test(flavor = "multi_thread")]
async fn a_column_is_relaxed_under_an_open_client_and_never_tightened() {
    let cluster = Cluster::found(1).await;
    let client = cluster.client(0).await;
    let strict = logins(&format!("{TRIES}, {DEVICE}, {{ name = 'delay', type = 'f32' }}"));
    apply(&client, &strict, &[], false).await.unwrap();
    let map = client.map("logins").await.unwrap();
    let unaware = client.map("logins").await.unwrap();
    map.set(1, &json!({ "tries": 5, "device": "d-1", "delay": 0.5, "country": "DE" })).await.unwrap();

    let relaxed = "{ name = 'tries', type = 'i64' }, { name = 'device', type = 'str', nullable = true }, \
                   { name = 'delay', type = 'f64' }";
    let changes = apply(&client, &logins(relaxed), &[], false).await.unwrap();
    assert!(
        changes.contains("`tries` is i64, was i32") && changes.contains("`device` is nullable"),
        "{changes}"
    );
    map.set(2, &json!({ "tries": 1_i64 << 40, "delay": 0.25, "country": "FR" })).await.unwrap();
    // This row also fits the old schema, under which its delay would be rounded.
    unaware.set(3, &json!({ "tries": 0, "device": "d-3", "delay": 0.1, "country": "US" })).await.unwrap();

    assert_eq!(
        sql(&client, "SELECT * FROM logins WHERE tries + delay > 0 ORDER BY id").await,
        json!([
            { "id": 1, "tries": 5, "device": "d-1", "delay": 0.5, "country": "DE", "decision": "deny" },
            { "id": 2, "tries": 1_i64 << 40, "device": null, "delay": 0.25, "country": "FR", "decision": "deny" },
            { "id": 3, "tries": 0, "device": "d-3", "delay": 0.1, "country": "US", "decision": "allow" },
        ])
    );
    let error = apply(&client, &strict, &[], true).await.unwrap_err();
    assert!(error.class == Class::Conflict && error.to_string().contains("drop=logins.tries"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dropped_column_frees_its_memory_and_its_name() {
    let cluster = Cluster::found(1).await;
    let client = cluster.client(0).await;
    apply(&client, &logins(&format!("{DEVICE}, {TRIES}")), &[], false).await.unwrap();
    let map = client.map("logins").await.unwrap();
    for id in 0..20 {
        map.set(id, &json!({ "device": "d".repeat(1_000), "tries": id % 5, "country": "DE" })).await.unwrap();
    }
    let bytes = || cluster.grid(0).usage(map.description().id).unwrap().row_bytes;
    let bytes_before = bytes();

    let mut all = map.subscribe(Subscribe::default()).await.unwrap();
    let by_device = Subscribe { predicate: Some("device = 'x'".into()), ..Subscribe::default() };
    let mut by_device = map.subscribe(by_device).await.unwrap();
    while soon(all.next()).await.unwrap().kind != EventKind::SnapshotEnd {}

    // Neither an omission nor `force` drops it, and what the file or a rule still has cannot be dropped.
    for (columns, drop, part) in [
        (TRIES, &[][..], "drop=logins.device"),
        (TRIES, &["logins.devise"][..], "did you mean `device`"),
        (TRIES, &["logins.device", "logins.country"][..], "the file still has it"),
        (DEVICE, &["logins.tries"][..], "binding `policy`"),
        (TRIES, &["logins.device", "logins.decision"][..], "binding `policy`"),
    ] {
        let error = apply(&client, &logins(columns), drop, true).await.unwrap_err();
        assert!(error.to_string().contains(part), "{drop:?}: {error}");
    }

    apply(&client, &logins(TRIES), &["logins.device"], false).await.unwrap();
    assert!(bytes() + 20 * 1_000 <= bytes_before, "{} of {bytes_before} bytes are left", bytes());
    assert_eq!(apply(&client, &logins(TRIES), &["logins.device"], false).await.unwrap(), "");
    let error = map.set(20, &json!({ "device": "x", "tries": 0, "country": "DE" })).await.unwrap_err();
    assert!(error.to_string().contains("it was dropped"), "{error}");

    // The compaction has made no events, so the next one is that of this write.
    map.set(21, &json!({ "tries": 0, "country": "DE" })).await.unwrap();
    let mut event = soon(all.next()).await.unwrap();
    while event.key.is_none() {
        event = soon(all.next()).await.unwrap();
    }
    assert_eq!(event.key, Some(21.into()));
    assert!(end_of(&mut by_device).await.message.contains("`device`"));

    let again = logins(&format!("{TRIES}, {{ name = 'device', type = 'i64', nullable = true }}"));
    apply(&client, &again, &[], false).await.unwrap();
    let row: Value = client.map("logins").await.unwrap().get(4).await.unwrap().unwrap();
    assert_eq!(row, json!({ "tries": 4, "device": null, "country": "DE", "decision": "deny" }));
}

fn payments(aggregate: &str) -> String {
    format!(
        "[map.payments]
        key = {{ name = 'id', type = 'i64' }}
        columns = [
            {{ name = 'card', type = 'i64' }},
            {{ name = 'amount', type = 'i64' }},
            {{ name = 'time', type = 'timestamp' }},
        ]
        computed = [{{ name = 'twice', expr = '2 * spent' }}, {{ name = 'cents', expr = '100 * amount' }}]
        [map.payments.rolling]
        entity = 'card'
        time = 'time'
        features = [
            {{ name = 'count', agg = 'count', over = '1d' }},
            {{ name = 'spent', agg = '{aggregate}', of = 'amount', over = '1d' }},
        ]
        latest = {{ map = 'cards', columns = ['twice', 'cents'] }}
        [binding.policy]
        map = 'payments'
        decision.column = 'decision'
        decision.rules = [{{ name = 'much', when = 'spent > 25', then = 'decline' }}]
        decision.otherwise = 'approve'
        decision.fallback = 'review'"
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn a_redefined_feature_is_computed_again_and_the_rest_stays() {
    let cluster = Cluster::found(1).await;
    let client = cluster.client(0).await;
    let now = cluster.grid(0).time_of_day().to_string();
    let payment = |amount: i64| json!({ "card": 7, "amount": amount, "time": now });

    // While the map is empty, this needs no `force`, and its handles stay valid.
    apply(&client, &payments("min"), &[], false).await.unwrap();
    let map = client.map("payments").await.unwrap();
    let changes = apply(&client, &payments("max"), &[], false).await.unwrap();
    assert!(changes.starts_with("redefined `spent`, `twice`: the map is empty"), "{changes}");
    assert!(!changes.contains("backfill"), "{changes}");
    for id in 1..=3 {
        map.set(id, &payment(10 * id)).await.unwrap();
    }

    let logins = "[map.logins]
        key = { name = 'id', type = 'i64' }
        columns = [{ name = 'card', type = 'i64' }]
        context.lookups = [{ name = 'paid', map = 'cards', key = 'card', columns = ['twice'] }]";
    apply(&client, logins, &[], false).await.unwrap();

    let error = apply(&client, &payments("sum"), &[], false).await.unwrap_err();
    assert!(error.class == Class::Conflict && error.to_string().contains("force=true"), "{error}");
    let dry_run = Apply { dry_run: true, force: true, ..Apply::document("grid.toml", payments("sum")) };
    let changes = client.call(dry_run).await.unwrap().applied[0].changes.join("\n");
    for part in [
        "redefined `spent`, `twice`",
        "the rules of `policy` read `spent`",
        "`policy` reads `spent`, which new rows lack",
        "the old definition's values in `paid_twice` of the map `logins`",
        "rewrites 3 stored rows",
    ] {
        assert!(changes.contains(part), "{changes}");
    }

    let of_much = Subscribe { predicate: Some("spent > 15".into()), ..Subscribe::default() };
    let mut much = map.subscribe(of_much).await.unwrap();
    while soon(much.next()).await.unwrap().kind != EventKind::SnapshotEnd {}

    apply(&client, &payments("sum"), &[], true).await.unwrap();

    // Nobody can tell any more which rows that subscriber has.
    assert!(end_of(&mut much).await.message.contains("`spent`, which was dropped or redefined"));

    map.set(4, &payment(40)).await.unwrap();
    assert_eq!(
        sql(&client, "SELECT count, spent, twice, decision FROM payments WHERE id > 1 ORDER BY id").await,
        json!([
            { "count": 1, "spent": 10.0, "twice": 20.0, "decision": "approve" },
            { "count": 2, "spent": 30.0, "twice": 60.0, "decision": "approve" },
            { "count": 3, "spent": 60.0, "twice": 120.0, "decision": "decline" },
        ])
    );
    assert_eq!(
        sql(&client, "SELECT twice, cents FROM cards").await,
        json!([{ "twice": 120.0, "cents": 4000 }])
    );
    let error = map.explain((7, 3), None).await.unwrap_err();
    assert!(error.message.contains("inputs have changed"), "{error}");

    // No job rewrites the latest row, and yet an open client stops seeing a dropped column there.
    let latest = client.map("cards").await.unwrap();
    let fewer = payments("sum").replace(", { name = 'cents', expr = '100 * amount' }", "");
    apply(&client, &fewer.replace(", 'cents']", "]"), &["payments.cents"], false).await.unwrap();
    let row: Value = latest.get(7).await.unwrap().unwrap();
    assert_eq!((row.get("twice"), row.get("cents")), (Some(&json!(120.0)), None));
}

/// Payments with windows by card and by shop. `more` are further columns.
fn purchases(more: &str) -> String {
    format!(
        "[map.purchases]
        key = {{ name = 'id', type = 'i64' }}
        columns = [
            {{ name = 'card', type = 'i64' }},
            {{ name = 'shop', type = 'i64' }},
            {{ name = 'time', type = 'timestamp' }},
            {more}
        ]
        rolling = {{ entity = 'card', time = 'time' }}
        context.deadline_ms = 60000
        context.windows = [{{ entity = 'shop', features = [{{ name = 'n', agg = 'count', over = '1h' }}] }}]"
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn a_load_keeps_the_order_of_its_rows_when_a_column_is_dropped() {
    let cluster = Cluster::found(1).await;
    let client = cluster.client(0).await;
    apply(&client, &purchases("{ name = 'note', type = 'str' }"), &[], false).await.unwrap();
    let map = client.map("purchases").await.unwrap();
    let now = cluster.grid(0).time_of_day().to_string();

    let mut rows = Vec::new();
    for id in 0..50 {
        let row = map.pack(&json!({ "card": id, "shop": 1, "time": now, "note": "x" })).unwrap();
        rows.push(Ok((Key::from(id), LoadValue::Row(row))));
    }
    let plan = map.description().plan_load(LoadOptions::default()).unwrap();
    let loader = Loader::new(map, plan, LoadInput::Rows);

    apply(&client, &purchases(""), &["purchases.note"], false).await.unwrap();
    assert_eq!(loader.run(&mut rows.into_iter()).await.unwrap().report.acknowledged, 50);
    assert_eq!(sql(&client, "SELECT count(*) AS c FROM purchases WHERE n = id").await, json!([{ "c": 50 }]));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_event_can_be_repeated_after_its_column_is_widened() {
    let cluster = Cluster::found(1).await;
    let client = cluster.client(0).await;
    apply(&client, &purchases("{ name = 'fee', type = 'f32' }"), &[], false).await.unwrap();
    let map = client.map("purchases").await.unwrap();
    let now = cluster.grid(0).time_of_day().to_string();
    let event = |fee: f64| json!({ "card": 1, "shop": 1, "time": now, "fee": fee });
    map.set(1, &event(0.1)).await.unwrap();

    // This file also leaves `[rolling]` out, from which the key has its affinity.
    let wide = purchases("{ name = 'fee', type = 'f64' }").replace("rolling =", "# rolling =");
    let wide = wide.replace("context.", "# context.");
    apply(&client, &wide, &[], false).await.unwrap();

    map.set(1, &event(0.1)).await.unwrap();
    assert_eq!(map.set(1, &event(0.2)).await.unwrap_err().class, Class::Conflict);
}

fn orders_and_shops(shop_columns: &str, copied: &str) -> [String; 2] {
    let shops = format!("[map.shops]\nkey = {{ name = 'id', type = 'i64' }}\ncolumns = [{shop_columns}]\n");
    let orders = format!(
        "[map.orders]
        key = {{ name = 'id', type = 'i64' }}
        columns = [{{ name = 'shop_id', type = 'i64' }}]
        context.deadline_ms = 60000
        context.lookups = [{{ name = 'shop', map = 'shops', key = 'shop_id', columns = [{copied}] }}]\n"
    );
    [shops, orders]
}

#[tokio::test(flavor = "multi_thread")]
async fn a_column_that_a_lookup_copies_changes_together_with_its_copy() {
    let cluster = Cluster::found(1).await;
    let client = cluster.client(0).await;
    let first =
        orders_and_shops("{ name = 'age', type = 'i32' }, { name = 'size', type = 'i32' }", "'age', 'size'");
    apply(&client, &first.concat(), &[], false).await.unwrap();
    client.map("shops").await.unwrap().set(1, &json!({ "age": 3, "size": 8 })).await.unwrap();
    let orders = client.map("orders").await.unwrap();
    orders.set(1, &json!({ "shop_id": 1 })).await.unwrap();

    let second = orders_and_shops("{ name = 'size', type = 'i64' }", "'size'");
    let error = apply(&client, &second[0], &["shops.age"], false).await.unwrap_err();
    assert!(error.message.contains("a lookup of another map copies"), "{error}");
    assert!(error.hint.unwrap().ends_with("`shops` is looked up by `orders`"));
    apply(&client, &second.concat(), &["shops.age", "orders.shop_age"], false).await.unwrap();

    orders.set(2, &json!({ "shop_id": 1 })).await.unwrap();
    let rows = sql(&client, "SELECT id, shop_size FROM orders ORDER BY id").await;
    assert_eq!(rows, json!([{ "id": 1, "shop_size": 8 }, { "id": 2, "shop_size": 8 }]));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_empty_map_takes_another_key_and_loses_no_write_that_races_with_that() {
    let cluster = Cluster::found(3).await;
    cluster.wait_until_healthy().await;
    let client = cluster.client(0).await;
    let writer = cluster.client(1).await;
    let by_number = logins(TRIES);
    let by_text = by_number.replace("type = 'i64'", "type = 'str'");
    let row = json!({ "tries": 5, "country": "DE" });

    apply(&client, &by_text, &[], false).await.unwrap();
    assert!(apply(&client, &by_number, &[], false).await.unwrap().contains("recreated"));
    let put = client.map("logins").await.unwrap().set(1, &row).await.unwrap();
    assert_eq!(put.decision("decision"), Some("deny"));
    let error = apply(&client, &by_text, &[], true).await.unwrap_err();
    assert!(error.hint.unwrap().contains("export the rows"));

    // Each round sends the write at a later step of the apply. Exactly one of the two succeeds.
    for steps in 0..3 {
        client.delete_binding("policy").await.unwrap();
        client.drop_map("logins").await.unwrap();
        apply(&client, &by_number, &[], false).await.unwrap();
        let map = writer.map("logins").await.unwrap();
        let id = map.description().id;

        let write = async {
            let is_due = |grid: &embergrid_node::runtime::Grid| match grid.catalog().map_by_id(id) {
                Some(map) => steps == 0 || (steps == 1 && map.freeze.is_some()),
                None => true,
            };
            cluster.wait_until("the apply has come far enough", is_due).await;
            map.set(1, &row).await
        };
        let (applied, written) = tokio::join!(apply(&client, &by_text, &[], false), write);
        assert_ne!(applied.is_ok(), written.is_ok(), "{applied:?} {written:?}");
        assert_eq!(client.map("logins").await.unwrap().size().await.unwrap(), u64::from(written.is_ok()));
    }
}
