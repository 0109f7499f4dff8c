//! Labels for events that have left memory, and rows that an analyst brings back.

use std::fs;

use serde_json::{Value, json};

use super::{Lake, PAYMENTS, card_of, flush, size, time_of};
use crate::process::{Node, eventually};

/// Windows that count the frauds of each merchant.
const FRAUDS: &str = r#"
context.deadline_ms = 30000
context.windows = [
  { entity = "merchant", on = "is_fraud", features = [{ name = "frauds", agg = "count", over = "90d" }] },
]
"#;

/// A LightGBM model that gives 10 for an amount above 5.
const MODEL: &str = "tree\nversion=v4\nnum_class=1\nnum_tree_per_iteration=1\nmax_feature_idx=1\n\
    objective=regression\nfeature_names=amount count_1d\nfeature_infos=none none\n\nTree=0\nnum_leaves=2\n\
    split_feature=0\nthreshold=5\nleft_child=-1\nright_child=-2\nleaf_value=0 10\nleaf_count=1 1\n\
    internal_count=2\n\nend of trees\n";

const BINDING: &str = r#"
[binding.risk]
map = "payments"
model = "risk@1"
deadline_ms = 30000
outputs = { risk = "prediction" }
"#;

/// A file of chargebacks, which are all dated at the payment 59.
fn chargebacks(lake: &Lake, ids: impl IntoIterator<Item = i64>) -> String {
    let line = |id: i64| format!("{id},{},true,{}\n", card_of(id), time_of(59));
    let lines = String::from_iter(ids.into_iter().map(line));
    lake.write("chargebacks.csv", &format!("id,card,is_fraud,is_fraud_at\n{lines}"))
}

fn get(node: &Node, id: i64) -> Value {
    node.run(&["map", "get", "payments", &id.to_string(), "--affinity", &card_of(id)]).json()
}

fn failed_labels(node: &Node) -> Value {
    node.run(&["map", "recall", "payments", "--list"]).json()
}

#[test]
fn labels_reach_archived_events_and_those_without_an_event_are_reported() {
    let lake = Lake::new();
    let node = lake.node(&format!("{PAYMENTS}{FRAUDS}"));
    lake.load(&node, "payments", 0..60);
    flush(&node);

    // The payments 0, 3, 6, 9, 12 and 57 are at one shop. Only the last is in memory. There is no 98 or 99.
    let report = node.run(&["map", "update", "payments", &chargebacks(&lake, [0, 3, 57, 99])]).json();
    assert_eq!([&report["acknowledged"], &report["queued"], &report["absent"]], [1, 3, 0]);

    let without_cards = format!("id,is_fraud,is_fraud_at\n6,true,{0}\n98,true,{0}\n", time_of(59));
    let report = node.run(&["map", "update", "payments", &lake.write("ids.csv", &without_cards)]).json();
    assert_eq!([&report["queued"], &report["absent_keys"]], [&json!(1), &json!([98])]);

    let body = json!([{ "id": 9, "is_fraud": true, "is_fraud_at": time_of(59).to_string() }]);
    let reply = node.request("POST", "/v1/maps/payments/update", &body.to_string());
    assert_eq!(serde_json::from_str::<Value>(&reply).unwrap()["rows"][0]["queued"], true, "{reply}");

    let update = format!("SET is_fraud = true, is_fraud_at = '{}'", time_of(59));
    let executed = node.run(&["execute", "payments", "12", &update, "--affinity", &card_of(12)]);
    assert_eq!(executed.rejection(1)["class"], "queued");

    let rejection = node.run(&["map", "recall", "payments"]).rejection(1);
    assert_eq!(rejection["message"], "1 queued label could not be applied");
    let failed = failed_labels(&node);
    assert_eq!([&failed["waiting"], &failed["failed"]], [0, 1]);
    assert_eq!(
        [&failed["labels"][0]["key"], &failed["labels"][0]["values"]["is_fraud"]],
        [&json!("99"), &json!(true)]
    );

    lake.load(&node, "payments", 60..61);
    assert_eq!(get(&node, 60)["row"]["frauds"], 6);

    // The rows leave again, and the archive has each label once.
    let status = flush(&node);
    assert_eq!([&status["events"], &status["changes"], &status["failed_labels"]], [61, 6, 1]);
    assert_eq!(size(&node), 25);
    assert_eq!(node.metric(r#"embergrid_archive_failed_labels{map="payments"}"#), Some(1));

    // A restored cluster has the failed label too.
    let backup = lake.path("backup");
    node.run(&["backup", backup.to_str().unwrap()]).json();
    let restored = Node::start_with(&[], &lake.settings());
    restored.run(&["restore", backup.to_str().unwrap()]).json();
    assert_eq!(failed_labels(&restored), failed);

    assert_eq!(node.run(&["map", "recall", "payments", "99", "--discard"]).json()["discarded"], 1);
    node.run(&["map", "recall", "payments"]).json();
}

#[test]
fn a_recalled_row_is_as_it_was_served_and_is_explained() {
    let lake = Lake::new();
    let node = lake.node(PAYMENTS);
    node.run(&["model", "deploy", "risk", &lake.write("model.txt", MODEL)]).json();
    lake.apply(&node, BINDING, &[]).json();
    lake.load(&node, "payments", 0..8);
    let explain = || node.run(&["map", "explain", "payments", "7", "--affinity", &card_of(7)]);
    let served = get(&node, 7);
    let explanation = explain().json();

    lake.load(&node, "payments", 8..60);
    flush(&node);
    assert!(explain().rejection(1)["hint"].to_string().contains("embergrid map recall payments"));

    let recalled = node.run(&["map", "recall", "payments", "7", "99"]);
    assert_eq!(recalled.rejection(1)["class"], "not_found");
    let reply: Value = serde_json::from_str(&recalled.stdout).unwrap();
    assert_eq!(reply["found"], json!([{ "key": "7", "affinity": card_of(7) }]));
    assert_eq!(reply["not_found"], json!([{ "key": "99" }]));

    assert_eq!(get(&node, 7)["row"], served["row"]);
    assert_eq!(explain().json()["rows"], explanation["rows"]);

    // The row stays although the archiver has taken its label.
    node.run(&["map", "label", "payments", "7", "is_fraud", "true", "--affinity", &card_of(7)]).json();
    let status = flush(&node);
    assert_eq!([&status["events"], &status["changes"]], [60, 1]);
    assert_eq!(get(&node, 7)["row"]["is_fraud"], true);
}

#[test]
fn the_labels_of_a_source_are_applied_without_a_command() {
    let lake = Lake::new();
    let node =
        lake.node(&PAYMENTS.replace(r#"connection = "lake""#, r#"connection = "lake", max_age = "1s""#));
    lake.load(&node, "payments", 0..60);
    flush(&node);

    // The payment 60 comes after its label.
    fs::create_dir(lake.path("bank")).unwrap();
    let line = |id| format!("{}\n", json!({ "id": id, "card": card_of(id), "is_fraud": true }));
    lake.write("bank/chargebacks.log", &String::from_iter([1, 2, 60].map(line)));
    let source = format!(
        "[connection.bank]\ntype = 'files'\ndirectory = {}\nshared = true\n[source.chargebacks]\n\
         connection = 'bank'\npath = 'chargebacks.log'\nmap = 'payments'\nwrite = 'update'\nset = ['is_fraud']",
        json!(lake.path("bank"))
    );
    lake.apply(&node, &source, &[]).json();

    assert_eq!(lake.rows("changes", 2)[0]["is_fraud"], "true");
    eventually(|| failed_labels(&node)["failed"] == 1);
    let status = node.run(&["connector", "show", "chargebacks"]).json()["status"].clone();
    assert_eq!([&status["queued"], &status["dead_letters"]], [3, 0]);

    lake.load(&node, "payments", 60..61);
    eventually(|| get(&node, 60)["row"]["is_fraud"] == true);
    assert_eq!(failed_labels(&node)["failed"], 0);
}

#[test]
fn each_label_counts_once_when_a_node_is_killed_during_the_recall() {
    let lake = Lake::new();
    let mut nodes = lake.cluster(3, &format!("{PAYMENTS}{FRAUDS}"));
    lake.load(&nodes[0], "payments", 0..60);
    flush(&nodes[0]);
    nodes[0].run(&["map", "update", "payments", &chargebacks(&lake, 0..30)]).json();

    let _interrupted = nodes[2].spawn(&["map", "recall", "payments"]);
    eventually(|| nodes[0].run(&["job", "list"]).stdout.contains("recall"));
    drop(nodes.remove(2));
    eventually(|| nodes[0].run(&["map", "recall", "payments"]).code == Some(0));

    lake.load(&nodes[0], "payments", 60..63);
    for id in 60..63 {
        assert_eq!(get(&nodes[0], id)["row"]["frauds"], 10);
    }
    assert_eq!(flush(&nodes[0])["changes"], 30);
}
