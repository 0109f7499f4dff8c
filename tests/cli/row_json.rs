//! The command line and HTTP give the same JSON for a row.

use std::{
    collections::BTreeMap,
    fs,
    io::{BufRead, BufReader, Write},
    net::TcpStream,
};

use serde_json::value::RawValue;

use crate::process::{Node, run};

const SCHEMA: &str = r#"
format = 1
map = "m"
kind = "feature"
key = { name = "id", type = "i64" }
columns = [
  { name = "flag", type = "bool" },
  { name = "small", type = "i32" },
  { name = "big", type = "i64" },
  { name = "single", type = "f32" },
  { name = "tiny", type = "f32" },
  { name = "double", type = "f64" },
  { name = "text", type = "str" },
  { name = "blob", type = "bytes" },
  { name = "at", type = "timestamp" },
  { name = "v", type = "vector<f32,3>" },
  { name = "absent", type = "str", nullable = true },
]
scores = [{ name = "fraud", type = "f32" }]
"#;

const KEY: &str = "9007199254740993";
const ROW: &str = concat!(
    r#"{"flag":true,"small":-7,"big":-9223372036854775807,"single":0.1,"tiny":7.038530691851209e-26,"#,
    r#""double":"NaN","text":"\"zwölf\"\n","blob":"AP8=","at":"2024-02-29T12:00:00.25Z","#,
    r#""v":[0.1,"-Infinity","NaN"],"absent":null,"fraud":null}"#
);

/// The first JSON object in a response, which may be an event stream. HTTP/1.0 keeps the body from being
/// chunked.
fn http_get(node: &Node, path: &str) -> String {
    let mut stream = TcpStream::connect(&node.address).unwrap();
    write!(stream, "GET /v1/maps/m/{path} HTTP/1.0\r\nhost: localhost\r\n\r\n").unwrap();
    let mut lines = BufReader::new(stream).lines().map(Result::unwrap);
    lines.find_map(|line| Some(line[line.find('{')?..].to_owned())).unwrap()
}

/// The text of each member, since parsing would hide differences in digits and in the order of columns.
fn members(object: &str) -> BTreeMap<&str, &str> {
    let members: BTreeMap<&str, &RawValue> = serde_json::from_str(object).unwrap();
    members.into_iter().map(|(name, value)| (name, value.get())).collect()
}

#[test]
fn every_interface_writes_a_row_alike() {
    let schema = tempfile::NamedTempFile::new().unwrap();
    let node = Node::start(&[]);
    fs::write(schema.path(), SCHEMA).unwrap();
    node.run(&["map", "create", "m", "--schema", schema.path().to_str().unwrap()]).json();
    node.run(&["map", "put", "m", KEY, ROW, "--affinity", "card-17"]).json();
    let cli = |arguments: &[&str]| node.run(arguments).stdout.trim_end().to_owned();

    let stored = http_get(&node, &format!("rows/{KEY}?affinity=card-17"));
    let head = format!(r#"{{"key":{KEY},"affinity":"card-17","version":"#);
    assert!(stored.starts_with(&head), "{stored}");
    assert_eq!(members(&stored)["row"], ROW);
    assert_eq!(cli(&["map", "get", "m", KEY, "--affinity", "card-17"]), stored);
    assert_eq!(cli(&["map", "query", "m", "--where", "flag"]), stored);
    assert_eq!(http_get(&node, "rows?where=flag"), format!(r#"{{"rows":[{stored}]}}"#));

    // A pipe gets JSON without `--json`, too.
    let piped =
        run(&["--addr", &node.address, "map", "query", "m", "--where", "flag", "--columns", "single,id,big"]);
    assert_eq!(members(&piped.stdout)["row"], r#"{"single":0.1,"big":-9223372036854775807}"#);

    let exported = cli(&["map", "export", "m"]);
    assert!(exported.contains(ROW.trim_matches(['{', '}'])), "{exported}");

    let printed = cli(&["subscribe", "m", "--limit", "1"]);
    let sent = http_get(&node, "events");
    let mut printed = members(printed.lines().next().unwrap());
    printed.retain(|name, _| !["event", "token"].contains(name));
    assert_eq!(printed, members(&sent));
    assert_eq!(printed["row"], ROW);
}
