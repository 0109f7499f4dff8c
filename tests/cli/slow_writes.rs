//! The slow write log, `embergrid cluster slow-writes`, and the metrics of the stages.

use std::{fs, process::Command};

use embergrid_client::Client;
use serde_json::json;

use crate::process::Node;

/// The writes of a batch wait for each other, and no node executes so many within a millisecond.
const ROWS: u64 = 3_000;

async fn write_batch(node: &Node) {
    let client = Client::connect(&node.address).await.unwrap();
    client.create_map("blobs", None).await.unwrap();
    let map = client.map("blobs").await.unwrap();

    let rows = (0..ROWS).map(|row| (format!("secret-key-{row}"), "secret-value".into()));
    assert!(map.put_all_raw(rows).await.unwrap().iter().all(Result::is_ok));
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_writes_are_logged_with_their_stages_and_without_keys_or_values() {
    let log = tempfile::NamedTempFile::new().unwrap();
    let plain = Node::command(&[]);
    let mut command = Command::new("sh");
    command.args(["-c", "exec \"$0\" \"$@\" 2>\"$LOG\""]).arg(plain.get_program()).args(plain.get_args());
    command.env_clear().env("LOG", log.path()).env("EMBERGRID_SERVER__SLOW_WRITE_MS", "1");
    let node = Node::from_command(command);
    write_batch(&node).await;

    let listed = node.run(&["cluster", "slow-writes", "--limit", "1"]).json();
    let [write] = listed["writes"].as_array().unwrap().as_slice() else { panic!("{listed}") };
    assert_eq!([&write["map"], &write["kind"], &write["outcome"]], ["blobs", "put", "ok"]);
    assert!(write["request"].is_string(), "{write}");

    let total_ms = write["total_ms"].as_f64().unwrap();
    let stages = write["stages"].as_array().unwrap();
    let stages_ms: f64 = stages.iter().map(|stage| stage["ms"].as_f64().unwrap()).sum();
    assert!(total_ms >= 1.0 && (total_ms - stages_ms).abs() < 1e-6, "{write}");

    let logged = fs::read_to_string(log.path()).unwrap();
    assert!(logged.lines().any(|line| line.contains("slow write") && line.contains("map=blobs")), "{logged}");
    for text in [logged, listed.to_string()] {
        assert!(!text.contains("secret-"), "{text}");
    }
    assert!(node.metric("embergrid_slow_writes_total").unwrap() >= write["writes"].as_u64().unwrap());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_threshold_of_zero_logs_nothing_but_the_stages_are_still_measured() {
    let node = Node::start_with(&[], &[("EMBERGRID_SERVER__SLOW_WRITE_MS", "0")]);
    write_batch(&node).await;

    assert_eq!(node.run(&["cluster", "slow-writes"]).json(), json!({ "writes": [], "warnings": [] }));
    let count =
        |stage| node.metric(&format!("embergrid_write_stage_duration_seconds_count{{stage=\"{stage}\"}}"));
    assert!((ROWS / 2..=ROWS).contains(&count("queue").unwrap()));
    assert_eq!(count("score"), Some(0));
}
