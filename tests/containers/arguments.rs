//! What the witness is told on the command line.

use std::{path::PathBuf, thread::available_parallelism};

/// One run of one test.
pub(crate) struct Arguments {
    /// Which test.
    pub(crate) test: String,
    /// Decides whatever is left to chance.
    pub(crate) seed: u64,
    /// How many nodes are killed (`failover`), or how often all of them are (`blackout`).
    pub(crate) kills: u64,
    /// How long it goes on (`soak`).
    pub(crate) minutes: u64,
    /// How many rows the cluster holds (`scale`).
    pub(crate) rows: u64,
    /// How many callers overwrite them (`scale`).
    pub(crate) callers: u64,
    /// How many hundredths of what three nodes can do is asked of them (`scale`).
    pub(crate) load: u64,
    /// How many hundredths of a core each node is given at most (`scale`).
    pub(crate) cpu: u64,
    /// Payments as CSV, with a header and the id first.
    pub(crate) payments: PathBuf,
    /// What the model makes of them, a line each.
    pub(crate) scores: PathBuf,
    /// Where the offsets of the nodes' clocks lie, a file a node, if their clocks can be moved.
    pub(crate) clocks: Option<PathBuf>,
    /// There is such a file once the cluster and its maps are there.
    pub(crate) ready: PathBuf,
    /// What runs Compose on the cluster.
    pub(crate) compose: PathBuf,
    /// The `embergrid` command.
    pub(crate) cli: PathBuf,
    /// The image of the next release (`upgrade`).
    pub(crate) next_image: String,
    /// The address of the Service (`kubernetes`).
    pub(crate) service: String,
}

impl Arguments {
    /// Reads the arguments of this process.
    pub(crate) fn read() -> Result<Self, String> {
        let mut words = std::env::args().skip(1);
        let mut read = Self {
            test: words.next().ok_or("which test?")?,
            seed: 1,
            kills: 20,
            minutes: 10,
            rows: 1_000_000,
            callers: 1_024,
            load: 75,
            cpu: own_share()?,
            payments: PathBuf::new(),
            scores: PathBuf::new(),
            clocks: None,
            ready: PathBuf::new(),
            compose: PathBuf::from("docker/compose"),
            cli: PathBuf::from("embergrid"),
            next_image: String::new(),
            service: String::new(),
        };
        while let Some(flag) = words.next() {
            let value = words.next().ok_or_else(|| format!("{flag} takes a value"))?;
            let number = || value.parse().map_err(|_| format!("{flag} takes a number, not {value}"));
            match flag.as_str() {
                "--seed" => read.seed = number()?,
                "--kills" => read.kills = number()?,
                "--minutes" => read.minutes = number()?,
                "--rows" => read.rows = number()?,
                "--callers" => read.callers = number()?,
                "--load" => read.load = number()?,
                "--cpu" => read.cpu = number()?,
                "--payments" => read.payments = value.into(),
                "--scores" => read.scores = value.into(),
                "--clocks" => read.clocks = Some(value.into()),
                "--ready" => read.ready = value.into(),
                "--compose" => read.compose = value.into(),
                "--cli" => read.cli = value.into(),
                "--next-image" => read.next_image = value,
                "--service" => read.service = value,
                _ => return Err(format!("{flag} means nothing here")),
            }
        }
        Ok(read)
    }
}

/// What each of five nodes has of this machine, in hundredths of a core, where a quarter of it is left to
/// their clients.
fn own_share() -> Result<u64, String> {
    let cores = available_parallelism().map_err(|error| error.to_string())?;
    Ok((cores.get() as u64 * 15).min(100))
}
