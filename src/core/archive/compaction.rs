//! Chooses the files that are merged next (size-tiered compaction, as in RocksDB's universal style).
//!
//! Each round adds a *run*, a sorted set of files, to every day that it has images for. Small files are slow
//! to read, and a reader needs memory for each run of a day. So runs of similar size are merged once there
//! are four, which writes an image again each time that its run has grown fourfold. When a day gets no more
//! images, its small runs are merged into one.

use std::collections::BTreeMap;

use embergrid_types::Timestamp;

use super::{DataFile, Manifest, Sizes, manifest::before};

/// A run is merged with the smaller ones when they are this many times as large together.
const RATIO: u64 = 2;

/// The fewest runs that are merged while their day still gets images.
const MIN_RUNS: usize = 4;

/// The most runs that are merged at once. A table with more in one day is compacted before the next round.
const MAX_RUNS: usize = 12;

/// A day that has got no images for this many milliseconds is not expected to get many more.
const QUIET_MS: u64 = 3_600_000;

/// The files of one table and one day that should be merged.
pub(super) struct Compaction {
    pub(super) files: Vec<DataFile>,
    /// Whether readers would need too much memory if further runs were added first.
    pub(super) is_urgent: bool,
}

/// The compactions that are due, with the urgent ones first.
pub(super) fn due(manifest: &Manifest, sizes: &Sizes, now: Timestamp) -> Vec<Compaction> {
    let mut tables = BTreeMap::<_, BTreeMap<u64, Vec<&DataFile>>>::new();
    for file in &manifest.files {
        tables.entry((file.day, file.table)).or_default().entry(file.run).or_default().push(file);
    }

    let mut due = Vec::new();
    for runs in tables.into_values() {
        let is_quiet = runs.values().flatten().all(|file| file.archived_at <= before(now, QUIET_MS));

        // The archiver writes no new events while it merges, so the largest runs stay as they are.
        let mut runs: Vec<_> = runs.into_values().filter(|run| bytes(run) < sizes.run_bytes).collect();
        runs.sort_by_key(|run| bytes(run));

        let run_bytes: Vec<u64> = runs.iter().take(MAX_RUNS).map(|run| bytes(run)).collect();
        let is_urgent = runs.len() > MAX_RUNS;
        let mut count = similar_runs(&run_bytes, sizes);
        if is_quiet {
            count = count.max(run_bytes.partition_point(|bytes| *bytes < sizes.file_bytes));
        }
        if is_urgent {
            count = count.max(MIN_RUNS);
        }

        if count > 1 {
            let files = runs[..count].iter().flatten().map(|file| (*file).clone()).collect();
            due.push(Compaction { files, is_urgent });
        }
    }

    due.sort_by_key(|compaction| !compaction.is_urgent);
    due
}

fn bytes(run: &[&DataFile]) -> u64 {
    run.iter().map(|file| file.stored.bytes).sum()
}

/// The number of the smallest runs that are worth a merge, given the sizes of all in ascending order.
fn similar_runs(run_bytes: &[u64], sizes: &Sizes) -> usize {
    // A small file costs about the same whatever its size, so all of those count as equal.
    let least = sizes.file_bytes / 32;

    let mut count = 0;
    let mut smaller = 0;
    for (index, bytes) in run_bytes.iter().enumerate() {
        let bytes = least.max(*bytes);
        if index + 1 >= MIN_RUNS && RATIO * bytes <= smaller {
            count = index + 1;
        }
        smaller += bytes;
    }
    count
}
