//! What the files of an archive have, and when rows leave memory.

use std::fs;

use serde_json::json;

use super::{FileRow, Lake, PAYMENTS, PAYMENTS_PER_DAY, card_of, flush, payments, size, time_of};
use crate::process::{Ended, Node, eventually};

fn ids(rows: &[FileRow]) -> Vec<i64> {
    rows.iter().map(|row| row["id"].parse().unwrap()).collect()
}

/// Puts a payment again, with a label.
fn put_label(node: &Node, id: i64, is_fraud: bool) {
    let mut row = json!({
        "card": card_of(id),
        "merchant": format!("shop-{}", id % 3),
        "time": time_of(id).to_string(),
        "amount": (id % 40) as f64 + 0.5,
        "is_fraud": is_fraud,
    });
    if is_fraud {
        row["is_fraud_at"] = time_of(id + 1).to_string().into();
    }
    node.run(&["map", "put", "payments", &id.to_string(), &row.to_string()]).json();
}

#[track_caller]
fn assert_fails(ended: &Ended, text: &str) {
    assert!(ended.code != Some(0) && ended.stderr.contains(text), "{ended:?}");
}

#[test]
fn events_and_their_changes_are_archived_once_and_old_rows_leave_memory() {
    let lake = Lake::new();
    let node = lake.node(PAYMENTS);

    // Each flush adds a file to the last day, so some are compacted.
    lake.load(&node, "payments", 0..108);
    for id in 108..114 {
        lake.load(&node, "payments", id..id + 1);
        flush(&node);
    }
    assert_eq!(size(&node), 2 * PAYMENTS_PER_DAY as u64 + 1);

    // The label is taken back before the archiver has seen it, and a retry changes nothing.
    put_label(&node, 100, true);
    node.run(&["job", "update", "payments", "SET is_fraud = false", "--where", "id = 100"]).json();
    lake.load(&node, "payments", 110..114);
    node.run(&["map", "remove", "payments", "105", "--affinity", &card_of(105)]).json();

    let status = flush(&node);
    assert_eq!([&status["events"], &status["changes"]], [114, 3]);
    assert_eq!(status["oldest"], time_of(0).to_string());

    let events = lake.rows("events", 114);
    assert_eq!(ids(&events), Vec::from_iter(0..114));
    assert_eq!([&events[7]["card"], &events[7]["amount"], &events[100]["count_1d"]], ["card-2", "7.5", "2"]);
    assert!(!events[100].contains_key("is_fraud"));
    eventually(|| lake.files("events").len() < 9 + 6);

    let changes = lake.rows("changes", 3);
    assert_eq!(ids(&changes), [100, 100, 105]);
    assert_eq!(
        [&changes[0]["is_fraud"], &changes[1]["is_fraud"], &changes[2]["__removed"]],
        ["true", "false", "true"]
    );
}

#[test]
fn an_event_that_is_sent_again_after_it_has_left_memory_adds_only_its_label() {
    let lake = Lake::new();
    let node = lake.node(PAYMENTS);
    lake.load(&node, "payments", 0..60);
    flush(&node);

    node.run(&["map", "load", "payments", &lake.write("again.csv", &payments(0..20)), "--allow-late"]).json();
    put_label(&node, 25, true);
    let status = flush(&node);
    assert_eq!([&status["events"], &status["changes"]], [60, 1]);

    // The repeat has come too late for features, but the archive keeps those that were served.
    let changes = lake.rows("changes", 1);
    assert_eq!([&changes[0]["is_fraud"], &changes[0]["count_1d"]], ["true", "2"]);
    assert_eq!(size(&node), 25);
}

#[test]
fn no_row_expires_while_the_archive_cannot_be_written() {
    let lake = Lake::new();
    let node = lake.node(&PAYMENTS.replace(r#"ttl = "2d""#, r#"ttl = "1s""#));
    flush(&node);

    fs::rename(lake.path("lake/payments"), lake.path("lake/elsewhere")).unwrap();
    lake.load(&node, "payments", 0..30);

    // A row of a map without an archive shows when the `ttl` has passed.
    lake.apply(&node, "[map.clock]\nkind = 'plain'\nttl = '1s'", &[]).json();
    node.run(&["map", "put", "clock", "now", "\"AAAA\""]).json();
    eventually(|| node.run(&["map", "size", "clock"]).json()["size"] == 0);

    assert_fails(&node.run(&["map", "archive", "payments"]), "is missing from `payments`");
    assert_eq!(node.metric(r#"embergrid_archive_failing{map="payments"}"#), Some(1));
    assert_eq!(size(&node), 30);

    fs::rename(lake.path("lake/elsewhere"), lake.path("lake/payments")).unwrap();
    eventually(|| size(&node) == 0);
    assert_eq!(ids(&lake.rows("events", 30)), Vec::from_iter(0..30));
}

#[test]
fn an_erasure_rewrites_the_files_and_names_a_damaged_one() {
    let lake = Lake::new();
    let node = lake.node(PAYMENTS);
    lake.load(&node, "payments", 0..60);
    put_label(&node, 55, true);
    flush(&node);

    let damaged = lake.files("events")[0].clone();
    let mut content = fs::read(&damaged).unwrap();
    content[40] ^= 1;
    fs::write(&damaged, content).unwrap();
    let path = damaged.strip_prefix(lake.path("lake/payments")).unwrap().to_str().unwrap();

    let mut erasure = node.spawn(&["map", "erase", "payments", "card-0", "--yes"]);
    let warning = || node.run(&["get", "map", "payments"]).json()["status"]["archive"]["warning"].to_string();
    eventually(|| warning().contains(path) && warning().contains("does not match its checksum"));

    node.run(&["map", "archive", "payments", "--discard", path]).json();
    erasure.line();
    assert_eq!(erasure.wait(), Some(0));

    let kept = Vec::from_iter((PAYMENTS_PER_DAY..60).filter(|id| card_of(*id) != "card-0"));
    assert_eq!(ids(&lake.rows("events", kept.len())), kept);
    lake.rows("changes", 0);
}

#[test]
fn a_restored_cluster_writes_the_archive_only_after_it_has_taken_it_over() {
    let lake = Lake::new();
    let original = lake.node(PAYMENTS);
    lake.load(&original, "payments", 0..50);
    flush(&original);
    let backup = lake.path("backup");
    original.run(&["backup", backup.to_str().unwrap()]).json();
    lake.load(&original, "payments", 50..55);
    flush(&original);

    let restored = Node::start_with(&[], &lake.settings());
    restored.run(&["restore", backup.to_str().unwrap()]).json();
    assert_fails(&restored.run(&["map", "archive", "payments"]), "last written by another cluster");

    // Its source sends the payments since the backup again.
    lake.load(&restored, "payments", 50..60);
    let status = restored.run(&["map", "archive", "payments", "--continue"]).json();
    assert_eq!([&status["events"], &status["changes"]], [60, 0]);
    assert_eq!(size(&restored), 25);

    lake.load(&original, "payments", 100..110);
    assert_fails(&original.run(&["map", "archive", "payments"]), "last written by another cluster");
    assert_eq!(ids(&lake.rows("events", 60)), Vec::from_iter(0..60));
}

#[test]
fn another_node_goes_on_with_the_archive_when_its_writer_is_killed() {
    let lake = Lake::new();
    let mut nodes = lake.cluster(3, PAYMENTS);
    lake.load(&nodes[0], "payments", 0..40);
    let writer = flush(&nodes[0])["node"].as_str().unwrap().to_owned();

    lake.load(&nodes[0], "payments", 40..80);
    put_label(&nodes[0], 70, true);
    drop(nodes.remove(writer[1..].parse::<usize>().unwrap() - 1));

    eventually(|| nodes[0].run(&["map", "archive", "payments"]).code == Some(0));
    assert_eq!(ids(&lake.rows("events", 80)), Vec::from_iter(0..80));
    assert_eq!(ids(&lake.rows("changes", 1)), [70]);
    assert_eq!(size(&nodes[1]), 25);
}

#[test]
fn keep_deletes_old_days_and_an_archive_is_not_given_up_by_accident() {
    let lake = Lake::new();
    let node = lake.node(&PAYMENTS.replace(r#"connection = "lake""#, r#"connection = "lake", keep = "3d""#));
    lake.load(&node, "payments", 0..120);
    assert_eq!(flush(&node)["oldest"], time_of(72).to_string());
    assert_eq!(ids(&lake.rows("events", 48)), Vec::from_iter(72..120));

    let without = PAYMENTS.replace(r#"archive = { connection = "lake" }"#, "");
    assert_fails(&lake.apply(&node, &without, &[]), "would no longer read the events");

    let sharing = PAYMENTS
        .replace("map.payments", "map.other")
        .replace(r#""lake" }"#, r#""lake", path = "payments" }"#);
    assert_fails(&lake.apply(&node, &sharing, &[]), "overlaps that of another map's archive");

    let reader =
        format!("[connection.all]\ntype = 'files'\ndirectory = {}\nshared = true", json!(lake.path("")));
    assert_fails(&lake.apply(&node, &reader, &[]), "could use its directory");

    // A new map of the same name must not read the events of the old one.
    node.run(&["map", "drop", "payments", "--yes"]).json();
    assert_fails(&lake.apply(&node, PAYMENTS, &[]), "has the archive of another map");
}
