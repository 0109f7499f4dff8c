//! Recovers a node's rows from its data directory, before it joins its cluster.
//!
//! Several threads read the snapshots and the log, each for its share of the partitions. Possible data loss
//! is logged. The node then presents an inventory of what it has found to the control group.

use std::{fs, path::Path, sync::Arc, thread};

use embergrid_catalog::{Durability, Integrity, Inventory};
use embergrid_control::create_private_dir;
use embergrid_core::{
    partition::Limits,
    storage,
    storage::{Disk, RecoveredState, Recovery},
};
use embergrid_types::{Error, NodeId, PartitionId, Result, Timestamp};

use super::directory::Directory;
use crate::runtime::{Clock, Options, start::cores};

/// The subdirectory of the data directory that holds the rows.
const ROWS: &str = "rows";
/// The file with the id of the machine's current boot. If that has changed, unsynced writes may be lost.
const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";
/// The size of a segment, which is one file of the log, if the disk can hold [`MIN_SEGMENTS`] of them.
const SEGMENT_BYTES: u64 = 32 << 20;
const MIN_SEGMENTS: u64 = 32;
/// The maximum number of recovery threads. Each reads the whole log.
const MAX_THREADS: usize = 16;
/// Entries that recovery leaves in each partition's log in memory. Older ones are read from disk.
const RETAINED_ENTRIES: usize = 256;
const PROGRESS_EVERY_US: u64 = 2_000_000;
const AFTER_DAMAGE: &str = "Partitions that may lack rows here are copied from other replicas. If there are \
    none, `embergrid cluster status` shows them as lost: restore the files and restart if you can, then run \
    `embergrid cluster reset-lost` to continue with the readable rows";

/// The recovered rows of a node whose start is not recorded yet.
pub(in crate::runtime) struct Recovered {
    pub(in crate::runtime) recovery: Recovery,
    pub(in crate::runtime) on_disk: RecoveredState,
}

impl Recovered {
    pub(in crate::runtime) fn inventory(&self) -> Option<Inventory> {
        self.recovery.inventory(&self.on_disk)
    }

    /// Logs possible data loss.
    fn warn(&self) {
        for what in self.on_disk.damages() {
            tracing::error!("{what}. {AFTER_DAMAGE}");
        }
        if self.inventory().is_some_and(|found| found.others == Integrity::Unsynced) {
            tracing::warn!(
                "the machine has restarted while this node ran: the writes of its last second may be missing \
                 here"
            );
        }
    }
}

/// Recovers the rows; `None` if the node does not persist rows. Blocks until recovery is complete.
pub(in crate::runtime) fn recover(
    options: &Options,
    limits: Limits,
    node: NodeId,
    cluster: u64,
) -> Result<Option<Recovered>> {
    let Some(path) = options.data_dir.as_ref().map(|dir| dir.join(ROWS)) else { return Ok(None) };
    if options.durability() == Durability::Off {
        return check_unused(&path).map(|()| None);
    }

    let dir = Directory::new(path.clone());
    let space = create_private_dir(&path).and_then(|()| dir.space()).map_err(|error| {
        Error::invalid(format!("the directory `{}` cannot be used: {error}", path.display()))
            .hint("choose a directory that this user can write to: `--data-dir DIR`")
    })?;

    let clock = Clock::start();
    let recovery = Recovery::open(Arc::new(dir), settings(options, node, space.total), Timestamp::UNKNOWN)?;
    let limits = Limits { log_entries: RETAINED_ENTRIES, ..limits };
    let on_disk = read_partitions(&recovery, &limits, cluster, clock)?;
    if recovery.bytes() > 0 {
        tracing::info!(
            bytes = recovery.bytes(),
            ms = clock.mono_us() / 1_000,
            "recovered the rows from disk"
        );
    }

    let recovered = Recovered { recovery, on_disk };
    recovered.warn();
    // A node that already has a cluster id has run before, so it should have found its files.
    if cluster != 0 && recovered.inventory().is_none() {
        tracing::warn!("the directory `{}` is new or was emptied. {AFTER_DAMAGE}", path.display());
    }
    Ok(Some(recovered))
}

/// Fails if a node without durability finds the rows of an earlier run.
fn check_unused(path: &Path) -> Result<()> {
    if path.exists() {
        return Err(Error::invalid(format!(
            "storage.durability is `off`, but the directory `{}` has rows",
            path.display()
        ))
        .hint("set it to `async` or `sync` to keep them, or remove that directory to discard them"));
    }
    Ok(())
}

fn settings(options: &Options, node: NodeId, disk_bytes: u64) -> storage::Options {
    let segment_bytes = SEGMENT_BYTES.min(disk_bytes / MIN_SEGMENTS);
    storage::Options {
        node,
        boot: fs::read_to_string(BOOT_ID).ok(),
        durability: options.durability(),
        segment_bytes,
        recovery_bytes: 8 * segment_bytes,
        retain_ms: i64::try_from(options.retain.as_millis()).unwrap_or(i64::MAX),
        retain_bytes: options.retain_bytes,
        purge_grace_ms: u64::try_from(options.purge_grace.as_millis()).unwrap_or(u64::MAX),
        reserve_bytes: 2 * segment_bytes,
    }
}

/// Recovers the partitions in parallel. Only the first thread logs its progress.
fn read_partitions(recovery: &Recovery, limits: &Limits, seed: u64, clock: Clock) -> Result<RecoveredState> {
    let threads = cores().min(MAX_THREADS);
    let share = |number: usize| {
        let mut next_us = if number == 0 { PROGRESS_EVERY_US } else { u64::MAX };
        let is_mine = |partition: PartitionId| usize::from(partition.0) % threads == number;
        recovery.read(&is_mine, limits, seed, &mut |done| {
            if clock.mono_us() >= next_us {
                next_us = clock.mono_us() + PROGRESS_EVERY_US;
                tracing::info!("reading rows from disk: {:.0} %", 100.0 * done);
            }
        })
    };

    thread::scope(|scope| {
        let shares: Vec<_> = (0..threads).map(|number| scope.spawn(move || share(number))).collect();
        let mut all = RecoveredState::default();
        for share in shares {
            all.merge(share.join().map_err(|_| Error::internal("failed to recover the rows from the log"))??);
        }
        Ok(all)
    })
}
