//! Lookups of another map's windows, on three nodes: live, backfilled and verified.

use embergrid_client::{
    Timestamp,
    admin::{Apply, StartErasure, StartVerification},
    report::verification::Check,
};
use serde_json::json;

use super::{MINUTE_MS, finish, numbers, status};
use crate::nodes::{Cluster, soon};

const LOGINS: &str = r#"format = 1
map = "logins"
key = { name = "id", type = "i64", affinity = "user" }
columns = [{ name = "user", type = "i64" }, { name = "host", type = "str" }, { name = "time", type = "timestamp" }]
[rolling]
entity = "user"
time = "time"
features = [{ name = "tries", agg = "count", over = "20s" }]
[context]
deadline_ms = 60000
[[context.windows]]
entity = "host"
features = [{ name = "users", agg = "distinct", of = "user", over = "20s" }]
"#;

/// The orders have no feature of their own.
const ORDERS: &str = r#"format = 1
map = "orders"
key = { name = "id", type = "i64", affinity = "shop" }
columns = [
  { name = "shop", type = "i64" },
  { name = "buyer", type = "i64" },
  { name = "host", type = "str" },
  { name = "time", type = "timestamp" },
]
[rolling]
entity = "shop"
time = "time"
[context]
deadline_ms = 60000
"#;

/// One lookup of each entity, with this at the start of their names.
fn lookups(prefix: &str) -> String {
    format!(
        r#"[[context.lookups]]
name = "{prefix}_user"
windows = "logins.user"
key = "buyer"
columns = ["tries"]
[[context.lookups]]
name = "{prefix}_host"
windows = "logins.host"
key = "host"
columns = ["users"]
"#
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn served_backfilled_and_verified_values_equal_a_count_of_the_earlier_logins() {
    let cluster = Cluster::found(3).await;
    cluster.wait_until_healthy().await;
    let client = cluster.client(0).await;
    let served = ORDERS.to_owned() + &lookups("served");
    client.create_map("logins", Some(LOGINS)).await.unwrap();
    client.create_map("orders", Some(&served)).await.unwrap();
    let logins = client.map("logins").await.unwrap();
    let orders = client.map("orders").await.unwrap();

    // Two logins and an order alternate. Their event times are out of order by up to 12 seconds.
    let start = cluster.grid(0).time_of_day().0 - 10 * MINUTE_MS;
    let mut known: Vec<(i64, String, i64)> = Vec::new();
    let mut expected = Vec::new();
    for id in 0..60_i64 {
        let user = id % 4;
        let host = format!("h{}", id % 5 % 2);
        let ms = start + 1_000 * (id - id * 7 % 13);
        let time = Timestamp(ms).to_string();
        if id % 3 != 2 {
            logins.put(id, &json!({ "user": user, "host": host, "time": time })).await.unwrap();
            known.push((user, host, ms));
            continue;
        }

        orders.put(id, &json!({ "shop": id % 7, "buyer": user, "host": host, "time": time })).await.unwrap();
        let window = || known.iter().filter(|(.., at)| ms - 20_000 < *at && *at <= ms);
        let tries = window().filter(|(of, ..)| *of == user).count();
        let users = (0..4).filter(|any| window().any(|(of, at, _)| of == any && *at == host)).count();
        expected.push((id, [Some(tries as i64), Some(users as i64)]));
    }

    client.create_map("orders", Some(&(served + &lookups("added")))).await.unwrap();
    finish(&client, orders.start_backfill().await.unwrap().job).await;
    for (id, values) in &expected {
        let row = orders.get_raw((id % 7, *id)).await.unwrap().unwrap();
        assert_eq!(numbers(&row, ["served_user_tries", "served_host_users"]), *values, "{id}");
        assert_eq!(numbers(&row, ["added_user_tries", "added_host_users"]), *values, "{id}");
        assert_eq!(status(&row), "served");
    }

    // A removed login was served, but cannot be replayed. The orders 8 and 20 have counted it for their user.
    logins.remove((0, 0)).await.unwrap();
    let job =
        client.call(StartVerification { map: "orders".into(), ..Default::default() }).await.unwrap().job;
    finish(&client, job).await;
    let job = client.job(job).await.unwrap();
    assert_eq!((job.done, job.total), (Some(20), Some(20)));
    let report = job.verification.unwrap();
    assert_eq!(report.features.len(), 4);
    assert!(report.features.iter().all(|found| (found.check, found.compared) == (Check::Context, 20)));

    let tries = report.features.iter().find(|found| found.feature == "served_user_tries").unwrap();
    let keys: Vec<_> = tries.examples.iter().map(|example| example.key.as_deref()).collect();
    assert_eq!(keys, [Some("20"), Some("8")]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_advice_about_copies_names_their_map_and_an_erasure_finds_them_by_the_key_of_the_lookup() {
    let cluster = Cluster::found(1).await;
    let client = cluster.client(0).await;
    client.create_map("logins", Some(LOGINS)).await.unwrap();
    client.create_map("orders", Some(&(ORDERS.to_owned() + &lookups("by")))).await.unwrap();
    let logins = client.map("logins").await.unwrap();
    let orders = client.map("orders").await.unwrap();
    let time = cluster.grid(0).time_of_day().to_string();
    for user in [7, 8] {
        logins.put(user, &json!({ "user": user, "host": "h", "time": time })).await.unwrap();
        orders.put(user, &json!({ "shop": 1, "buyer": user, "host": "h", "time": time })).await.unwrap();
    }

    let redefined = "[map.logins]
        key = { name = 'id', type = 'i64', affinity = 'user' }
        columns = [
          { name = 'user', type = 'i64' }, { name = 'host', type = 'str' }, { name = 'time', type = 'timestamp' },
        ]
        rolling = { entity = 'user', time = 'time', features = [{ name = 'tries', agg = 'count', over = '1h' }] }
        [[map.logins.context.windows]]
        entity = 'host'
        features = [{ name = 'users', agg = 'distinct', of = 'user', over = '20s' }]";
    let dry_run = Apply { dry_run: true, force: true, ..Apply::document("grid.toml", redefined) };
    let changes = client.call(dry_run).await.unwrap().applied[0].changes.join("\n");
    for part in [
        "the old definition's values in `by_user_tries` of the map `orders`",
        "run `embergrid job backfill orders --recompute`",
        "keep a null in `by_user_tries` of the map `orders`",
        "run `embergrid job backfill orders` afterwards",
    ] {
        assert!(changes.contains(part), "{changes}");
    }

    let erasure = |map: &str, entity: &str| StartErasure {
        map: map.into(),
        values: vec!["7".into()],
        entity: Some(entity.into()),
        ..Default::default()
    };
    let job = client.call(erasure("logins", "user")).await.unwrap().job;
    let places = client.job(job).await.unwrap().erasure.unwrap().unreached;
    let command = "`embergrid map erase orders VALUE --entity 'buyer'`";
    assert!(places.iter().any(|place| place.note.contains(command)), "{places:?}");

    // The job removes the rows first, and ends only after the grace period of its purge.
    client.call(erasure("orders", "buyer")).await.unwrap();
    soon(async { while orders.get_raw((1, 7)).await.unwrap().is_some() {} }).await;
    assert!(orders.get_raw((1, 8)).await.unwrap().is_some());
}
