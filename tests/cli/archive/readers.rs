//! Jobs and queries that read an archive. The oracle is `twin`: a map that gets the same writes as
//! `payments`, and keeps them all in memory.

use std::{collections::BTreeMap, fs, ops::Range};

use serde_json::{Value, json};

use super::{Lake, PAYMENTS_PER_DAY, card_of, flush, payments, size, time_of};
use crate::process::{Node, eventually};

const BOTH: [&str; 2] = ["payments", "twin"];
/// The number of payments that stay in memory.
const IN_MEMORY: u64 = 2 * PAYMENTS_PER_DAY as u64 + 1;

const MAP: &str = r#"
[map.NAME]
key = { name = "id", type = "i64" }
columns = [
  { name = "card", type = "str" },
  { name = "merchant", type = "str" },
  { name = "time", type = "timestamp" },
  { name = "amount", type = "f64" },
  { name = "is_fraud", type = "bool", nullable = true, label = true },
]
#+ computed = [{ name = "is_large", expr = "amount > 20" }]
rolling.entity = "card"
rolling.time = "time"
rolling.features = [
  { name = "count_1d", agg = "count", over = "1d" },
  #+ { name = "spent_5d", agg = "sum", of = "amount", over = "5d" },
]
context.deadline_ms = 60000
ARCHIVE

[[map.NAME.context.windows]]
entity = "merchant"
features = [
  { name = "shop_1d", agg = "count", over = "1d" },
  #+ { name = "shop_large_4d", agg = "count", over = "4d", where = "amount > 20" },
]

#+ [[map.NAME.context.windows]]
#+ entity = "merchant"
#+ on = "is_fraud"
#+ features = [
#+   { name = "frauds_6d", agg = "count", over = "6d" },
#+   { name = "large_frauds_6d", agg = "count", over = "6d", where = "amount > 20" },
#+ ]
"#;

/// A text for each of the two maps.
fn for_both(template: &str) -> String {
    let archived = template.replace("ARCHIVE", "ttl = '2d'\narchive = { connection = 'lake' }");
    archived.replace("NAME", "payments") + &template.replace("ARCHIVE", "").replace("NAME", "twin")
}

/// Both maps with their first features.
fn first_features() -> String {
    for_both(MAP)
}

/// Both maps with the added features too.
fn all_features() -> String {
    for_both(&MAP.replace("#+ ", ""))
}

/// Writes payments to both maps, as live ones or as history.
fn load(lake: &Lake, node: &Node, ids: Range<i64>, options: &[&str]) {
    let file = lake.write("payments.csv", &payments(ids));
    for map in BOTH {
        node.run(&[&["map", "load", map, &file], options].concat()).json();
    }
}

/// Reports a payment as fraud in both maps, at the time of the payment `at`.
fn report_fraud(node: &Node, id: i64, at: i64) {
    let update = format!("SET is_fraud = true, is_fraud_at = TIMESTAMP '{}'", time_of(at));
    for map in BOTH {
        node.run(&["execute", map, &id.to_string(), &update, "--affinity", &card_of(id)]).json();
    }
}

fn backfill(node: &Node, maps: [&str; 2]) {
    for map in maps {
        let job = node.run(&["job", "backfill", map]).json();
        assert_eq!([&job["state"], &job["rejected"]], [&json!("done"), &json!(0)], "{job}");
    }
}

/// The exported rows by their ids, without the metadata that differs between maps.
fn export(node: &Node, map: &str, options: &[&str]) -> BTreeMap<i64, Value> {
    let mut rows = BTreeMap::new();
    for mut row in node.run(&[&["map", "export", map], options].concat()).lines() {
        row.as_object_mut().unwrap().retain(|name, _| name == "__context" || !name.starts_with("__"));
        let earlier = rows.insert(row["id"].as_i64().unwrap(), row);
        assert_eq!(earlier, None, "each event is exported once");
    }
    rows
}

/// Checks that the whole history of `payments`, and its rows in memory, equal those of the twin.
#[track_caller]
fn assert_like_twin(node: &Node) -> BTreeMap<i64, Value> {
    let expected = export(node, "twin", &[]);
    let history = export(node, "payments", &[]);
    assert_eq!(history.len(), expected.len());
    for (id, row) in history.iter().chain(&export(node, "payments", &["--in-memory"])) {
        assert_eq!(row, &expected[id]);
    }
    expected
}

/// Verifies `payments`, and returns for each check of a feature how many values it has compared.
fn verify(node: &Node) -> BTreeMap<String, u64> {
    let job = node.run(&["job", "verify", "payments"]).json();
    let mut compared = BTreeMap::new();
    for feature in job["verification"]["features"].as_array().unwrap() {
        assert_eq!(feature["differing"], 0, "{job}");
        let name = format!("{} {}", feature["check"].as_str().unwrap(), feature["feature"].as_str().unwrap());
        compared.insert(name, feature["compared"].as_u64().unwrap());
    }
    compared
}

#[test]
fn added_features_count_the_archived_events() {
    let lake = Lake::new();
    let node = lake.node(&first_features());
    load(&lake, &node, 0..150, &["--live"]);
    report_fraud(&node, 130, 149);
    report_fraud(&node, 145, 149);
    load(&lake, &node, 150..180, &["--live"]);
    report_fraud(&node, 170, 179);
    flush(&node);
    assert_eq!(size(&node), IN_MEMORY);

    lake.apply(&node, &all_features(), &[]).json();
    backfill(&node, BOTH);

    // These read the live windows that the backfill has seeded.
    report_fraud(&node, 175, 179);
    load(&lake, &node, 180..186, &["--live"]);
    let rows = assert_like_twin(&node);
    let added = |id: i64| {
        ["spent_5d", "shop_large_4d", "frauds_6d", "large_frauds_6d"]
            .map(|name| rows[&id][name].as_f64().unwrap())
    };
    assert_eq!(added(181), [186.5, 6.0, 3.0, 1.0]);

    // The condition of an export sees the features that are computed on the way.
    let condition = ["--where", "spent_5d > 230 AND id < 100"];
    let selected = export(&node, "payments", &condition);
    assert!(!selected.is_empty());
    assert_eq!(selected, export(&node, "twin", &condition));

    let compared = verify(&node);
    assert_eq!([compared["rows count_1d"], compared["states spent_5d"]], [186, 5], "{compared:?}");

    // A retrieval reaches back to the first day.
    let pair = |id| format!("{},shop-{},{}\n", card_of(id), id % 3, time_of(id));
    let pairs = lake.write("pairs.csv", &format!("card,merchant,time\n{}", [3, 90, 184].map(pair).concat()));
    for entity in ["card", "merchant"] {
        let retrieve =
            |map| node.run(&["map", "features", map, "--entity", entity, "--from", &pairs, "--history"]);
        let retrieved = retrieve("payments").lines();
        assert_eq!(retrieved, retrieve("twin").lines());
        assert!(retrieved.iter().all(|row| row.as_object().unwrap().values().all(|value| !value.is_null())));
    }
}

#[test]
fn history_that_has_left_memory_is_counted_once_by_a_cluster() {
    let lake = Lake::new();
    let nodes = lake.cluster(3, &first_features());
    let node = &nodes[1];
    load(&lake, node, 0..120, &["--history", "--no-replay"]);
    flush(node);
    assert_eq!(size(node), IN_MEMORY);

    lake.apply(node, &all_features(), &[]).json();
    backfill(node, BOTH);
    load(&lake, node, 120..126, &["--live"]);
    let rows = assert_like_twin(&nodes[2]);
    assert_eq!([&rows[&50]["__context"], &rows[&50]["shop_1d"]], [&json!("replayed"), &json!(3)]);

    // A rebuild restores the windows of a card and a shop that were forgotten.
    node.run(&["map", "forget", "payments", &card_of(126)]).json();
    node.run(&["map", "forget", "payments", "shop-0", "--entity", "merchant"]).json();
    assert_eq!(node.run(&["job", "rebuild", "payments"]).json()["state"], "done");
    load(&lake, node, 126..132, &["--live"]);
    assert_like_twin(node);
    assert_eq!(verify(node)["rows count_1d"], 132);
}

#[test]
fn another_map_looks_up_archived_windows() {
    let refunds = for_both(
        r#"
        [map.refunds_NAME]
        key = { name = "id", type = "i64" }
        columns = [{ name = "seller", type = "str" }, { name = "time", type = "timestamp" }]
        rolling = { entity = "seller", time = "time" }
        context.deadline_ms = 60000
        context.lookups = [{ name = "paid", windows = "NAME.merchant", key = "seller", columns = ["shop_1d"] }]
        "#,
    );
    let lake = Lake::new();
    let node = lake.node(&(first_features() + &refunds));
    load(&lake, &node, 0..96, &["--history"]);
    flush(&node);

    let maps = ["refunds_payments", "refunds_twin"];
    let file = lake.write("refunds.csv", &format!("id,seller,time\n1,shop-0,{}\n", time_of(40)));
    for map in maps {
        node.run(&["map", "load", map, &file, "--history"]).json();
    }
    let [archived, expected] = maps.map(|map| export(&node, map, &[]));
    assert_eq!((&archived, &archived[&1]["paid_shop_1d"]), (&expected, &json!(4)));
}

#[test]
fn a_window_that_reaches_back_before_the_archive_is_missing() {
    let lake = Lake::new();
    let forgetful = MAP.replace("ARCHIVE", "ttl = '1s'").replace("NAME", "payments");
    let node = lake.node(&forgetful);
    let first =
        json!({ "card": card_of(0), "merchant": "shop-0", "time": time_of(0).to_string(), "amount": 1 });
    node.run(&["map", "put", "payments", "1000", &first.to_string()]).json();
    eventually(|| size(&node) == 0);

    lake.apply(&node, &first_features(), &[]).json();
    load(&lake, &node, 1..96, &["--live"]);
    lake.apply(&node, &all_features(), &[]).json();
    backfill(&node, BOTH);

    let rows = export(&node, "payments", &[]);
    assert_eq!(rows[&55]["spent_5d"], Value::Null);
    assert_eq!(rows[&65]["spent_5d"], export(&node, "twin", &[])[&65]["spent_5d"]);
}

#[test]
fn a_backtest_and_a_recompute_read_the_whole_history_or_fail() {
    let policy = |condition: &str| {
        for_both(&format!(
            "[binding.policy_NAME]\nmap = 'NAME'\n[binding.policy_NAME.decision]\ncolumn = 'decision'\n\
             rules = [{{ name = 'large', when = '{condition}', then = 'review' }}]\n\
             otherwise = 'approve'\nfallback = 'approve'\n"
        ))
    };
    let scored = |maps: String| {
        maps.replace("rolling.entity", "scores = [{ name = 'decision', type = 'str' }]\nrolling.entity")
    };
    let lake = Lake::new();
    let node = lake.node(&(scored(first_features()) + &policy("amount > 1000")));

    // The first day comes last, so its payments were too late for their features.
    load(&lake, &node, 12..96, &["--live"]);
    load(&lake, &node, 0..12, &["--live", "--allow-late"]);
    lake.apply(&node, &(scored(all_features()) + &policy("amount > 1000")), &[]).json();
    backfill(&node, BOTH);
    lake.apply(&node, &(scored(all_features()) + &policy("spent_5d > 150")), &[]).json();

    let [archived, expected] =
        BOTH.map(|map| node.run(&["binding", "backtest", &format!("policy_{map}")]).json());
    assert_eq!([&archived["rows"], &archived["changed"]], [&json!(96), &expected["changed"]]);
    assert!(archived["changed"].as_u64() > Some(IN_MEMORY), "{archived}");

    assert_eq!(export(&node, "payments", &[])[&10]["count_1d"], Value::Null);
    node.run(&["job", "backfill", "twin", "--recompute", "--yes"]).json();
    let recomputed = export(&node, "payments", &["--recompute"]);
    assert_eq!((&recomputed, &recomputed[&10]["count_1d"]), (&export(&node, "twin", &[]), &json!(2)));

    // A missing file is never taken for a day without events.
    let lost = &lake.files("events")[1];
    fs::remove_file(lost).unwrap();
    let error = node.run(&["map", "export", "payments"]);
    let name = lost.file_name().unwrap().to_str().unwrap();
    assert!(error.code != Some(0) && error.stderr.contains(name), "{error:?}");
    assert!(node.run(&["map", "export", "twin", "--recompute"]).stderr.contains("has no archive"));
}
