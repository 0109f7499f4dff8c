//! The work of a replicated set in three workers and their codec, both copies together. It is counted by
//! callgrind, so it does not drift. It needs valgrind.
//!
//! `cargo bench --bench replication [-- --json]`
//!
//! A million sets fill the retained logs first. A "miss" is a read that misses a simulated cache of 1 MiB.
//! The profiles stay in `target/tmp`, for `callgrind_annotate`.

mod allocations;
#[path = "../harness/arguments.rs"]
#[allow(dead_code, reason = "each bench uses its part")]
mod arguments;
mod callgrind;
mod grid;
#[path = "../harness/report.rs"]
#[allow(dead_code, reason = "each bench uses its part")]
mod report;

use arguments::Arguments;
use grid::{Grid, PHASES};
use report::{Cell, Report};

/// The sets that a node gets in one tick.
const FRAMES: [usize; 2] = [6, 64];
const WARM_UP_SETS: usize = 1_000_000;
/// Whole rounds at either size of frame.
const SETS: usize = 23_040;

fn main() {
    if !callgrind::is_running() {
        return callgrind::run_self();
    }
    let arguments = Arguments::read();
    let mut report = Report::new("replication");
    let mut grid = Grid::new();
    grid.run(WARM_UP_SETS, 64);
    callgrind::start();
    for (number, frame) in FRAMES.into_iter().enumerate() {
        grid.run(SETS / 8, frame);
        let (counts, profile) = callgrind::profile(number, || grid.run(SETS, frame));
        let mut add = |name: &str, unit, count: u64| {
            report.add(Cell::alone(format!("frames of {frame}, {name}"), unit, count as f64 / SETS as f64));
        };
        for (unit, by_phase) in [
            ("instructions", PHASES.map(|phase| profile.inclusive(phase, "Ir"))),
            ("misses", PHASES.map(|phase| profile.inclusive(phase, "DLmr"))),
            ("allocations", counts.allocations),
        ] {
            PHASES.into_iter().zip(by_phase).for_each(|(phase, count)| add(phase, unit, count));
            add("all", unit, by_phase.iter().sum());
        }
        add("between nodes", "bytes", counts.bytes);
    }
    let entries = grid.retained_entries();
    let bytes = allocations::live_bytes();
    report.add(Cell::alone("all memory, for each retained entry", "bytes", bytes as f64 / entries as f64));
    report.print(arguments.format);
}
