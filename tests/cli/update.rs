//! `map update`: some columns of existing rows, from a file.

use std::fs;

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::process::{Ended, Node};

const SCHEMA: &str = r#"
format = 1
map = "payments"
key = { name = "id", type = "i64", affinity = "card" }
columns = [
  { name = "card", type = "str" },
  { name = "time", type = "timestamp" },
  { name = "amount", type = "f64" },
  { name = "label", type = "str", nullable = true },
]
[rolling]
entity = "card"
time = "time"
features = [{ name = "n", agg = "count", over = "1d" }]
"#;

struct Payments {
    node: Node,
    folder: TempDir,
}

impl Payments {
    /// So many ids from 0 on, of a hundred cards, and the id 7 of one more.
    fn new(ids: i64) -> Self {
        let payments = Payments { node: Node::start(&[]), folder: tempfile::tempdir().unwrap() };
        let rows: String =
            (0..ids).map(|id| format!("{id},c{},2024-01-01T00:00:00Z,1\n", id % 100)).collect();
        let rows = format!("id,card,time,amount\n{rows}7,other,2024-01-01T00:00:00Z,1\n");
        payments
            .node
            .run(&["map", "create", "payments", "--schema", &payments.file("s.toml", SCHEMA)])
            .json();
        payments.node.run(&["map", "load", "payments", &payments.file("rows.csv", &rows)]).json();
        payments
    }

    fn file(&self, name: &str, text: &str) -> String {
        let path = self.folder.path().join(name);
        fs::write(&path, text).unwrap();
        path.to_str().unwrap().to_owned()
    }

    fn update(&self, name: &str, text: &str, flags: &[&str]) -> Ended {
        self.node.run(&[&["map", "update", "payments", &self.file(name, text)], flags].concat())
    }

    fn rows(&self, condition: &str) -> Vec<Value> {
        self.node.run(&["map", "export", "payments", "--where", condition]).lines()
    }
}

#[test]
fn labels_without_the_card_change_one_row_each_or_are_reported() {
    let payments = Payments::new(2_500);
    let labels: String = (0..2_502).rev().map(|id| format!("{id},l{id}\n")).collect();
    let ended = payments.update("labels.csv", &format!("id,label\n1,old\n{labels}"), &[]);
    let expected = json!({
        "read": 2_503, "updated": 2_500, "absent": 2, "ambiguous": 1, "skipped": 0,
        "absent_keys": [2_501, 2_500], "ambiguous_keys": [7],
    });
    assert_eq!(ended.json(), expected);
    assert!(ended.stderr.contains("line 4: absent: no row has the key 2500"), "{ended:?}");
    let rows = payments.rows("card <> 'other'");
    assert_eq!(rows.len(), 2_500);
    for row in rows {
        let id = row["id"].as_i64().unwrap();
        let label = json!((id != 7).then(|| format!("l{id}")));
        assert_eq!([&row["label"], &row["amount"], &row["n"]], [&label, &json!(1.0), &json!(id / 100)]);
    }
}

#[test]
fn a_line_sets_what_it_names_and_a_broken_file_sets_nothing() {
    let payments = Payments::new(10);
    let lines = r#"{"id": 7, "card": "other", "label": "x", "amount": 2}
        {"id": 7, "card": "other", "amount": 3}
        {"id": 7, "card": "c8", "amount": 4}
        {"id": 7, "card": "other", "amount": null}"#;
    let refusal = payments.update("a.jsonl", lines, &[]).refusal(1);
    assert!(refusal["message"].as_str().unwrap().contains("line 4"), "{refusal}");
    for header in ["id,card", "id,n"] {
        payments.update("b.csv", &format!("{header}\n1,1\n"), &[]).refusal(1);
    }
    assert!(payments.rows("amount <> 1").is_empty());

    let report = payments.update("a.jsonl", lines, &["--skip-errors"]).json();
    assert_eq!([&report["updated"], &report["absent"], &report["skipped"]], [2, 1, 1]);
    let changed =
        |rows: Vec<Value>| Vec::from_iter(rows.iter().map(|row| json!([row["amount"], row["label"]])));
    assert_eq!(changed(payments.rows("amount <> 1")), [json!([3.0, "x"])]);
    payments.update("c.csv", "id,card,label\n7,other,\n", &[]).json();
    assert_eq!(changed(payments.rows("amount <> 1")), [json!([3.0, null])]);
}
