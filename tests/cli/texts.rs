//! A model that reads texts beside numbers, as scikit-learn exports one: from its file and a CSV to scores in
//! a map.

use std::fs;

use serde_json::Value;

use crate::process::{Node, run};

/// Trained on frames with the columns age, balance, visits, city and plan.
const MODEL: &str = "tests/model/fixtures/frame_logistic/model.onnx";
/// The first rows of its golden sample, with what scikit-learn predicts.
const ROWS: &str = "id,age,balance,visits,city,plan\n\
    1,,120.0828,10,Graz,basic\n\
    2,76.39201,-376.82983,25,Köln,free\n\
    3,19.269983,-1139.8057,7,Porto,pro\n";
const STAYS: [f64; 3] = [0.375_871_54, 0.001_174_36, 0.706_143_2];

#[test]
fn rows_with_texts_are_scored() {
    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| folder.path().join(name).to_str().unwrap().to_owned();
    let rows = path("rows.csv");
    let out = path("out");
    fs::write(&rows, ROWS).unwrap();

    let init = ["--json", "init", MODEL, "--rows", &rows, "--map", "customers", "--out", &out];
    let written = run(&init).json();
    let lines = run(&["--json", "model", "run", &path("out/customers/1"), "--input", &rows]).lines();
    let stays = |line: &Value| line["outputs"]["probabilities"][1].as_f64().unwrap();
    assert_near(lines.iter().map(stays));

    let binding = path("out/customers.binding.toml");
    // A machine that does everything at once cannot miss this deadline.
    let patient =
        fs::read_to_string(&binding).unwrap().replace("\ndeadline_ms = ", "\ndeadline_ms = 60000 # ");
    fs::write(&binding, patient).unwrap();
    let node = Node::start(&[]);
    for command in written["commands"].as_array().unwrap() {
        let words: Vec<&str> = command.as_str().unwrap().split(' ').skip(1).collect();
        node.run(&words).json();
    }
    let score = |key: &str| {
        let row = node.run(&["map", "get", "customers", key]).json();
        row["row"]["stays"].as_f64().unwrap_or_else(|| panic!("{row}"))
    };
    assert_near(["1", "2", "3"].map(score).into_iter());
}

fn assert_near(given: impl Iterator<Item = f64>) {
    let given: Vec<f64> = given.collect();
    assert!(given.iter().zip(STAYS).all(|(given, exact)| (given - exact).abs() < 1e-6), "{given:?}");
    assert_eq!(given.len(), STAYS.len());
}
