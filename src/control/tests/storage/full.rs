//! Simulates a disk that fills up at any write.

use super::{
    history::{AckPoint, History, Kept, Operation, Script, Storage},
    rng::Rng,
    runtime,
    sim_disk::{SECTOR, SimDisk},
};
use crate::disk::Fault;

const OPERATIONS: usize = 40;
/// One in this many operations is also tested with the disk filling up during startup and shutdown.
const WHOLE_LIVES: usize = 8;

/// Coverage counters.
#[derive(Default)]
struct Seen {
    /// Points at which the disk was full.
    points: usize,
    /// Points at which the disk was full during startup.
    starting: usize,
}

/// An unacknowledged write may or may not survive, the error names the cause, and the database is intact once
/// there is space again.
#[test]
fn a_full_disk_loses_nothing_that_was_acknowledged() {
    let mut seen = Seen::default();
    for seed in 1..=2 {
        runtime().block_on(fill_up_everywhere(seed, &mut seen));
    }
    let Seen { points, starting } = seen;
    eprintln!("{points} points at which the disk was full, {starting} of them at the start");
    assert!(points >= 700 && starting >= 100);
}

async fn fill_up_everywhere(seed: u64, seen: &mut Seen) {
    let operations = Script::of(seed, OPERATIONS).await;
    let history = History::of(&operations).await;
    let mut rng = Rng::new(seed);
    for (number, (operation, ack_points)) in operations.iter().zip(history.ack_points.windows(2)).enumerate()
    {
        let [before, after] = ack_points else { unreachable!() };
        let life =
            Life { before, operation, possible: [before, after].map(|ack_point| ack_point.at_worst(before)) };
        let [opened, performed, ended] = life.steps().await;
        let whole = number % WHOLE_LIVES == 0;
        for capacity in if whole { 0..ended } else { opened..performed } {
            life.fill_up(capacity, &mut rng, &format!("seed {seed}, {operation:?}, full after {capacity}"))
                .await;
            seen.points += 1;
            seen.starting += usize::from(capacity < opened);
        }
    }
}

/// A node starts, performs one operation, and shuts down.
struct Life<'a> {
    before: &'a AckPoint,
    operation: &'a Operation,
    /// The stored state without the operation, and with it.
    possible: [Kept; 2],
}

impl Life<'_> {
    /// The number of disk steps after startup, after the operation, and after shutdown.
    async fn steps(&self) -> [usize; 3] {
        let sim_disk = SimDisk::holding(self.before.bytes.clone());
        let mut storage = self.start(&sim_disk).await.unwrap();
        let opened = sim_disk.step_count();
        storage.perform(self.operation).await.unwrap();
        let performed = sim_disk.step_count();
        drop(storage);
        [opened, performed, sim_disk.step_count()]
    }

    async fn start(&self, sim_disk: &SimDisk) -> Result<Storage, Fault> {
        let mut storage = Storage::open(sim_disk).await?;
        storage.catch_up(&self.before.kept).await;
        Ok(storage)
    }

    /// Runs on a disk that is full after `capacity` steps, then checks the state on a disk with free space.
    async fn fill_up(&self, capacity: usize, rng: &mut Rng, point: &str) {
        let sim_disk = SimDisk::holding(self.before.bytes.clone());
        sim_disk.fill_up_after(capacity, rng.below(8) * SECTOR);
        let is_acknowledged = match self.start(&sim_disk).await {
            Err(fault) => is_named(&fault.to_string(), point),
            Ok(mut storage) => match storage.perform(self.operation).await {
                Ok(()) => true,
                Err(error) => is_named(&error.to_string(), point),
            },
        };
        assert!(sim_disk.was_full(), "{point}");
        let possible = &self.possible[usize::from(is_acknowledged)..];
        let again = Storage::open(&SimDisk::holding(sim_disk.bytes())).await;
        let found = again.unwrap_or_else(|fault| panic!("{point}: {fault}")).kept().unwrap();
        assert!(possible.iter().any(|kept| kept.may_be(&found)), "{point}: found {found:#?}");
    }
}

/// Checks that the error names the full disk. Returns false: the operation is not acknowledged.
fn is_named(error: &str, point: &str) -> bool {
    assert!(error.contains("no space left on device"), "{point}: {error}");
    false
}
