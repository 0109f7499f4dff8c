//! The command line of the simulator.

use super::{cases::Extent, cluster::Plan};

/// Seeds to run, or cases by name as with any other test.
#[derive(Default)]
pub(crate) struct Arguments {
    /// How many seeds to run in place of the cases.
    pub(crate) seeds: Option<u64>,
    /// The first one.
    pub(crate) from: u64,
    /// Seeds as short as those that the cases run.
    pub(crate) short: bool,
    /// Nodes join and drain, and nothing goes wrong.
    moves: bool,
    /// The clients write events to a map with rolling features.
    rolling: bool,
    /// The clients write events and labels to a map with context.
    context: bool,
    /// An operator erases the entities that the clients write.
    erasures: bool,
    /// The same in a map with an archive.
    archive: bool,
    alterations: bool,
    /// Models change by rollouts.
    rollouts: bool,
    /// Clients call a processor, and jobs update rows.
    processors: bool,
    /// A source writes a scored map, and two sinks follow it.
    connectors: bool,
    /// The source reads a table whose rows keep changing.
    upstream: bool,
    /// An operator takes backups, and restores them.
    backups: bool,
    /// Writes have idempotency keys.
    keyed: bool,
    /// Nodes keep their rows on disks.
    durable: bool,
    /// The numbers of the troubles that come to pass; all, if none is named.
    only: Option<Vec<u32>>,
    /// How long things go wrong, in milliseconds of virtual time.
    storm_ms: Option<u64>,
    /// What is left to chance beside the troubles falls out in another way for each number.
    chance: u64,
    /// Further seeds are run until enough of them count to enforce the floors.
    pub(crate) floors: bool,
    /// Each seed is run twice, and must come to the same trace.
    pub(crate) twice: bool,
    /// A seed that fails is cut down to few troubles.
    pub(crate) shrink: bool,
    /// What happens is told on stderr.
    pub(crate) tell: bool,
    /// The seeds are divided among all modes.
    pub(crate) all_modes: bool,
    /// The cases try two seeds each, or all of them.
    pub(crate) extent: Extent,
    /// The traces of a fixed set of seeds are printed.
    pub(crate) traces: bool,
    /// The seeds that catch the known faults are written to their file.
    pub(crate) record: bool,
    /// One object on stdout.
    pub(crate) json: bool,
    pub(crate) list: bool,
    /// Known faults are switched on, those that are named or all.
    pub(crate) mutants: bool,
    /// A few of them, by the day.
    pub(crate) rotate: Option<u64>,
    /// How many seeds each of them may survive.
    pub(crate) most: Option<u64>,
    exact: bool,
    wanted: Vec<String>,
    skipped: Vec<String>,
}

impl Arguments {
    /// Parses a command line. Flags of Rust's own test harness are honoured or ignored; any other unknown
    /// flag is a panic.
    pub(crate) fn parse(mut words: impl Iterator<Item = String>) -> Self {
        let mut read = Self::default();
        while let Some(word) = words.next() {
            let (flag, value) =
                word.split_once('=').map_or((word.as_str(), None), |(a, b)| (a, Some(b.to_owned())));
            let mut value =
                || value.clone().or_else(|| words.next()).unwrap_or_else(|| panic!("{flag} takes a value"));
            let number =
                |text: String| text.parse().unwrap_or_else(|_| panic!("{flag} takes a number, not {text}"));
            match flag {
                "--seeds" => read.seeds = Some(number(value())),
                "--from" => read.from = number(value()),
                "--only" => {
                    let numbers = value();
                    let numbers = numbers.split(',').filter(|number| !number.is_empty());
                    read.only = Some(numbers.map(|text| number(text.to_owned()) as u32).collect());
                }
                "--storm-ms" => read.storm_ms = Some(number(value())),
                "--chance" => read.chance = number(value()),
                "--floors" => read.floors = true,
                "--twice" => read.twice = true,
                "--shrink" => {
                    read.shrink = true;
                    read.seeds = read.seeds.or(Some(1));
                }
                "--tell" => read.tell = true,
                "--short" => read.short = true,
                "--moves" => read.moves = true,
                "--rolling" => read.rolling = true,
                "--context" => read.context = true,
                "--erasures" => read.erasures = true,
                "--archive" => read.archive = true,
                "--alterations" => read.alterations = true,
                "--rollouts" => read.rollouts = true,
                "--processors" => read.processors = true,
                "--connectors" => read.connectors = true,
                "--upstream" => read.upstream = true,
                "--backups" => read.backups = true,
                "--keyed" => read.keyed = true,
                "--durable" => read.durable = true,
                "--all-modes" => read.all_modes = true,
                "--all-seeds" => read.extent = Extent::Full,
                "--traces" => read.traces = true,
                "--record" => read.record = true,
                "--json" => read.json = true,
                "--list" => read.list = true,
                "--mutants" => read.mutants = true,
                "--rotate" => read.rotate = Some(number(value())),
                "--most" => read.most = Some(number(value())),
                "--exact" => read.exact = true,
                "--skip" => read.skipped.push(value()),
                "--test-threads" | "--format" | "--color" | "--logfile" | "-Z" => drop(value()),
                "-q" | "--quiet" | "--nocapture" | "--no-capture" | "--show-output" | "--ignored"
                | "--include-ignored" | "--test" | "--bench" | "--report-time" => {}
                flag if flag.starts_with('-') => panic!("there is no flag {flag}: see tests/sim/main.rs"),
                name => read.wanted.push(name.to_owned()),
            }
        }
        read
    }

    /// What a seed of the cluster is to show.
    pub(crate) fn plan(&self) -> Plan {
        let workloads = [
            self.rolling,
            self.context,
            self.erasures,
            self.archive,
            self.alterations,
            self.connectors,
            self.upstream,
        ]
        .into_iter()
        .filter(|is_on| *is_on)
        .count();
        assert!(
            workloads <= 1,
            "--rolling, --context, --erasures, --archive, --alterations, --connectors and --upstream are \
             workloads: choose one"
        );
        let plan = if self.short {
            Plan::short()
        } else if self.upstream {
            Plan::of_upstream()
        } else {
            Plan::full()
        };
        let storm_us = self.storm_ms.map_or(plan.storm_us, |ms| ms * 1_000);
        Plan {
            storm_us,
            only_moves: self.moves,
            rolling: self.rolling,
            context: self.context,
            erasures: self.erasures || self.archive,
            archive: self.archive,
            alterations: self.alterations,
            rollouts: self.rollouts,
            processors: self.processors,
            connectors: self.connectors || self.upstream,
            upstream: self.upstream,
            backups: self.backups,
            keyed: self.keyed,
            durable: self.durable,
            only: self.only.clone(),
            chance: self.chance,
            is_told: self.tell,
            ..plan
        }
    }

    /// What is named.
    #[cfg(feature = "mutants")]
    pub(crate) fn names(&self) -> &[String] {
        &self.wanted
    }

    /// Whether the case is to run.
    pub(crate) fn wants(&self, case: &str) -> bool {
        let is = |name: &String| if self.exact { case == name } else { case.contains(name) };
        (self.wanted.is_empty() || self.wanted.iter().any(is)) && !self.skipped.iter().any(is)
    }
}
