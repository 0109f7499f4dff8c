//! Purges, which delete the remaining traces of erased rows and dropped maps (protocol rule 96).
//!
//! Removed data lives on in the logs and snapshots of the nodes, in the answers that are kept for retries,
//! and in the records of jobs. A purge first *begins* a grace period, in which nodes seal their log segments
//! and sinks commit early. Then it is *enforced*, and all that was logged before its beginning is deleted.
//!
//! A purge is named by the catalog version that begins it. Every log entry carries its catalog version, so
//! that one number divides the logs of all partitions.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use std::{collections::BTreeMap, sync::Arc};

use embergrid_base::row::Schema;
use embergrid_definitions::expr::mask_literals;
use embergrid_types::{CatalogVersion, MapId};
use serde::{Deserialize, Serialize};

use crate::{
    job::{Job, JobStage, JobTask, RowUpdate},
    state::Catalog,
};

/// The text that replaces the first error of a job, which may quote a row.
const PURGED: &str = "an erasure has purged the reason";

/// The progress of all purges. A later one includes the earlier ones.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Purge {
    begun: CatalogVersion,
    enforced: CatalogVersion,
    maps: BTreeMap<MapId, MapPurge>,
}

/// The last purge that was begun for a map.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct MapPurge {
    begun: CatalogVersion,
    /// The map's schema at that time. Backup replicas have no catalog, and need it to find the scores in kept
    /// answers.
    schema: Option<Arc<Schema>>,
}

impl Purge {
    /// The last purge that has begun.
    pub fn begun(&self) -> CatalogVersion {
        self.begun
    }

    /// The last purge whose grace period is over. Entries of earlier catalog versions are deleted.
    pub fn enforced(&self) -> CatalogVersion {
        self.enforced
    }

    /// Whether a purge is in its grace period.
    pub fn is_running(&self) -> bool {
        self.enforced < self.begun
    }

    /// Whether an answer that is kept for retries must be purged. It was given at the catalog version
    /// `answered`, for `map`; if the map is unknown, it may be any.
    pub fn covers(&self, map: Option<MapId>, answered: CatalogVersion) -> bool {
        if answered >= self.enforced {
            return false;
        }
        match map {
            Some(map) => self.maps.get(&map).is_some_and(|last| last.begun > answered),
            None => true,
        }
    }

    /// A schema that reads the rows in all purged answers of a map.
    pub fn schema(&self, map: MapId) -> Option<&Schema> {
        self.maps.get(&map)?.schema.as_deref()
    }
}

impl Catalog {
    /// Begins a purge of what was removed from a map so far, and returns it. The command must raise the
    /// catalog's version.
    pub(crate) fn begin_purge(&mut self, map: MapId) -> CatalogVersion {
        // The jobs of dropped maps are redacted too, because no later erasure can name such a map.
        for job in self.jobs.values_mut() {
            let is_covered = job.map == map || !self.stored.maps.contains_key(&job.map);
            if is_covered && job.state.is_over() && job.may_quote_rows() {
                Arc::make_mut(job).redact();
            }
        }

        let purge = Arc::make_mut(&mut self.purge);
        // The purge is named by the version that the catalog will have after this command.
        purge.begun = CatalogVersion(self.version.0 + 1);
        let schema = self.stored.maps.get(&map).and_then(|map| map.schema().cloned());
        purge.maps.insert(map, MapPurge { begun: purge.begun, schema });
        purge.maps.retain(|map, _| self.stored.maps.contains_key(map));
        purge.begun
    }

    /// Whether a backup from before a purge is open. The nodes keep the removed rows for it, so the purge has
    /// to wait.
    pub fn backup_delays(&self, purge: CatalogVersion) -> bool {
        self.open_backups.keys().any(|cut| *cut < purge)
    }

    /// Ends the grace period of a purge. Returns false if the purge has not begun, is enforced already, or
    /// waits for a backup.
    pub(crate) fn enforce_purge(&mut self, purge: CatalogVersion) -> bool {
        let is_running = self.purge.enforced < purge && purge <= self.purge.begun;
        if !is_running || self.backup_delays(purge) {
            return false;
        }
        Arc::make_mut(&mut self.purge).enforced = purge;

        // The erasures that wait for this purge drop the hashes of their entities.
        for job in self.jobs.values_mut() {
            if job.stage == JobStage::Purge
                && !job.state.is_over()
                && let JobTask::Erase(erasure) = &mut Arc::make_mut(job).task
                && erasure.purge <= purge
            {
                erasure.subjects.tags.clear();
            }
        }

        // The copies that later backups keep of the catalog have those hashes too.
        for backup in self.open_backups.values_mut() {
            Arc::make_mut(&mut backup.catalog).enforce_purge(purge);
        }
        true
    }
}

impl Job {
    /// Whether its record, or the position of an update, may have a value of a row.
    pub fn may_quote_rows(&self) -> bool {
        let names_values = match &self.task {
            JobTask::Update { .. } | JobTask::Backtest { .. } => true,
            JobTask::Rebuild { scope, .. } => scope.entities().is_some(),
            // A verification that is under way may yet report a row that it has read.
            JobTask::Verify { .. } => !self.state.is_over() || self.findings.has_examples(),
            JobTask::Score { .. }
            | JobTask::Backfill { .. }
            | JobTask::Compact
            | JobTask::Erase(_)
            | JobTask::Recall { .. } => false,
        };
        let has_error = self.rejection.is_some() || (self.pause_reason.is_some() && self.erasure().is_none());
        !self.is_redacted && (names_values || has_error || self.condition.is_some())
    }

    /// Removes all values from the record of an ended job. An erasure knows only hashes, so it cannot pick
    /// those of its entities.
    fn redact(&mut self) {
        self.is_redacted = true;
        self.changed_rows.clear();
        self.condition = self.condition.as_deref().map(mask_literals);
        if self.rejection.is_some() {
            self.rejection = Some(PURGED.to_owned());
        }

        match &mut self.task {
            JobTask::Update { update: RowUpdate::Set(text), .. } => *text = mask_literals(text),
            JobTask::Update { update: RowUpdate::Invoke(call), .. } => Arc::make_mut(call).argument.clear(),
            JobTask::Backtest { request, .. } => request.clear(),
            JobTask::Rebuild { scope, .. } => scope.redact(),
            JobTask::Verify { .. } => self.findings.remove_examples(),
            JobTask::Score { .. }
            | JobTask::Backfill { .. }
            | JobTask::Compact
            | JobTask::Erase(_)
            | JobTask::Recall { .. } => {}
        }
    }
}
