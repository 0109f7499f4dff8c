//! The catalog's part in an erasure, the job that removes all data of some entities (protocol rule 95).
//!
//! The partitions do the work, in several [`stages`]. They remove the entities' rows, then their window
//! states (the summaries of their events for rolling features), then the copies of their values in other
//! rows. If the map has an archive, its files are rewritten next. Finally the nodes *purge*:
//! they delete the logs and snapshots from before the erasure. `jobs` calls
//! [`end_stage`] between two stages, and `job_start` uses [`twin`] to recognize a repeated request.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`. A `Mutant` is a deliberate fault that only
//! the simulator can switch on.

use std::sync::Arc;

use embergrid_api::report::job::JobState;
use embergrid_base::mutant::Mutant;
use embergrid_definitions::erasure::Subjects;
use embergrid_types::{JobId, MapId, Result, Timestamp};

use super::jobs::job_mut;
use crate::{
    job::{Erasure, JobStage, JobTally, JobTask},
    map::Map,
    state::Catalog,
};

/// The stages of an erasure in a map, in order.
pub(super) fn stages(map: &Map) -> Vec<JobStage> {
    let mut stages = vec![JobStage::EraseRows, JobStage::EraseWindows, JobStage::EraseCopies];
    if map.archive.is_some() {
        stages.push(JobStage::EraseArchive);
    }
    stages.push(JobStage::Purge);
    stages
}

/// Finds an erasure of exactly these entities that is still removing rows. A repeated request joins that job
/// unchanged, so that retries cannot delay it.
pub(super) fn twin(catalog: &Catalog, map: MapId, subjects: &Subjects) -> Option<JobId> {
    let mut removing_rows = catalog
        .jobs()
        .filter(|job| job.map == map && job.state == JobState::Running && job.stage == JobStage::EraseRows);
    let twin =
        removing_rows.find(|job| job.erasure().is_some_and(|erasure| erasure.subjects == *subjects))?;
    Some(twin.id)
}

impl Erasure {
    /// Adds the number of items that a stage has erased to the counts of the erasure.
    pub(super) fn count(&mut self, stage: JobStage, done: u64) {
        match stage {
            JobStage::EraseRows => self.counts.rows += done,
            JobStage::EraseWindows => self.counts.window_states += done,
            JobStage::EraseCopies => self.counts.copies += done,
            JobStage::EraseArchive => self.counts.archived_rows += done,
            _ => {}
        }
    }
}

/// Records the counts of a stage that all partitions have finished, and prepares the next stage. Returns
/// whether the catalog's version must increase, so that the partitions learn of the change.
pub(super) fn end_stage(
    catalog: &mut Catalog,
    id: JobId,
    stage: JobStage,
    tally: JobTally,
    at: Timestamp,
) -> Result<bool> {
    let map = catalog.job(id)?.map;
    // Before the last stage, only logs and snapshots still have the erased values.
    let purge = if catalog.job(id)?.stage == JobStage::Purge { Some(catalog.begin_purge(map)) } else { None };

    let JobTask::Erase(erasure) = &mut job_mut(catalog, id)?.task else { return Ok(false) };
    erasure.count(stage, tally.done);
    if stage == JobStage::EraseCopies {
        erasure.counts.later_rows = tally.later;
    }
    if let Some(purge) = purge {
        erasure.purge = purge;
    }

    // Another job may have read the rows before they were removed, and would write their values back.
    // `erasures` is a fencing token: partitions reject the results of a job that knows an older value.
    if stage == JobStage::EraseRows
        && let Some(map) = catalog.stored.maps.get_mut(&map)
        && !Mutant::ReplaysErasedRows.is_on()
    {
        let map = Arc::make_mut(map);
        map.erasures = map.erasures.wrapping_add(1);
        map.erased_at = map.erased_at.max(Some(at));
    }

    // After `EraseRows` partitions must learn the new `erasures`, and before `Purge` the purge.
    Ok(stage == JobStage::EraseRows || purge.is_some())
}
