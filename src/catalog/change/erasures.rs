//! The steps between the stages of an erasure (protocol rule 95).

use std::sync::Arc;

use embergrid_base::{
    mutant::Mutant,
    types::{JobId, Result},
};

use super::jobs::job_mut;
use crate::{Catalog, JobStage, JobTally, JobTask};

pub(super) const STAGES: [JobStage; 4] =
    [JobStage::EraseRows, JobStage::EraseWindows, JobStage::EraseCopies, JobStage::Purge];

/// Records the counts of a stage that all partitions have finished, and prepares the next. Returns whether they must cut over.
pub(super) fn end_stage(catalog: &mut Catalog, id: JobId, stage: JobStage, tally: JobTally) -> Result<bool> {
    let map = catalog.job(id)?.map;
    let purge = (stage == JobStage::EraseCopies).then(|| catalog.begin_purge(map));
    let JobTask::Erase(erasure) = &mut job_mut(catalog, id)?.task else { return Ok(false) };
    if let Some(purge) = purge {
        erasure.counts.copies += tally.done;
        (erasure.counts.later_rows, erasure.purge) = (tally.kept, purge);
    } else if stage == JobStage::EraseWindows {
        erasure.counts.window_states += tally.done;
    } else {
        erasure.counts.rows += tally.done;
        if let Some(map) = catalog.stored.maps.get_mut(&map).filter(|_| !Mutant::ReplaysErasedRows.is_on()) {
            Arc::make_mut(map).erasures = map.erasures.wrapping_add(1);
        }
    }
    Ok(stage != JobStage::EraseWindows)
}
