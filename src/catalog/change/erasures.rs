//! The steps between the stages of an erasure, and its repeats (protocol rule 95).

use std::sync::Arc;

use embergrid_api::report::job::JobState;
use embergrid_base::mutant::Mutant;
use embergrid_definitions::erasure::Subjects;
use embergrid_types::{JobId, MapId, Result, Timestamp};

use super::jobs::job_mut;
use crate::{
    job::{Erasure, JobStage, JobTally, JobTask},
    state::Catalog,
};

pub(super) const STAGES: [JobStage; 4] =
    [JobStage::EraseRows, JobStage::EraseWindows, JobStage::EraseCopies, JobStage::Purge];

/// The erasure of exactly these entities that is still removing rows. A repeat joins it unchanged, so that
/// retries cannot delay it.
pub(super) fn twin(catalog: &Catalog, map: MapId, subjects: &Subjects) -> Option<JobId> {
    let mut running = catalog
        .jobs()
        .filter(|job| job.map == map && job.state == JobState::Running && job.stage == STAGES[0]);
    running.find(|job| job.erasure().is_some_and(|erasure| erasure.subjects == *subjects)).map(|job| job.id)
}

impl Erasure {
    pub(super) fn count(&mut self, stage: JobStage, done: u64) {
        match stage {
            JobStage::EraseRows => self.counts.rows += done,
            JobStage::EraseWindows => self.counts.window_states += done,
            JobStage::EraseCopies => self.counts.copies += done,
            _ => {}
        }
    }
}

/// Records the counts of a stage that all partitions have finished, and prepares the next. Returns whether
/// they must cut over.
pub(super) fn end_stage(
    catalog: &mut Catalog,
    id: JobId,
    stage: JobStage,
    tally: JobTally,
    at: Timestamp,
) -> Result<bool> {
    let map = catalog.job(id)?.map;
    let purge = (stage == JobStage::EraseCopies).then(|| catalog.begin_purge(map));
    let JobTask::Erase(erasure) = &mut job_mut(catalog, id)?.task else { return Ok(false) };
    erasure.count(stage, tally.done);
    if let Some(purge) = purge {
        (erasure.counts.later_rows, erasure.purge) = (tally.later, purge);
    } else if stage == JobStage::EraseRows
        && let Some(map) = catalog.stored.maps.get_mut(&map).filter(|_| !Mutant::ReplaysErasedRows.is_on())
    {
        let map = Arc::make_mut(map);
        map.erasures = map.erasures.wrapping_add(1);
        map.erased_at = map.erased_at.max(Some(at));
    }
    Ok(stage != JobStage::EraseWindows)
}
