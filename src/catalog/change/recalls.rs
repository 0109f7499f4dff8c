//! The catalog's part in a recall, the job that brings rows back from a map's archive and applies the labels
//! that are queued for them (protocol rule 120).
//!
//! A map has one recall at a time, and none during an erasure, which could otherwise miss a row that is on
//! its way from the archive into memory.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use std::sync::Arc;

use embergrid_base::mutant::Mutant;
use embergrid_types::{Error, MapId, Result, Timestamp};

use super::jobs::{self, active};
use crate::{
    job::{Job, JobTask, NewJob},
    map::Map,
    state::Catalog,
};

impl Catalog {
    /// The recall of a map that has not ended.
    pub fn unfinished_recall(&self, map: MapId) -> Option<&Arc<Job>> {
        active(self).find(|job| job.map == map && job.is_recall())
    }

    /// The request for a recall of a map in which so many labels wait. It has no user, because it only
    /// completes writes that were allowed.
    ///
    /// # Errors
    /// If the map cannot have a recall now.
    pub fn new_recall(&self, map: &Map, waiting: u64, now: Timestamp) -> Result<NewJob> {
        self.check_recall(map)?;
        Ok(NewJob {
            rows: waiting,
            ..NewJob::new(&map.name, JobTask::Recall { erasures: map.erasures }, now)
        })
    }

    /// Fails if a map has no archive, or is being erased from.
    pub fn check_recall(&self, map: &Map) -> Result<()> {
        map.require_archive()?;
        if let Some(erasure) = active(self).find(|job| job.map == map.id && job.is_erasing())
            && !Mutant::RecallsDuringErasure.is_on()
        {
            let message = format!("no row is recalled while job {} erases from `{}`", erasure.id, map.name);
            return Err(Error::conflict(message).hint(format!(
                "queued labels are applied afterwards: see `embergrid job show {}`",
                erasure.id
            )));
        }
        Ok(())
    }
}

/// Ends the recall of a map in which an erasure starts. Returns whether the catalog's version
/// must increase.
///
/// A batch of that recall may be on its way with an erased row. `erasures` is a fencing token: the erasure
/// waits until each partition knows the new value, and the partition rejects the batch from then on.
pub(super) fn fence(catalog: &mut Catalog, id: MapId) -> bool {
    jobs::fail(
        catalog,
        |job| job.map == id && job.is_recall(),
        "an erasure has started; another recall follows",
    );

    match catalog.stored.maps.get_mut(&id) {
        Some(map) if map.archive.is_some() => {
            let map = Arc::make_mut(map);
            map.erasures = map.erasures.wrapping_add(1);
            true
        }
        _ => false,
    }
}
