//! `map load` reads back what `map export` writes.

use std::fs;

use serde_json::{Value, json};

use crate::process::Node;

const SCHEMA: &str = r#"
format = 1
map = "NAME"
kind = "feature"
key = { name = "id", type = "str" }
columns = [
  { name = "a;b", type = "str", nullable = true },
  { name = "single", type = "f32", nullable = true },
  { name = "double", type = "f64", nullable = true },
  { name = "big", type = "i64", nullable = true },
  { name = "at", type = "timestamp", nullable = true },
  { name = "blob", type = "bytes", nullable = true },
  { name = "v", type = "vector<f32,2>", nullable = true },
]
scores = [{ name = "fraud", type = "f32" }]
"#;

#[test]
fn every_value_survives_every_format() {
    let folder = tempfile::tempdir().unwrap();
    let node = Node::start(&[]);
    let path = |name: &str| folder.path().join(name).to_str().unwrap().to_owned();
    let rows = [
        json!({ "id": "007", "a;b": "", "blob": "", "double": -0.0, "single": f64::from(7.038531e-26_f32) }),
        json!({ "id": "1", "a;b": " \"x\",\r\n\u{1b}ü", "double": 0.1 + 0.2, "__affinity": "card-17" }),
        json!({ "id": "2", "a;b": null, "double": "NaN", "at": "9999-12-31T23:59:59.999Z", "__affinity": "base64:/wA=" }),
        json!({ "id": "NA", "big": i64::MIN, "at": "2024-03-31T01:30:00.123Z", "v": [0.1, "-Infinity"] }),
    ];
    fs::write(path("0.jsonl"), rows.iter().map(|row| format!("{row}\n")).collect::<String>()).unwrap();
    for (map, from, to) in [
        ("a", "0.jsonl", "1.csv"),
        ("b", "1.csv", "2.jsonl"),
        ("p", "2.jsonl", "3.parquet"),
        ("c", "3.parquet", "4.csv"),
    ] {
        fs::write(path("schema"), SCHEMA.replace("NAME", map)).unwrap();
        node.run(&["map", "create", map, "--schema", &path("schema")]).json();
        node.run(&["map", "load", map, &path(from)]).json();
        assert_eq!(node.run(&["map", "export", map, &path(to)]).json()["rows"], 4);
    }
    let mut exported: Vec<Value> = node.run(&["map", "export", "c"]).lines();
    exported.sort_by_key(|row| row["id"].to_string());
    for (given, exported) in rows.iter().zip(&exported) {
        for (name, value) in given.as_object().unwrap() {
            assert_eq!(exported[name].to_string(), value.to_string(), "{name}");
        }
    }
    assert_eq!(node.run(&["map", "export", "c", "--where", "double is null"]).lines().len(), 2);
}
