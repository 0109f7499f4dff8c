//! What a bench is told after `--`.

/// How a report is printed.
#[derive(Clone, Copy)]
pub(crate) enum Format {
    /// Columns for a terminal.
    Text,
    /// One object.
    Json,
    /// A table in Markdown.
    Markdown,
}

/// `--json`, `--markdown`, `--rounds N`, `--kills N`, `--moves N`, `--rows N`, `--quick`; what cargo adds by
/// itself is passed over.
pub(crate) struct Arguments {
    /// How the report is printed.
    pub(crate) format: Format,
    /// How often every side runs; the median counts.
    pub(crate) rounds: usize,
    /// How often `failover` kills a node.
    pub(crate) kills: u64,
    /// If given, `failover` compares a cluster with so many expiring rows with an empty one.
    pub(crate) rows: Option<u64>,
    /// How much `migration` moves.
    pub(crate) moves: u64,
    /// Divides the work: 1 in full, more for a look.
    pub(crate) divisor: u64,
}

impl Arguments {
    /// Reads the arguments of this process.
    pub(crate) fn read() -> Self {
        Self::parse(std::env::args().skip(1))
    }

    /// Reads these words. A later option overrides an earlier one.
    pub(crate) fn parse(mut words: impl Iterator<Item = String>) -> Self {
        let mut read =
            Self { format: Format::Text, rounds: 5, kills: 50, rows: None, moves: 300, divisor: 1 };
        while let Some(word) = words.next() {
            match word.as_str() {
                "--json" => read.format = Format::Json,
                "--markdown" => read.format = Format::Markdown,
                "--rounds" => read.rounds = words.next().and_then(|n| n.parse().ok()).expect("--rounds N"),
                "--kills" => read.kills = words.next().and_then(|n| n.parse().ok()).expect("--kills N"),
                "--rows" => read.rows = Some(words.next().and_then(|n| n.parse().ok()).expect("--rows N")),
                "--moves" => read.moves = words.next().and_then(|n| n.parse().ok()).expect("--moves N"),
                "--quick" => {
                    read.rounds = 1;
                    read.divisor = 10;
                }
                "--bench" => {}
                other => panic!(
                    "unknown argument {other}: known are --json, --markdown, --rounds N, --kills N, --moves N, --rows N, --quick"
                ),
            }
        }
        read
    }
}
