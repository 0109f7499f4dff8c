//! Scheduled backups. The catalog places each schedule on one node, which takes a backup when it is due, and
//! then deletes old ones.
//!
//! That node keeps no state. The catalog records the last complete backup, so after a failover the next node
//! finds there that a backup is still due.
//!
//! A node deletes only after its own backup is complete and recorded, and only backups that began earlier. So
//! two nodes that both believe that they have the schedule take one backup too many, and lose none (protocol
//! rule 103).
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

mod archive;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use embergrid_api::resource::{backup::BackupSpec, connection::ConnectionSpec};
use embergrid_catalog::{BackupSchedule, Catalog, Command, CompleteBackup};
use embergrid_client::{BackupStore, BackupWriter};
use embergrid_node::{budget::Tenant, runtime::Grid};
use embergrid_service::backup::Backup;
use embergrid_types::{Backoff, Error, Result};
use tokio::{task::JoinSet, time::sleep};

pub use self::archive::Archive;
use crate::{Options, backup_names, files::Store};

/// The backoff after a failed backup.
const RETRY: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(300));
/// The longest sleep, since the clock may be adjusted meanwhile.
const MAX_SLEEP_MS: i64 = 60_000;

/// The settings of a schedule's task. The task is restarted when they change.
type Assignment = (BackupSpec, Arc<ConnectionSpec>);

/// Runs a task for each schedule that the catalog places on this node.
pub(crate) async fn supervise(grid: Grid, options: Arc<Options>) {
    let mut running = BTreeMap::<String, (Assignment, JoinSet<()>)>::new();
    let mut changes = grid.follow();
    loop {
        let catalog = changes.borrow_and_update().clone();
        let mut wanted = BTreeMap::<String, Assignment>::new();
        for schedule in catalog.backup_schedules().values() {
            if !schedule.spec.paused
                && catalog.backup_node(schedule) == Some(grid.me())
                && let Ok(connection) = catalog.connection(&schedule.spec.connection)
            {
                wanted.insert(schedule.name.clone(), (schedule.spec.clone(), connection.clone()));
            }
        }

        // Each task has a `JoinSet` of its own, which aborts it when it is dropped.
        running.retain(|name, (assignment, _)| wanted.get(name) == Some(assignment));
        for (name, assignment) in wanted {
            if running.contains_key(&name) {
                continue;
            }
            let (_, connection) = &assignment;
            let task = Task {
                grid: grid.clone(),
                options: options.clone(),
                name: name.clone(),
                connection: connection.clone(),
            };
            running.insert(name, (assignment, JoinSet::from_iter([task.run()])));
        }

        if changes.changed().await.is_err() {
            return;
        }
    }
}

/// Checks that a schedule can create files in its directory.
pub(crate) async fn check(
    options: &Arc<Options>,
    catalog: &Catalog,
    schedule: &BackupSchedule,
) -> Result<()> {
    let connection = catalog.connection(&schedule.spec.connection)?;
    let store = Store::open(options, connection)?;
    store.check_writable(schedule.directory()).await
}

/// The task of one schedule.
struct Task {
    grid: Grid,
    options: Arc<Options>,
    name: String,
    connection: Arc<ConnectionSpec>,
}

impl Task {
    async fn run(self) {
        let mut backoff = RETRY;
        while let Some(schedule) = self.grid.catalog().backup_schedules().get(&self.name).cloned() {
            let now = self.grid.time_of_day();
            let Some(due_at) = schedule.due_at(now) else { return };
            if due_at > now {
                let sleep_ms = (due_at.0 - now.0).min(MAX_SLEEP_MS);
                sleep(Duration::from_millis(sleep_ms.unsigned_abs())).await;
                continue;
            }

            match self.back_up(&schedule).await {
                Ok(()) => backoff.reset(),
                Err(error) => {
                    self.note_failure(&schedule, &error).await;
                    let interval = Duration::from_millis(schedule.cadence.every_ms.unsigned_abs());
                    sleep(backoff.next_delay(fastrand::u64(..)).min(interval)).await;
                }
            }
        }
    }

    /// Takes a backup and records it. Only then are older ones deleted.
    async fn back_up(&self, schedule: &BackupSchedule) -> Result<()> {
        let at = self.grid.time_of_day();
        let all = Archive::new(&self.options, &self.connection, schedule.directory().to_owned())?;
        let name = backup_names::name(at, self.grid.cluster(), &self.name);
        let new = all.within(&name);

        let bytes = match self.write(&new).await {
            Ok(bytes) => bytes,
            Err(error) => {
                // If this fails too, the next complete backup deletes the files.
                drop(new.delete().await);
                return Err(error);
            }
        };

        self.record(Ok(CompleteBackup { location: new.location(), at, bytes })).await?;
        tracing::info!(backup = self.name, location = new.location(), bytes, "a backup is complete");

        if let Err(error) = delete_surplus(&all, &name, schedule.spec.keep).await {
            let error = error.within("the backup is complete, but older ones cannot be deleted");
            self.note_failure(schedule, &error).await;
        }
        Ok(())
    }

    /// Writes all files, and returns their size.
    async fn write(&self, archive: &Archive) -> Result<u64> {
        // `false` is `skips_lost`: a scheduled backup never leaves out lost partitions or models.
        let mut backup = Backup::begin(self.grid.clone(), Tenant::ANONYMOUS, false).await?;
        let mut writer = BackupWriter::new(archive);
        let mut bytes = 0;
        while let Some(file) = backup.next_file().await? {
            bytes += file.content.len() as u64;
            writer.write(file.name, file.content).await?;
        }
        let summary = writer.finish().await?;

        // While this node was paused, its successor may have taken this backup for an abandoned one, and
        // deleted its files.
        let stored = archive.names().await?;
        let has_all_files = summary.files().all(|name| stored.binary_search(name).is_ok());
        if !has_all_files {
            return Err(Error::conflict("files of the backup were deleted while it was written"));
        }
        Ok(bytes)
    }

    /// Logs a failure, and records it in the catalog unless the same one is there already.
    async fn note_failure(&self, schedule: &BackupSchedule, error: &Error) {
        tracing::warn!(backup = self.name, %error, "a scheduled backup has failed");
        let recorded = self
            .grid
            .catalog()
            .backup_schedules()
            .get(&schedule.name)
            .and_then(|latest| latest.error.clone());
        if recorded != Some(error.to_string()) {
            // This fails if the control group has no majority. The line in the node's log then has to do.
            drop(self.record(Err(error.to_string())).await);
        }
    }

    async fn record(&self, outcome: std::result::Result<CompleteBackup, String>) -> Result<()> {
        self.grid.propose(Command::EndBackup { schedule: self.name.clone(), outcome }).await.map(drop)
    }
}

/// Deletes the incomplete backups before `newest`, and the complete ones beyond `keep`, which counts
/// `newest`.
async fn delete_surplus(all: &Archive, newest: &str, keep: u32) -> Result<()> {
    // `newest` is the first that is kept.
    let mut kept = 1;
    for name in backup_names::earlier(all.names().await?, newest) {
        let backup = all.within(&name);
        if kept < keep && backup.is_complete().await? {
            kept += 1;
        } else {
            backup.delete().await?;
        }
    }
    Ok(())
}
