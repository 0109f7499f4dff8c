//! The combinations of workloads and faults that long runs and comparisons of traces cover.

use super::{
    arguments::Arguments,
    cluster::Plan,
    seeds::{self, storms},
};

/// The flags of each mode, and its weight in a run over all modes.
const MODES: [(&str, u64); 30] = [
    ("", 10),
    ("--rolling", 5),
    ("--durable", 30),
    ("--durable --rolling", 5),
    ("--context", 5),
    ("--context --durable", 5),
    ("--erasures", 3),
    ("--erasures --durable", 2),
    ("--connectors", 35),
    ("--connectors --durable", 15),
    ("--rollouts", 25),
    ("--rollouts --durable", 10),
    ("--rollouts --rolling", 5),
    ("--rollouts --context", 5),
    ("--rollouts --connectors", 5),
    ("--processors", 12),
    ("--processors --durable", 5),
    ("--processors --rollouts", 3),
    ("--keyed", 6),
    ("--keyed --durable", 4),
    ("--upstream", 15),
    ("--upstream --durable", 5),
    ("--backups --context", 5),
    ("--backups --context --durable", 3),
    ("--backups --processors", 2),
    ("--backups --connectors", 2),
    ("--alterations", 3),
    ("--alterations --durable", 2),
    ("--archive", 6),
    ("--archive --durable", 4),
];

/// The seeds of each mode whose traces are printed. The seed modulo 8 selects the faults of disks.
const TRACED_SEEDS: u64 = 16;

fn plan(flags: &str) -> Plan {
    Arguments::parse(flags.split_whitespace().map(str::to_owned)).plan()
}

/// Divides at least `seeds` consecutive seeds among the modes. Returns whether all have passed.
pub(crate) fn run(arguments: &Arguments, seeds: u64) -> bool {
    let total: u64 = MODES.iter().map(|(_, weight)| weight).sum();
    let mut from = arguments.from;
    let mut has_passed = true;
    for (flags, weight) in MODES {
        let share = (seeds * weight).div_ceil(total);
        eprintln!("cargo sim --seeds {share} --from {from} {flags}");
        has_passed &= seeds::run(arguments, &plan(flags), from, share);
        from += share;
    }
    has_passed
}

/// Prints the traces of a fixed set of seeds, each with the command that runs it. Returns whether all have
/// passed.
pub(crate) fn print_traces() -> bool {
    let mut has_passed = true;
    for (index, (flags, _)) in (0..).zip(MODES) {
        let plan = plan(flags);
        let from = index * TRACED_SEEDS;
        for (seed, result) in (from..).zip(storms(from, TRACED_SEEDS, &plan)) {
            has_passed &= result.is_ok();
            let trace = result.map_or("failed".to_owned(), |seen| format!("{:016x}", seen.trace));
            println!("{trace} {}", seeds::again(seed, &plan));
        }
    }
    has_passed
}
