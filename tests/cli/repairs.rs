//! The commands that correct something: a label, live windows, the cluster's time, and diverged copies.

use std::fs;

use serde_json::{Value, json};

use crate::process::Node;

const PAYMENTS: &str = r#"
[map.payments]
key = { name = "id", type = "i64", affinity = "card" }
columns = [
  { name = "card", type = "str" },
  { name = "time", type = "timestamp" },
  { name = "is_fraud", type = "bool", nullable = true, label = true },
]
rolling = { entity = "card", time = "time", features = [{ name = "n", agg = "count", over = "1d" }] }
"#;

/// A node with one payment of the card `ann`.
fn with_a_payment() -> Node {
    let node = Node::start(&[]);
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("payments.toml");
    fs::write(&file, PAYMENTS).unwrap();
    node.run(&["apply", "-f", file.to_str().unwrap()]).json();
    node.run(&["map", "put", "payments", "1", r#"{"card": "ann", "time": "2025-03-01T12:00:00Z"}"#]).json();
    node
}

#[test]
fn a_label_is_corrected_only_by_naming_its_previous_value() {
    let node = with_a_payment();
    let label = |arguments: &[&str]| {
        node.run(&[&["map", "label", "payments", "1", "is_fraud", "--affinity", "ann"], arguments].concat())
    };
    let stored =
        || node.run(&["map", "get", "payments", "1", "--affinity", "ann"]).json()["row"]["is_fraud"].clone();

    label(&["true"]).json();
    assert_eq!(label(&["false"]).rejection(1)["class"], "conflict");
    assert_eq!(stored(), true);

    label(&["false", "--previous", "true"]).json();
    assert_eq!(stored(), false);
}

#[test]
fn a_rebuild_brings_forgotten_windows_back() {
    let node = with_a_payment();
    let features = || node.run(&["map", "features", "payments", "ann", "--at", "2025-03-01T13:00:00Z"]);
    let before: Value = features().json();

    node.run(&["map", "forget", "payments", "ann"]).json();
    assert_eq!(features().rejection(1)["class"], "invalid");

    assert_eq!(node.run(&["job", "rebuild", "payments"]).json()["state"], "done");
    assert_eq!(features().json(), before);
}

/// `tests/cluster` has the clusters in which these two have something to repair.
#[test]
fn resetting_the_time_and_resolving_copies_need_a_confirmation_and_spare_a_healthy_node() {
    let node = with_a_payment();
    let reset_time = ["cluster", "reset-time", "--yes"];
    let resolve = ["cluster", "resolve", "--keep", "returned", "--yes"];

    for unconfirmed in [&reset_time[..2], &resolve[..4]] {
        let ended = node.run(unconfirmed);
        assert!(ended.code != Some(0) && ended.stderr.contains("--yes"), "{ended:?}");
    }

    assert!(node.run(&reset_time).json()["time"].is_string());
    assert_eq!(node.run(&resolve).json()["partitions"], 0);
    assert_eq!(node.run(&["map", "size", "payments"]).json(), json!({ "size": 1 }));
}
