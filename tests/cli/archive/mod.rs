//! Maps with an archive in a directory.

mod files;
mod readers;
mod recall;

use std::{
    collections::BTreeMap,
    fs,
    ops::Range,
    path::{Path, PathBuf},
    sync::Arc,
};

use bytes::Bytes;
use embergrid_base::row::Scalar;
use embergrid_row_files::parquet::{Footer, RandomAccess, Value as Cell};
use embergrid_types::Timestamp;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::process::{Ended, Node};

/// A map of payments that keeps two days of them in memory.
const PAYMENTS: &str = r#"
[map.payments]
key = { name = "id", type = "i64" }
ttl = "2d"
columns = [
  { name = "card", type = "str" },
  { name = "merchant", type = "str" },
  { name = "time", type = "timestamp" },
  { name = "amount", type = "f64" },
  { name = "is_fraud", type = "bool", nullable = true, label = true },
]
archive = { connection = "lake" }
rolling.entity = "card"
rolling.time = "time"
rolling.features = [{ name = "count_1d", agg = "count", over = "1d" }]
"#;

/// The time of the payment 0, which is 2025-03-01T00:00:00Z. One follows every two hours.
const START_MS: i64 = 1_740_787_200_000;
const PAYMENTS_PER_DAY: i64 = 12;

/// A directory for archives, and for the input files of a test.
struct Lake {
    folder: TempDir,
    /// The value of the setting `connectors.roots`.
    roots: String,
}

/// A row of a Parquet file, with the text of each value that is not null.
type FileRow = BTreeMap<String, String>;

impl Lake {
    fn new() -> Self {
        let folder = tempfile::tempdir().unwrap();
        fs::create_dir(folder.path().join("lake")).unwrap();
        Lake { roots: json!([folder.path()]).to_string(), folder }
    }

    fn settings(&self) -> [(&str, &str); 2] {
        [("EMBERGRID_CONNECTORS__ROOTS", &self.roots), ("EMBERGRID_STORAGE__PURGE_GRACE_S", "1")]
    }

    /// Starts a node that has the connection `lake`, and these further resources.
    fn node(&self, resources: &str) -> Node {
        let node = Node::start_with(&[], &self.settings());
        self.apply(&node, resources, &[]).json();
        node
    }

    /// The same for a cluster.
    fn cluster(&self, count: usize, resources: &str) -> Vec<Node> {
        let nodes = Node::found_with(count, &self.settings());
        self.apply(&nodes[0], resources, &[]).json();
        nodes
    }

    /// Applies the connection `lake` and further resources.
    fn apply(&self, node: &Node, resources: &str, options: &[&str]) -> Ended {
        let directory = json!(self.path("lake"));
        let connection =
            format!("type = 'files'\ndirectory = {directory}\nshared = true\nserves = 'archives'");
        let file = self.write("resources.toml", &format!("[connection.lake]\n{connection}\n{resources}"));
        node.run(&[&["apply", "-f", &file], options].concat())
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// Writes an input file, and returns its path.
    fn write(&self, name: &str, text: &str) -> String {
        fs::write(self.path(name), text).unwrap();
        self.path(name).to_str().unwrap().to_owned()
    }

    /// Writes the [`payments`] with these ids to a map, as live ones.
    fn load(&self, node: &Node, map: &str, ids: Range<i64>) {
        node.run(&["map", "load", map, &self.write("payments.csv", &payments(ids)), "--live"]).json();
    }

    /// The paths of the files of a table of the archive of `payments`.
    fn files(&self, table: &str) -> Vec<PathBuf> {
        let entries = |directory: &Path| match fs::read_dir(directory) {
            Ok(entries) => entries.map(|entry| entry.unwrap().path()).collect(),
            Err(_) => Vec::new(),
        };
        let days = entries(&self.path("lake/payments").join(table));
        let mut files: Vec<PathBuf> = days.iter().flat_map(|day| entries(day)).collect();
        files.retain(|file| file.extension().is_some_and(|extension| extension == "parquet"));
        files.sort();
        files
    }

    /// The rows of that table by their ids, as a program finds them that does not read the manifest. It waits
    /// for a moment without a compaction, at which the table has `count` rows.
    fn rows(&self, table: &str, count: usize) -> Vec<FileRow> {
        let read = || {
            let contents: Vec<_> = self.files(table).iter().filter_map(|file| fs::read(file).ok()).collect();
            Vec::from_iter(contents.into_iter().flat_map(read_parquet))
        };

        let mut rows = read();
        for _ in 0..600 {
            if rows.len() == count {
                break;
            }
            std::thread::sleep(std::time::Duration::from_millis(50));
            rows = read();
        }
        assert_eq!(rows.len(), count, "the rows of `{table}`");

        rows.sort_by_key(|row| ["id", "__sequence"].map(|column| row[column].parse::<i64>().unwrap()));
        rows
    }
}

/// The time of a payment.
fn time_of(id: i64) -> Timestamp {
    Timestamp(START_MS + id * 86_400_000 / PAYMENTS_PER_DAY)
}

/// The card of a payment, which is the affinity of its key.
fn card_of(id: i64) -> String {
    format!("card-{}", id % 5)
}

/// Payments as CSV.
fn payments(ids: Range<i64>) -> String {
    let line = |id: i64| format!("{id},{},shop-{},{},{}.5\n", card_of(id), id % 3, time_of(id), id % 40);
    format!("id,card,merchant,time,amount\n{}", String::from_iter(ids.map(line)))
}

/// Flushes the archive of `payments`, and returns its status. The rows that are due have left memory by then.
fn flush(node: &Node) -> Value {
    node.run(&["map", "archive", "payments"]).json()
}

/// The number of payments in memory.
fn size(node: &Node) -> u64 {
    node.run(&["map", "size", "payments"]).json()["size"].as_u64().unwrap()
}

struct InMemory(Bytes);

impl RandomAccess for InMemory {
    fn size(&self) -> u64 {
        self.0.len() as u64
    }

    fn read(&self, range: Range<u64>) -> embergrid_types::Result<Bytes> {
        Ok(self.0.slice(range.start as usize..range.end as usize))
    }
}

fn read_parquet(content: Vec<u8>) -> Vec<FileRow> {
    let footer = Footer::read(Arc::new(InMemory(content.into()))).unwrap();
    let names: Vec<&str> = footer.names().collect();
    let mut reader = footer.select(0..names.len()).unwrap();

    let mut rows = Vec::new();
    while let Some(batch) = reader.next_batch().unwrap() {
        for index in batch.rows() {
            let mut row = FileRow::new();
            for (field, name) in names.iter().enumerate() {
                let text = match batch.value(field, index).unwrap() {
                    Cell::Scalar(Scalar::Null) => continue,
                    Cell::Scalar(Scalar::Str(text)) | Cell::Text(text) => text.to_owned(),
                    Cell::Scalar(scalar) => scalar.to_string(),
                    Cell::Array(array) => array.to_string(),
                };
                row.insert((*name).to_owned(), text);
            }
            rows.push(row);
        }
    }
    rows
}
