//! Batches of rows that a job has scored.
//!
//! A job reads committed rows through a [`crate::store::Reader`], scores them outside of the partition's
//! thread, and hands in each row as it was read and as it is to be. This is a compare-and-swap: a row is
//! stored only if it is unchanged, to the byte. A row that was written meanwhile takes the scores alone, if their
//! inputs are the same. So no concurrent write, score or change of expiry is overwritten, and the partition keeps no
//! state while a job computes. All rows of a batch that are stored go into one entry.

use std::sync::Arc;

use embergrid_base::{
    row::{Editor, RowRef, Scalar},
    types::{BindingId, Error, JobId, Key, MapId, Result, Timestamp},
};
use smallvec::SmallVec;

use crate::{
    binding::{Compiled, Score, Scores},
    partition::{
        AmendStep, BackfillStep, MapView, Origin,
        scores::kept::{is_blank, is_settled},
    },
    store::{Lineage, Parts, Record},
};

/// The results of a job for one map.
#[derive(Debug)]
pub struct JobBatch {
    /// The recipient of the reply.
    pub origin: Origin,
    /// The map and its bindings as the job knew them. If the partition has others, the batch is refused.
    pub map: Arc<MapView>,
    /// The results.
    pub work: JobWork,
}

/// The results in a batch.
#[derive(Debug)]
pub enum JobWork {
    /// Rows with the scores of one binding. The reply says `applied` if every row was stored. Otherwise the rows tell which
    /// were: see [`Record::is_scored_by`].
    Scores {
        /// The job.
        job: JobId,
        /// The binding.
        binding: BindingId,
        /// Whether the job also replaces the scores behind decisions.
        includes_decided: bool,
        /// The rows. A batch without rows is a barrier: the reply says that the partition has cut over to the
        /// binding, and that all earlier entries are committed.
        rows: Vec<ScoredRow>,
    },
    /// No change: the reply says that all earlier entries are committed.
    Barrier,
    /// A step of a backfill.
    Backfill(BackfillStep),
    /// A step of a seed or of a replay.
    Amend(AmendStep),
    /// Rows of a backup, which keep their versions. Those that are there already are skipped.
    RestoreRows(Vec<Record>),
    /// Window states of a backup, with the id of their map or [section](MapId::section).
    RestoreWindowStates(MapId, Vec<Record>),
    /// The watermarks that this partition has in a backup.
    RestoreWatermarks(Vec<Record>),
    /// Drops the window states of entities (protocol rule 33). The reply says `applied` if there was any.
    Forget {
        /// The map or the [sections](MapId::section) that keep window states of these entities.
        ids: Vec<MapId>,
        /// The keys of their window states.
        entities: Vec<Key>,
        /// An entity that has an event after this time, in any of its window states, keeps all of them.
        idle_since: Option<Timestamp>,
    },
}

/// A row as it was read, and with its scores.
#[derive(Debug)]
pub struct ScoredRow {
    before: Record,
    after: Record,
    /// None for a refusal.
    scores: Option<Scores>,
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
        let mut values: SmallVec<[(usize, Scalar<'_>); 4]> =
            scores.iter().map(|score| (score.column, score.value.scalar())).collect();
        let void = void_columns(&before, map, binding);
        let void = void.filter(|column| scores.iter().all(|score| score.column != *column));
        values.extend(void.map(|column| (column, Scalar::Null)));
        let mut editor = Editor::new(schema, before.value())?;
        editor.set_all(&values)?;
        editor.mark(map.decisions_on(binding, &before).map(|decider| decider.column));
        let value = editor.finish()?;
        let mut lineage = lineage_of_others(&before, map, binding);
        let from = Lineage {
            job: Some(job),
            ..Lineage::scored(binding.id, binding.model.version, binding.revision)
        };
        lineage.push(if before.unscored() && !is_settled(binding, &before) {
            // This score takes the place of the late one, which would have set the mark.
            map.mark_reasons(from, before.key(), &value)
        } else {
            let replaced = before.lineage().find(|replaced| binding.has_had(replaced.binding));
            Lineage { owed_reasons: replaced.and_then(|replaced| replaced.owed_reasons), ..from }
        });
        let lacks = |other: &Arc<Compiled>| other.id != binding.id && !is_settled(other, &before);
        let unscored = before.unscored() && map.bindings.iter().any(lacks);
        let after = Record::new(&Parts { value: &value, unscored, lineage, ..before.parts() });
        Ok(ScoredRow { before, after, scores: Some(scores.into()) })
    }

    /// Adds the reason why the model cannot take a row. None if the row has scores, which it keeps, is owed some, or has this
    /// reason already. The lineage names no job, so the row never counts as scored by it.
    pub fn refused(before: &Record, map: &MapView, binding: &Compiled, reason: &str) -> Option<ScoredRow> {
        let row = RowRef::trusted(map.map.schema()?, before.value()).ok()?;
        let is_scored = before.lineage().any(|from| binding.has_had(from.binding) && !from.is_refused());
        if is_scored || !is_blank(binding, before, row) {
            return None;
        }
        let others = before.lineage().filter(|from| !binding.has_had(from.binding));
        let lineage = others.chain([Lineage::refused(binding.id, reason)]).collect();
        let after = Record::new(&Parts { lineage, ..before.parts() });
        (after != *before).then(|| ScoredRow { before: before.clone(), after, scores: None })
    }

    /// The row as it was read.
    pub fn before(&self) -> &Record {
        &self.before
    }

    /// The stored row with the scores; none if the job has to read it again.
    ///
    /// A write that keeps the row's scores does not end the job's work on it, and frequent ones must not starve the job.
    pub(crate) fn apply_to(
        self,
        stored: &Record,
        map: &MapView,
        binding: &Compiled,
        job: JobId,
    ) -> Option<Record> {
        if stored.same(&self.before) || *stored == self.before {
            return Some(self.after);
        }
        let schema = map.map.schema().filter(|_| stored.row_version() != self.before.row_version())?;
        let [read, written] = [&self.before, stored].map(|row| RowRef::trusted(schema, row.value()).ok());
        let (read, written) = read.zip(written)?;
        if binding.input_columns().any(|at| read.differs(&written, at)) {
            return None;
        }
        ScoredRow::new(stored.clone(), map, binding, job, self.scores.as_ref()?).ok().map(|row| row.after)
    }
}

/// The row's lineage under the map's other bindings. That of deleted ones is dropped, unless a decision rests on it.
fn lineage_of_others<'a>(
    record: &'a Record,
    map: &MapView,
    binding: &Compiled,
) -> SmallVec<[Lineage<'a>; 2]> {
    record
        .lineage()
        .filter(|from| map.owner(from.binding).map_or(from.is_decisive, |owner| owner.id != binding.id))
        .collect()
}

/// The score columns whose values lose their lineage when a job of this binding scores the row: those of its former
/// definitions, and those that another binding has taken over.
fn void_columns<'a>(
    record: &'a Record,
    map: &'a MapView,
    binding: &'a Compiled,
) -> impl Iterator<Item = usize> + 'a {
    let columns = |from: Lineage<'_>| Some(map.owner(from.binding)?.columns_under(from.binding));
    let kept: SmallVec<[usize; 4]> =
        lineage_of_others(record, map, binding).into_iter().filter_map(columns).flatten().collect();
    let replaced = record.lineage().flat_map(|from| binding.columns_under(from.binding));
    let bound = map.bindings.iter().flat_map(|other| other.columns_under(other.id));
    replaced.chain(bound).filter(move |column| !kept.contains(column))
}
