//! Mutation testing of the simulator: with each known fault (`embergrid_base::mutant`), some seed must fail
//! that passes without it.

use std::{
    collections::BTreeMap,
    fmt,
    process::ExitCode,
    sync::atomic::{AtomicUsize, Ordering},
};

use embergrid_base::mutant::{Mutant, switch};
use serde_json::json;

use super::{
    arguments::Arguments,
    cluster::Plan,
    seeds::{self, Failure, attempt},
};

/// The default number of seeds that a mutant may survive.
const SEEDS: u64 = 2_000;
/// A change of the product shifts the schedule of a recorded seed, but leaves its cluster and its troubles.
/// So many other throws of the rest are tried before any other seed.
const CHANCES: u64 = 30;
/// The number of mutants that `--rotate` selects.
const A_DAY: usize = 5;
/// The seed that has last caught each mutant, by name. An outdated one costs time, and nothing else.
const RECORD: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/sim/mutant_seeds.json");

/// The faults that the three rules of `--upstream` must catch.
const OF_UPSTREAM: [Mutant; 7] = [
    // No served value ever changes.
    Mutant::RewritesEvents,
    // Each event counts once.
    Mutant::SourceRemovesEvents,
    Mutant::UpdateInsertsEvent,
    Mutant::IgnoresLabelPosition,
    Mutant::SendsUncommittedVersions,
    // A copy of a feature equals the served one, or is missing.
    Mutant::ReplaysByEventTime,
    Mutant::ReplayIgnoresHorizon,
];

/// A seed and its `--chance`. It is written as `SEED`, or as `SEED/CHANCE`.
#[derive(Clone, Copy, PartialEq)]
struct Throw {
    seed: u64,
    chance: u64,
}

impl Throw {
    fn parse(text: &str) -> Self {
        let (seed, chance) = text.split_once('/').unwrap_or((text, "0"));
        Throw { seed: seed.parse().unwrap(), chance: chance.parse().unwrap() }
    }

    fn plan(self, mutant: Mutant) -> Plan {
        Plan { chance: self.chance, ..plans_for(mutant)(self.seed) }
    }

    fn failure(self, mutant: Mutant) -> Option<(Throw, Failure)> {
        Some((self, attempt(self.seed, &self.plan(mutant)).err()?))
    }
}

impl fmt::Display for Throw {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.chance {
            0 => write!(f, "{}", self.seed),
            chance => write!(f, "{}/{chance}", self.seed),
        }
    }
}

/// A seed that fails only with the mutant.
struct Caught {
    seed: Throw,
    message: String,
    /// Whether the trace had changed by the time of the failure. An assertion or an oracle that reads the
    /// state of a replica may come before the first wrong effect.
    changes_trace: bool,
}

/// Runs the mutants that are asked for: whether each was caught.
pub(crate) fn run(arguments: &Arguments) -> ExitCode {
    let chosen = match chosen(arguments) {
        Ok(chosen) => chosen,
        Err(unknown) => {
            eprintln!("there is no mutant `{unknown}`; there are:");
            Mutant::ALL.iter().for_each(|mutant| eprintln!("  {}", mutant.name()));
            return ExitCode::FAILURE;
        }
    };
    if let Some(seeds) = arguments.seeds {
        // To look into a run.
        switch(chosen.first().copied());
        return exit(seeds::run(arguments, &arguments.plan(), arguments.from, seeds));
    }

    // A mutant may well make the product panic: that is a way to be caught.
    std::panic::set_hook(Box::new(|_| {}));
    let mut recorded: BTreeMap<String, String> =
        serde_json::from_slice(&std::fs::read(RECORD).unwrap()).unwrap();
    let most = arguments.most.unwrap_or(SEEDS);
    let mut passed = 0;
    let mut failed = 0;
    let mut traced = 0;
    for mutant in chosen {
        let verdict = judge(mutant, recorded.get(&mutant.name()).map(|text| Throw::parse(text)), most);
        println!("{}", describe(mutant, &verdict, arguments.json));
        match verdict {
            Ok(Caught { seed, changes_trace, .. }) => {
                passed += 1;
                if changes_trace {
                    traced += 1;
                }
                recorded.insert(mutant.name(), seed.to_string());
            }
            Err(_) => failed += 1,
        }
    }

    if arguments.record {
        recorded.retain(|name, _| Mutant::ALL.iter().any(|mutant| mutant.name() == *name));
        std::fs::write(RECORD, serde_json::to_string_pretty(&recorded).unwrap() + "\n").unwrap();
    }
    eprintln!("{passed} passed, {failed} failed; {traced} had changed the trace before they were caught");
    exit(failed == 0)
}

fn exit(is_well: bool) -> ExitCode {
    if is_well { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// The mutants that are named, or the next few of that day, or all.
fn chosen(arguments: &Arguments) -> Result<Vec<Mutant>, String> {
    if let Some(day) = arguments.rotate {
        let first = (day as usize).wrapping_mul(A_DAY);
        return Ok((0..A_DAY).map(|at| Mutant::ALL[(first + at) % Mutant::ALL.len()]).collect());
    }
    if arguments.names().is_empty() {
        return Ok(Mutant::ALL.to_vec());
    }
    let named = |name: &String| Mutant::ALL.iter().find(|mutant| mutant.name() == *name).copied();
    arguments.names().iter().map(|name| named(name).ok_or_else(|| name.clone())).collect()
}

/// Runs seeds with a mutant until one fails, and then that seed without the mutant.
fn judge(mutant: Mutant, recorded: Option<Throw>, most: u64) -> Result<Caught, String> {
    let near = recorded
        .into_iter()
        .flat_map(|Throw { seed, .. }| (0..CHANCES.min(most)).map(move |chance| Throw { seed, chance }));
    let others: Vec<_> = near
        .chain((0..most).map(|seed| Throw { seed, chance: 0 }))
        .filter(|throw| Some(*throw) != recorded)
        .collect();
    switch(Some(mutant));
    let found = recorded.and_then(|throw| throw.failure(mutant)).or_else(|| hunt(mutant, &others));
    switch(None);
    let (seed, Failure { broken, trace, .. }) = found.ok_or_else(|| format!("NOT CAUGHT in {most} seeds"))?;
    let clean = attempt(seed.seed, &Plan { trace_limit: Some(trace.length()), ..seed.plan(mutant) })
        .map_err(|failure| format!("seed {seed} FAILS WITHOUT THE MUTANT: {}", failure.broken))?;
    Ok(Caught { seed, message: shortened(&broken), changes_trace: clean.trace != trace.value() })
}

/// The line of the report for one mutant.
fn describe(mutant: Mutant, verdict: &Result<Caught, String>, as_json: bool) -> String {
    let name = mutant.name();
    let rule = mutant.rule();
    match verdict {
        Ok(Caught { seed, message, changes_trace }) if as_json => {
            json!({ "name": name, "caught": true, "seed": seed.seed, "chance": seed.chance, "changes_trace": changes_trace, "message": message }).to_string()
        }
        Err(message) if as_json => json!({ "name": name, "caught": false, "message": message }).to_string(),
        Ok(Caught { seed, message, changes_trace }) => {
            let early = if *changes_trace { "" } else { ", before its first effect" };
            format!("{name} ({rule}) caught by seed {seed}{early}: {message}")
        }
        Err(message) => format!("{name} ({rule}) {message}"),
    }
}

/// A fault of rolling features, context, connectors, rollouts, processors or keys shows only in its workload,
/// one of durability only where nodes have disks.
fn plans_for(mutant: Mutant) -> fn(u64) -> Plan {
    if mutant == Mutant::ShipsNoOlderLog {
        return |seed| Plan { only_moves: true, ..durable(seed) };
    }
    if mutant == Mutant::LogsCommitsOnlyDetached {
        return durable;
    }
    if mutant == Mutant::JobDecidesAgain {
        return processors;
    }
    if OF_UPSTREAM.contains(&mutant) {
        return |_| Plan::of_upstream();
    }
    let breaks = |rule| mutant.rule().starts_with(&format!("Rule {rule}:"));
    if breaks(115) {
        return |_| Plan { context: true, backups: true, ..Plan::full() };
    }
    if breaks(119) || breaks(120) {
        return |_| Plan::full().with_archive();
    }
    if breaks(95) {
        return |_| Plan { erasures: true, ..Plan::full() };
    }
    if breaks(96) {
        return durable;
    }
    if breaks(92) || breaks(93) || breaks(94) {
        return context;
    }
    if (97..=100).any(breaks) {
        return connectors;
    }
    if breaks(101) || breaks(118) {
        return rolling;
    }
    if breaks(90) || breaks(102) {
        return processors;
    }
    if breaks(91) {
        return context;
    }
    match (27..=43).chain(45..=46).chain(48..=49).chain(59..=77).chain(80..=85).find(|rule| breaks(*rule)) {
        Some(..=36) => rolling,
        Some(59..=68) => context,
        Some(69..=77) => connectors,
        Some(80..=81) => rollouts,
        Some(82..=83) => processors,
        Some(85) => keyed,
        Some(_) => durable,
        None => plan,
    }
}

fn rolling(seed: u64) -> Plan {
    Plan { rolling: true, ..plan(seed) }
}

fn context(seed: u64) -> Plan {
    Plan { context: true, ..plan(seed) }
}

/// Even seeds have `async` durability, with which a loss of power takes records.
fn connectors(seed: u64) -> Plan {
    Plan { connectors: true, durable: seed.is_multiple_of(2), ..Plan::full() }
}

fn rollouts(_: u64) -> Plan {
    Plan { rollouts: true, ..Plan::full() }
}

fn processors(seed: u64) -> Plan {
    Plan { processors: true, ..plan(seed) }
}

fn keyed(_: u64) -> Plan {
    Plan { keyed: true, ..Plan::full() }
}

fn durable(_: u64) -> Plan {
    Plan { durable: true, ..Plan::full() }
}

/// Short and long storms, and moves alone, in turn: some faults show in one of them only.
fn plan(seed: u64) -> Plan {
    match seed % 3 {
        0 => Plan::short(),
        1 => Plan::full(),
        _ => Plan { only_moves: true, ..Plan::short() },
    }
}

/// The first of the throws that fails, whichever thread is quicker.
fn hunt(mutant: Mutant, throws: &[Throw]) -> Option<(Throw, Failure)> {
    let next = AtomicUsize::new(0);
    let failed = AtomicUsize::new(throws.len());
    let work = || {
        loop {
            let at = next.fetch_add(1, Ordering::Relaxed);
            if at >= failed.load(Ordering::Relaxed) {
                return None;
            }
            if let Some(found) = throws[at].failure(mutant) {
                failed.fetch_min(at, Ordering::Relaxed);
                return Some((at, found));
            }
        }
    };
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    std::thread::scope(|scope| {
        let workers: Vec<_> = (0..threads).map(|_| scope.spawn(work)).collect();
        let caught = workers.into_iter().filter_map(|worker| worker.join().expect("panics are caught"));
        caught.min_by_key(|(at, _)| *at).map(|(_, found)| found)
    })
}

/// The beginning of a message.
fn shortened(words: &str) -> String {
    const MAX_CHARS: usize = 140;
    let line = words.lines().next().unwrap_or_default();
    line.chars().take(MAX_CHARS).collect()
}
