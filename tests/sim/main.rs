//! The promises, kept or broken under a seeded scheduler. `alone` has one partition's core by itself;
//! `cluster` has three nodes, and up to seven. A seed that fails fails again, in the same way.
//!
//! `cargo test --test sim` runs the cases with two seeds each. `cargo sim` is optimised, with debug
//! assertions: `cargo sim --all-seeds` runs the cases with a few dozen seeds, and
//! `cargo sim --seeds 5000 --from 1000 [--json]` runs longer seeds of the cluster.
//!
//! - `--all-modes` divides the seeds among the combinations of the workloads below;
//! - `--traces` prints the traces of a fixed set of seeds over all modes, for `.ci/same-traces`;
//! - `--floors` runs further seeds until enough of them count to enforce the floors, and fails if four times
//!   as many do not suffice;
//! - `--twice` runs each seed twice, which must come to the same trace;
//! - `--shrink --from SEED` cuts a seed that fails down to few troubles, and says how to run it;
//! - `--only 3,8`, `--storm-ms 2500` and `--chance 2` run it so: with these troubles alone, in a storm as
//!   short, and with another throw of all that is left to chance;
//! - `--rolling` has clients that write events to a map with rolling features, in place of the usual ones;
//! - `--processors` has clients call an entry processor, beside update jobs;
//! - `--rollouts` adds shadows, canaries and guarded rollouts to any workload;
//! - `--backups` takes backups beside any workload, and restores each into a new cluster;
//! - `--keyed` gives the writes of any workload idempotency keys in place of sessions;
//! - `--erasures` has an operator who erases the cards and devices of the clients, and recomputes windows
//!   meanwhile;
//! - `--archive` gives that map an archive, from which labels recall the rows that have left memory;
//! - `--alterations` has an operator who relaxes, drops and redefines the columns of the map that clients write;
//! - `--context` has clients that write events and labels to a map with windows of other entities, and
//!   lookups of another map's rows and windows;
//! - `--connectors` has a source that writes a scored map, and two sinks that follow it;
//! - `--upstream` has that source read a table whose rows keep changing, into a map of events whose features
//!   get copies;
//! - `--durable` gives the nodes disks that lose, tear, flip, fill up and fail, and has all of them down at
//!   once;
//! - `--short` is for seeds as the cases run them, `--tell` tells on stderr what happens.
//!
//! `cargo sim --mutants [NAME..] [--rotate DAY] [--most SEEDS] [--record] [--json]` switches known faults on,
//! one at a time, and runs seeds of the cluster until one of them fails. `--record` keeps that seed, to be
//! tried first from then on.

#![allow(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    clippy::print_stdout,
    reason = "a test may panic, and reports"
)]
#![cfg_attr(not(feature = "mutants"), allow(dead_code, reason = "some fields serve only the known faults"))]

mod alone;
mod arguments;
mod asked;
mod cases;
mod caught;
mod chain;
mod clock;
mod cluster;
mod dice;
mod floors;
mod grid;
mod linear;
mod logins;
mod modes;
#[cfg(feature = "mutants")]
mod mutants;
mod orders;
mod payments;
mod processors;
mod purchases;
mod readings;
mod seeds;
mod shrink;
mod tickets;
mod visits;

use std::process::ExitCode;

use arguments::Arguments;

/// The system's allocator took a tenth of the time of a seed.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    let arguments = Arguments::parse(std::env::args().skip(1));
    if arguments.list {
        cases::all(arguments.extent).iter().for_each(|(name, _)| println!("{name}: test"));
        return ExitCode::SUCCESS;
    }
    if arguments.mutants {
        return mutants(&arguments);
    }
    let is_well = match arguments.seeds {
        _ if arguments.traces => modes::print_traces(),
        Some(seeds) if arguments.all_modes => modes::run(&arguments, seeds),
        Some(_) if arguments.shrink => shrink::run(&arguments),
        Some(seeds) => seeds::run(&arguments, &arguments.plan(), arguments.from, seeds),
        None => cases::run(&arguments) == 0,
    };
    if is_well { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

#[cfg(feature = "mutants")]
fn mutants(arguments: &Arguments) -> ExitCode {
    mutants::run(arguments)
}

#[cfg(not(feature = "mutants"))]
fn mutants(_: &Arguments) -> ExitCode {
    eprintln!("this build has no known faults: run `cargo sim --mutants`");
    ExitCode::FAILURE
}
