//! Backup schedules (protocol rule 103). The catalog has the last complete backup of each, so any node can
//! tell that one is due.

use std::{collections::BTreeMap, sync::Arc};

use embergrid_api::resource::{backup::BackupSpec, cadence::Cadence};
use embergrid_types::{ConnectorsVersion, Digest, NodeId, Result, Timestamp};
use serde::{Deserialize, Serialize};

use crate::{access::disclosure::unknown, state::Catalog};

/// A schedule as the cluster stores it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupSchedule {
    /// The schedule's name.
    pub name: String,
    /// The schedule's definition.
    pub spec: BackupSpec,
    /// The times of its backups.
    pub cadence: Cadence,
    /// The time at which it was last applied with a change.
    pub applied_at: Timestamp,
    /// The last complete backup in the present location.
    pub last: Option<CompleteBackup>,
    /// The error of its last attempt, if that has failed.
    pub error: Option<String>,
}

/// A backup whose files are all stored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CompleteBackup {
    /// The backup's URL, or its absolute path.
    pub location: String,
    /// The time at which it began.
    pub at: Timestamp,
    /// The size of its files.
    pub bytes: u64,
}

impl BackupSchedule {
    /// The time at which the next backup is due; none if it is paused.
    pub fn due_at(&self, now: Timestamp) -> Option<Timestamp> {
        let after_last = self.last.as_ref().and_then(|last| self.cadence.due_after(last.at, now));
        let due_at = after_last.unwrap_or(self.applied_at.min(now));
        (!self.spec.paused).then_some(due_at)
    }

    /// The directory of its backups, relative to its connection.
    pub fn directory(&self) -> &str {
        self.spec.directory(&self.name)
    }
}

impl Catalog {
    /// The backup schedules, by name.
    pub fn backup_schedules(&self) -> &BTreeMap<String, Arc<BackupSchedule>> {
        &self.stored.schedules
    }

    /// The node that takes the backups of a schedule; none if no node can. It is placed as a connector is
    /// (protocol rule 75).
    pub fn backup_node(&self, schedule: &BackupSchedule) -> Option<NodeId> {
        let Digest([low, high, ..]) = Digest::of(schedule.name.as_bytes());
        self.task_node(u16::from_le_bytes([low, high]).into(), &schedule.spec.connection)
    }

    /// Records the outcome of a backup.
    pub(crate) fn end_backup(
        &mut self,
        name: &str,
        outcome: &std::result::Result<CompleteBackup, String>,
    ) -> Result<()> {
        let schedule =
            Arc::make_mut(self.stored.schedules.get_mut(name).ok_or_else(|| unknown("backup", name))?);
        // A node that has lost the schedule may report late. A record that is further ahead is from a wrong
        // clock.
        let is_overtaken = |new: &CompleteBackup| {
            schedule.last.as_ref().is_some_and(|last| {
                (1..=schedule.cadence.every_ms).contains(&last.at.0.saturating_sub(new.at.0))
            })
        };
        let new = outcome.clone().ok().filter(|new| !is_overtaken(new));
        schedule.last = new.or(schedule.last.take());
        schedule.error = outcome.clone().err();
        self.connectors_version = ConnectorsVersion(self.connectors_version.0 + 1);
        Ok(())
    }
}
