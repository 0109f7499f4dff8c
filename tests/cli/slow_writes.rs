//! The slow write log, `embergrid cluster slow-writes`, and the metrics of the stages.

use std::{fs, io::Write, net::TcpStream, process::Command, thread::sleep, time::Duration};

use embergrid_client::Client;
use serde_json::json;

use crate::process::{Node, eventually};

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

#[test]
fn a_write_whose_client_has_given_up_is_logged() {
    let cluster = Node::found(2);
    cluster[0].run(&["map", "create", "blobs", "--plain"]).json();
    eventually(|| {
        let partitions = &cluster[0].run(&["cluster", "status"]).json()["partitions"];
        partitions["healthy"] == partitions["total"]
    });

    // Half of the keys have their primary on the first node, and wait there for their paused backup.
    cluster[1].running.signal("STOP");
    let mut sockets = Vec::new();
    for key in 0..40 {
        let mut socket = TcpStream::connect(&cluster[0].address).unwrap();
        write!(
            socket,
            "PUT /v1/maps/blobs/rows/{key} HTTP/1.1\r\nhost: localhost\r\ncontent-length: 2\r\n\r\n\"\""
        )
        .unwrap();
        sockets.push(socket);
    }

    // The clients wait for longer than the threshold, and are gone before the backup answers. Longer pauses
    // have the same result, so the test does not depend on the machine's speed.
    sleep(Duration::from_millis(500));
    drop(sockets);
    sleep(Duration::from_millis(200));
    cluster[1].running.signal("CONT");

    eventually(|| cluster[0].metric("embergrid_slow_writes_total").is_some_and(|writes| writes > 0));
}

#[test]
fn malformed_variables_of_opentelemetry_do_not_stop_a_node() {
    let endpoint = "OTEL_EXPORTER_OTLP_ENDPOINT";
    Node::start_with(&[], &[(endpoint, "collector:4317")]);
    Node::start_with(&[], &[(endpoint, "http://localhost:4318"), ("OTEL_EXPORTER_OTLP_HEADERS", "a b=c")]);
}
