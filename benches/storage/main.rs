//! The cost of durability, in four parts: [`writes`], [`start`], [`rejoin`] and [`disk`]. All run unless some
//! are named.
//!
//! ```sh
//! cargo bench --bench storage -- writes start --markdown
//! cargo bench --bench storage -- disk --minutes 3
//! ```

#[path = "../failover/clock.rs"]
mod clock;
#[path = "../failover/cluster.rs"]
mod cluster;
mod disk;
mod files;
#[path = "../harness/mod.rs"]
mod harness;
#[allow(dead_code, reason = "each bench uses its part")]
#[path = "../migration/placement.rs"]
mod placement;
mod rejoin;
mod rows;
mod spread;
mod start;
mod writes;

use harness::{Arguments, Report};

type Part = fn(&Options, &mut Report);

const PARTS: [(&str, Part); 4] =
    [("writes", writes::run), ("start", start::run), ("rejoin", rejoin::run), ("disk", disk::run)];
const CALLERS: usize = 50;
const MB: f64 = 1e6;
const LOGGED_BYTES: &str = "embergrid_storage_logged_bytes_total";

/// The command line.
struct Options {
    parts: Vec<Part>,
    /// The duration of `disk`.
    minutes: u64,
    /// The arguments of every bench, here with ten rounds by default.
    shared: Arguments,
}

impl Options {
    fn read() -> Self {
        let mut parts = Vec::new();
        let mut minutes = 10;
        let mut shared = vec!["--rounds".to_owned(), "10".to_owned()];
        let mut words = std::env::args().skip(1);
        while let Some(word) = words.next() {
            if let Some((_, part)) = PARTS.iter().find(|(name, _)| *name == word) {
                parts.push(*part);
            } else if word == "--minutes" {
                minutes = words.next().and_then(|n| n.parse().ok()).expect("--minutes N");
            } else {
                shared.push(word);
            }
        }
        if parts.is_empty() {
            parts.extend(PARTS.map(|(_, part)| part));
        }
        Self { parts, minutes, shared: Arguments::parse(shared.into_iter()) }
    }
}

fn main() {
    let options = Options::read();
    let mut report = Report::new("storage");
    for part in &options.parts {
        part(&options, &mut report);
    }
    report.print(options.shared.format);
}
