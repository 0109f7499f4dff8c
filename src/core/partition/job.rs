//! Batches of rows that a job has scored.
//!
//! A job reads committed rows through a [`crate::store::Reader`], scores them outside of the partition's
//! thread, and hands in each row as it was read and as it is to be. This is a compare-and-swap: a row is
//! stored only if it is unchanged, to the byte. So no concurrent write, score or change of expiry is
//! overwritten, and the partition keeps no state while a job computes. All rows of a batch that are stored go
//! into one entry.

use std::sync::Arc;

use smallvec::SmallVec;

use super::{BackfillStep, MapView, Origin};
use crate::{
    binding::{Compiled, Score},
    store::{Lineage, Parts, Record},
};
use embergrid_base::{
    row::{Scalar, with_scores},
    types::{BindingId, Error, JobId, Key, Result, Timestamp},
};

/// The results of a job for one map.
#[derive(Debug)]
pub struct JobBatch {
    /// Where the reply goes.
    pub origin: Origin,
    /// The map and its bindings as the job knew them. If the partition has others, the batch is refused.
    pub map: Arc<MapView>,
    /// The results.
    pub work: JobWork,
}

/// What a job has computed.
#[derive(Debug)]
pub enum JobWork {
    /// Rows with the scores of one binding. The reply says `applied` if every row was stored. Otherwise the rows tell which
    /// were: see [`Record::is_scored_by`].
    Scores {
        /// The job.
        job: JobId,
        /// The binding.
        binding: BindingId,
        /// The rows. A batch without rows is a barrier: the reply says that the partition has cut over to the
        /// binding, and that all earlier entries are committed.
        rows: Vec<ScoredRow>,
    },
    /// A step of a backfill.
    Backfill(BackfillStep),
    /// Rows of a backup, which keep their versions. Those that are there already are skipped.
    RestoreRows(Vec<Record>),
    /// Histories of a backup.
    RestoreHistories(Vec<Record>),
    /// Drops the histories of entities (protocol rule 33). The reply says `applied` if there was any.
    Forget {
        /// The keys of their histories.
        entities: Vec<Key>,
        /// An entity that has an event after this time is kept.
        idle_since: Option<Timestamp>,
    },
}

/// A row as it was read, and with its scores.
#[derive(Debug)]
pub struct ScoredRow {
    before: Record,
    after: Record,
}

impl ScoredRow {
    /// Adds scores to a row. Its version and its expiry stay.
    pub fn new(
        before: Record,
        map: &MapView,
        binding: &Compiled,
        job: JobId,
        scores: &[Score],
    ) -> Result<ScoredRow> {
        let schema = map.map.schema().ok_or_else(|| Error::internal("a plain map is scored"))?;
        let scores: SmallVec<[(usize, Scalar<'_>); 4]> =
            scores.iter().map(|score| (score.column, score.value.scalar())).collect();
        let value = with_scores(schema, before.value(), &scores)?;
        // The lineage of deleted bindings is dropped: their score columns may belong to this one now.
        let is_kept = |kept: &Lineage| {
            kept.binding != binding.id && map.bindings.iter().any(|other| other.id == kept.binding)
        };
        let mut lineage: SmallVec<[Lineage; 2]> = before.lineage().filter(is_kept).collect();
        lineage.push(Lineage { binding: binding.id, model_version: binding.model.version, job: Some(job) });
        let lacks = |binding: &Arc<Compiled>| lineage.iter().all(|from| from.binding != binding.id);
        let unscored = before.unscored() && map.bindings.iter().any(lacks);
        let after = Record::new(&Parts { value: &value, unscored, lineage, ..before.parts() });
        Ok(ScoredRow { before, after })
    }

    /// The row as it was read.
    pub fn before(&self) -> &Record {
        &self.before
    }

    /// The row as it was read, and with its scores.
    pub(super) fn into_parts(self) -> (Record, Record) {
        (self.before, self.after)
    }
}
