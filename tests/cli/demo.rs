//! The demo proves itself.

use std::{collections::BTreeMap, path::Path, process::Command};

use crate::process::{Node, run};

#[test]
fn a_short_demo_loses_nothing() {
    // One of two nodes is no majority, so neither may be killed.
    let report = prove(&["demo", "--seconds", "1", "--nodes", "2", "--json"]);
    assert!(report["failover_ms"].is_null());
}

#[test]
fn a_demo_whose_busiest_node_is_killed_loses_nothing() {
    let report = prove(&["demo", "--seconds", "4", "--json"]);
    assert!(report["failover_ms"].as_f64().unwrap() > 0.0);
}

#[test]
#[cfg(debug_assertions)]
fn a_debug_build_writes_a_fixed_number_of_payments_and_shows_no_speed() {
    let ended = run(&["demo", "--seconds", "1", "--nodes", "1"]);
    let printed = format!("{}{}", ended.stderr, ended.stdout);

    assert_eq!(ended.code, Some(0), "{printed}");
    assert!(printed.contains(" 120  written"), "{printed}");
    assert!(
        printed.contains("debug build") && printed.contains("`cargo run --release -- demo`"),
        "{printed}"
    );
    for figure in ["payments/s", "throughput", "latency", "shared CPU"] {
        assert!(!printed.contains(figure), "{printed}");
    }
}

#[test]
fn a_demo_whose_port_is_in_use_says_so() {
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let ended = run(&["demo", "--serve", "--port", &taken.local_addr().unwrap().port().to_string()]);
    assert!(ended.stderr.contains("`--port`") && !ended.stderr.contains("panicked"), "{ended:?}");
}

fn prove(arguments: &[&str]) -> serde_json::Value {
    let report = run(arguments).json();
    let number = |name: &str| report[name].as_u64().unwrap_or_else(|| panic!("{name} of {report}"));
    assert!(number("sent") > 0);
    assert_eq!(number("acknowledged"), number("sent"));
    assert!(number("scored") > 0);
    assert_eq!((number("lost"), number("wrong_scores"), number("wrong_features")), (0, 0, 0));
    let decided = |outcome: &str| {
        ["frauds", "honest"].map(|of| report[of][outcome].as_u64().unwrap()).iter().sum::<u64>()
    };
    assert_eq!(decided("declined") + decided("reviewed"), number("alerts"));
    assert_eq!(decided("approved") + number("alerts"), number("sent"));

    // A release build has five more fields, for its speed. A unit test of the demo checks their values.
    assert_eq!(report.as_object().unwrap().len(), if cfg!(debug_assertions) { 10 } else { 15 });
    report
}

#[test]
fn simulated_payments_are_written_alike_for_a_seed() {
    let folder = tempfile::tempdir().unwrap();
    let write = |name: &str, seed: &str| {
        let file = folder.path().join(name);
        let path = file.to_str().unwrap();
        run(&["demo", "--write-payments", path, "--rows", "50", "--seed", seed, "--json"]).json();
        std::fs::read_to_string(file).unwrap()
    };
    let first = write("a.csv", "7");
    assert_eq!(first.lines().count(), 51);
    assert_eq!(first, write("b.csv", "7"));
    assert_ne!(first, write("c.csv", "8"));
}

#[test]
fn simulated_payments_get_the_same_scores_with_rolling_and_with_precomputed_features() {
    let rolling = load(&[]);
    let precomputed = load(&["--precomputed"]);
    assert_eq!((rolling.len(), precomputed.len()), (1000, 1000));
    for (id, score) in rolling {
        assert!((score - precomputed[&id]).abs() < 1e-6, "payment {id}");
    }
}

/// Writes payments and pastes the commands that are printed into a shell, as a newcomer would. Returns the
/// scores by key.
fn load(flags: &[&str]) -> BTreeMap<i64, f64> {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("some payments.csv");
    let written =
        run(&[&["demo", "--write-payments", file.to_str().unwrap(), "--rows", "1000"], flags].concat());
    let commands: Vec<&str> = written.stdout.lines().filter(|line| line.starts_with("  ")).collect();
    assert!(!commands.is_empty(), "{written:?}");

    let node = Node::start(&[]);
    let binary = Path::new(env!("CARGO_BIN_EXE_embergrid")).parent().unwrap().to_str().unwrap();
    let pasted = Command::new("bash")
        .args(["-ec", &format!("PATH={binary}:$PATH\n{}", commands.join("\n"))])
        .env("EMBERGRID_ADDR", &node.address)
        .output()
        .unwrap();
    assert!(pasted.status.success(), "{pasted:?}");
    let rows = node.run(&["map", "query", "payments", "--where", "fraud is not null"]).lines();
    rows.iter().map(|line| (line["key"].as_i64().unwrap(), line["row"]["fraud"].as_f64().unwrap())).collect()
}
