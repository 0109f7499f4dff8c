//! What a run of the tests tries, case by case.

use super::{
    alone,
    arguments::Arguments,
    caught::caught,
    cluster::{Plan, Seen, World},
    floors, linear,
    seeds::{attempt, storm, storms},
    shrink::{Shrunk, shrink},
};

/// The seeds of the largest cases in a full run.
const SEEDS: u64 = 50;
/// The seeds of each case in a quick run.
const QUICK_SEEDS: u64 = 2;
/// Among so many, one at least sees what is wrong with every seed.
const HUNTED: u64 = 100;

/// The number of seeds that the cases try.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Extent {
    /// Two seeds of each mode, for the unoptimised build of `cargo test`. That is too few to expect any rare
    /// event.
    #[default]
    Quick,
    /// All seeds, among which the rare events of each mode must happen: `--all-seeds`.
    Full,
}

impl Extent {
    fn seeds(self, of_a_full_run: u64) -> u64 {
        match self {
            Extent::Quick => QUICK_SEEDS,
            Extent::Full => of_a_full_run,
        }
    }

    /// Fails if a full run has not reached its rare events: a run in which nothing went wrong proves nothing.
    fn ensure_reached(self, has_reached: bool, otherwise: impl FnOnce() -> String) -> Verdict {
        ensure(has_reached || self == Extent::Quick, otherwise)
    }
}

type Verdict = Result<(), String>;
type Case = fn(Extent) -> Verdict;

/// The cases of every run, by name.
const ALWAYS: [(&str, Case); 25] = [
    ("the_search_for_an_order_rejects_what_cannot_be", |_| the_search_for_an_order_rejects_what_cannot_be()),
    ("the_search_for_an_order_finds_one_where_one_is", |_| the_search_for_an_order_finds_one_where_one_is()),
    ("the_promises_hold", the_promises_hold),
    ("a_seed_reproduces_its_trace", |_| a_seed_reproduces_its_trace()),
    ("the_oracle_sees_a_wrong_score", |_| the_oracle_sees_a_wrong_score()),
    ("the_oracle_sees_a_request_that_takes_effect_twice", |_| {
        the_oracle_sees_a_request_that_takes_effect_twice()
    }),
    ("clients_see_a_stale_read", |_| clients_see_a_stale_read()),
    ("three_nodes_keep_the_promises", three_nodes_keep_the_promises),
    ("rolling_features_count_what_is_committed", rolling_features_count_what_is_committed),
    ("rollouts_serve_each_row_by_one_revision", rollouts_serve_each_row_by_one_revision),
    ("jobs_update_each_row_once", jobs_update_each_row_once),
    ("erased_addresses_are_nowhere", erased_addresses_are_nowhere),
    ("the_archive_has_each_change_once", the_archive_has_each_change_once),
    ("changed_definitions_keep_rows_and_decisions", changed_definitions_keep_rows_and_decisions),
    ("context_counts_each_event_once", context_counts_each_event_once),
    ("a_restored_backup_is_one_moment", a_restored_backup_is_one_moment),
    ("connectors_move_each_record_once", connectors_move_each_record_once),
    ("events_outlast_the_changes_of_their_upstream", events_outlast_the_changes_of_their_upstream),
    ("rows_survive_on_disks", rows_survive_on_disks),
    ("a_crash_after_a_replacement_is_survived", a_crash_after_a_replacement_is_survived),
    ("moves_reject_no_write", moves_reject_no_write),
    ("a_seed_of_three_nodes_reproduces_its_trace", |_| a_seed_of_three_nodes_reproduces_its_trace()),
    ("three_nodes_that_do_not_look_at_the_lease_are_caught", |_| {
        three_nodes_that_do_not_look_at_the_lease_are_caught()
    }),
    ("clients_of_three_nodes_that_renumber_are_caught", |_| {
        clients_of_three_nodes_that_renumber_are_caught()
    }),
    ("three_nodes_with_a_wrong_model_are_caught", |_| three_nodes_with_a_wrong_model_are_caught()),
];

/// The cases that need many runs of a seed, and so belong to a full run alone.
const FULL_ONLY: [(&str, Case); 1] = [("a_seed_that_fails_is_cut_down", |_| a_seed_that_fails_is_cut_down())];

/// The cases of a run, by name.
pub(crate) fn all(extent: Extent) -> Vec<(&'static str, Case)> {
    match extent {
        Extent::Quick => ALWAYS.to_vec(),
        Extent::Full => [&ALWAYS[..], &FULL_ONLY].concat(),
    }
}

/// Runs the cases that are wanted; how many failed.
pub(crate) fn run(arguments: &Arguments) -> usize {
    let mut passed = 0;
    let mut failed = 0;
    let extent = arguments.extent;

    // Many cases use one core, so all run concurrently.
    let wanted = all(extent).into_iter().filter(|(name, _)| arguments.wants(name));
    let running: Vec<_> =
        wanted.map(|(name, case)| (name, std::thread::spawn(move || caught(|| case(extent))))).collect();
    for (name, thread) in running {
        match thread.join().expect("panics are caught") {
            Ok(()) => {
                passed += 1;
                println!("test {name} ... ok");
            }
            Err(broken) => {
                failed += 1;
                println!("test {name} ... FAILED\n{broken}");
            }
        }
    }
    println!("{passed} passed, {failed} failed");
    failed
}

fn outcome(seed: u64, plan: &alone::Plan) -> Result<alone::Summary, String> {
    caught(|| alone::World::new(seed, plan).run()).map_err(|broken| format!("seed {seed}: {broken}"))
}

fn ensure(holds: bool, otherwise: impl FnOnce() -> String) -> Verdict {
    if holds { Ok(()) } else { Err(otherwise()) }
}

fn the_promises_hold(extent: Extent) -> Verdict {
    let mut sum = alone::Summary::default();
    for seed in 0..extent.seeds(SEEDS) {
        sum.add(&outcome(seed, &alone::Plan::default())?);
    }
    let rare = [
        sum.repeated,
        sum.rejected,
        sum.scored_late,
        sum.expired,
        sum.unserved,
        sum.overloaded,
        sum.overruns,
    ];
    extent.ensure_reached(rare.iter().all(|count| *count > 10), || format!("{sum:?}"))
}

fn a_seed_reproduces_its_trace() -> Verdict {
    let trace = |seed| outcome(seed, &alone::Plan::default()).map(|summary| summary.trace);
    for seed in [3, 4] {
        let first = trace(seed)?;
        let second = trace(seed)?;
        ensure(first == second, || format!("seed {seed}: {first}, then {second}"))?;
    }
    ensure(trace(3)? != trace(4)?, || "two seeds, one trace".into())
}

/// The plan breaks something; the run must say so in these words.
fn is_seen(plan: &alone::Plan, words: &str) -> Verdict {
    match outcome(1, plan) {
        Err(broken) if broken.contains(words) => Ok(()),
        other => Err(format!("nobody says `{words}`: {other:?}")),
    }
}

fn the_oracle_sees_a_wrong_score() -> Verdict {
    is_seen(&alone::Plan { wrong_scores: true, ..alone::Plan::default() }, "score")
}

fn the_oracle_sees_a_request_that_takes_effect_twice() -> Verdict {
    is_seen(&alone::Plan { retries_with_new_numbers: true, ..alone::Plan::default() }, "twice")
}

fn clients_see_a_stale_read() -> Verdict {
    is_seen(&alone::Plan { stale_reads: true, ..alone::Plan::default() }, "no order explains")
}

fn three_nodes_keep_the_promises(extent: Extent) -> Verdict {
    pass_and_reach(extent, SEEDS, &Plan::short(), &floors::common().collect::<Vec<_>>())
}

fn rolling_features_count_what_is_committed(extent: Extent) -> Verdict {
    pass_and_reach(
        extent,
        SEEDS / 5,
        &Plan { rolling: true, ..Plan::short() },
        &floors::ROLLING.map(|(name, _)| name),
    )
}

fn rollouts_serve_each_row_by_one_revision(extent: Extent) -> Verdict {
    pass_and_reach(
        extent,
        SEEDS / 5,
        &Plan { rollouts: true, ..Plan::short() },
        &floors::ROLLOUTS.map(|(name, _)| name),
    )
}

fn jobs_update_each_row_once(extent: Extent) -> Verdict {
    pass_and_reach(
        extent,
        SEEDS / 5,
        &Plan { processors: true, ..Plan::short() },
        &floors::PROCESSORS.map(|(name, _)| name),
    )
}

fn erased_addresses_are_nowhere(extent: Extent) -> Verdict {
    pass_and_reach(
        extent,
        SEEDS / 10,
        &Plan { erasures: true, ..Plan::short() },
        &floors::ERASURES.map(|(name, _)| name),
    )
}

fn the_archive_has_each_change_once(extent: Extent) -> Verdict {
    pass_and_reach(extent, SEEDS / 5, &Plan::short().with_archive(), &floors::ARCHIVE.map(|(name, _)| name))
}

fn changed_definitions_keep_rows_and_decisions(extent: Extent) -> Verdict {
    pass_and_reach(
        extent,
        SEEDS / 10,
        &Plan { alterations: true, ..Plan::short() },
        &floors::ALTERATIONS.map(|(name, _)| name),
    )
}

fn context_counts_each_event_once(extent: Extent) -> Verdict {
    let common = [
        "labels",
        "reversals",
        "lookups",
        "promised_logins",
        "replayed_logins",
        "missed_reads",
        "promised",
        "simultaneous",
        "ordered",
        "early_replies",
        "feature_reads",
    ];
    pass_and_reach(extent, SEEDS / 10, &Plan { context: true, ..Plan::short() }, &common)
}

fn a_restored_backup_is_one_moment(extent: Extent) -> Verdict {
    let plan = Plan { context: true, backups: true, ..Plan::short() };
    pass_and_reach(extent, SEEDS / 10, &plan, &floors::BACKUPS.map(|(name, _)| name))
}

fn connectors_move_each_record_once(extent: Extent) -> Verdict {
    let common = [
        "ingested",
        "skipped_repeats",
        "rejected_records",
        "undecodable_records",
        "sink_changes",
        "sink_resumes",
    ];
    let plan = Plan { connectors: true, ..Plan::short() };
    pass_and_reach(extent, SEEDS / 10, &plan, &common)?;
    pass_and_reach(extent, SEEDS / 10, &Plan { durable: true, ..plan }, &["reread_after_recovery"])
}

fn events_outlast_the_changes_of_their_upstream(extent: Extent) -> Verdict {
    pass_and_reach(extent, SEEDS / 5, &Plan::of_upstream(), &floors::UPSTREAM.map(|(name, _)| name))
}

fn rows_survive_on_disks(extent: Extent) -> Verdict {
    pass_and_reach(
        extent,
        SEEDS / 2,
        &Plan { durable: true, ..Plan::short() },
        &["blackouts", "snapshots", "caught_up", "recoveries"],
    )
}

/// So many seeds pass, and in a full run each of these happens in one of them.
fn pass_and_reach(extent: Extent, seeds: u64, plan: &Plan, common: &[&str]) -> Verdict {
    let mut sum = Seen::default();
    for result in storms(0, extent.seeds(seeds), plan) {
        sum.add(&result?);
    }
    let missing = sum.each().into_iter().find(|(name, count)| **count == 0 && common.contains(name));
    let missing = missing.map(|(name, _)| name);
    extent.ensure_reached(missing.is_none(), || {
        format!("there was no {}: {sum:?}", missing.unwrap_or_default())
    })
}

fn a_crash_after_a_replacement_is_survived(extent: Extent) -> Verdict {
    let run = |seed, counts_votes| {
        let plan = Plan { only: Some(Vec::new()), durable: seed % 3 == 0, ..Plan::short() };
        World::new(seed, &plan)
            .replace_and_crash(counts_votes)
            .map_err(|broken| format!("seed {seed}: {broken}"))
    };
    (0..extent.seeds(SEEDS / 5)).try_for_each(|seed| run(seed, true))?;
    let is_stuck = |seed| run(seed, false).is_err_and(|broken| broken.contains("fails over"));
    ensure((0..HUNTED).any(is_stuck), || "a startup check that ignores votes goes unnoticed".into())
}

fn moves_reject_no_write(extent: Extent) -> Verdict {
    let mut sum = Seen::default();
    for result in storms(0, extent.seeds(SEEDS / 2), &Plan { only_moves: true, ..Plan::short() }) {
        sum.add(&result?);
    }
    let rare = [sum.handed_over, sum.forwarded, sum.retired, sum.joined, sum.drained];
    extent.ensure_reached(rare.iter().all(|count| *count > 10), || format!("{sum:?}"))
}

fn a_seed_of_three_nodes_reproduces_its_trace() -> Verdict {
    let trace = |seed| storm(seed, &Plan::short()).map(|seen| seen.trace);
    let mut traces = Vec::new();
    for seed in 0..3 {
        let first = trace(seed)?;
        let second = trace(seed)?;
        ensure(first == second, || format!("seed {seed}: {first:x}, then {second:x}"))?;
        traces.push(first);
    }
    traces.dedup();
    ensure(traces.len() == 3, || format!("two seeds, one trace: {traces:x?}"))
}

/// The plan breaks something; one of a few runs must say so in these words.
fn is_caught(plan: &Plan, words: &str) -> Verdict {
    let mut others = Vec::new();
    for seed in 0..HUNTED {
        match storm(seed, plan) {
            Err(broken) if broken.contains(words) => return Ok(()),
            other => others.extend(other.err()),
        }
    }
    Err(format!("nobody says `{words}`: {others:?}"))
}

fn three_nodes_that_do_not_look_at_the_lease_are_caught() -> Verdict {
    is_caught(&Plan { unchecked_reads: true, ..Plan::short() }, "an old read")
}

fn clients_of_three_nodes_that_renumber_are_caught() -> Verdict {
    is_caught(&Plan { new_numbers: true, ..Plan::short() }, "takes effect twice")
}

fn three_nodes_with_a_wrong_model_are_caught() -> Verdict {
    is_caught(&Plan { wrong_scores: true, ..Plan::short() }, "is wrong")
}

fn the_search_for_an_order_rejects_what_cannot_be() -> Verdict {
    let explained = linear::known::wrongly_explained();
    ensure(explained.is_empty(), || format!("an order is found for {explained:?}"))
}

fn the_search_for_an_order_finds_one_where_one_is() -> Verdict {
    let rejected = linear::known::wrongly_rejected();
    ensure(rejected.is_empty(), || format!("no order is found for {rejected:?}"))
}

/// Nodes that do not look at the lease fail after some trouble or other: most of what there was has nothing
/// to do with it.
fn a_seed_that_fails_is_cut_down() -> Verdict {
    let plan = Plan { unchecked_reads: true, ..Plan::short() };
    let failing =
        (0..HUNTED).filter(|seed| attempt(*seed, &plan).is_err_and(|failure| failure.troubles.len() >= 4));
    // A failure may take most of its troubles to come about: of a few, one does not.
    let is_small = |small: &Shrunk| small.failure.troubles.len() * 2 <= small.before;
    let cut_down = |seed| shrink(seed, &plan, 2).filter(|small| is_small(small)).map(|small| (seed, small));
    let (seed, small) = failing
        .take(5)
        .find_map(cut_down)
        .ok_or("no seed fails after a few troubles and is cut down to half of them")?;
    let once_more = attempt(seed, &small.plan).err();
    let is_same = once_more.as_ref().is_some_and(|failure| failure.broken == small.failure.broken);
    ensure(is_same, || format!("seed {seed} does not fail as {small:?}, but {once_more:?}"))
}
