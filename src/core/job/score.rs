//! The stage of a scoring job (protocol rule 25). A row's lineage names the job, so a pass that starts over
//! skips it.

use std::{future::ready, sync::Arc};

use embergrid_base::{
    mutant::Mutant,
    row::{Editor, RowRef, Scalar},
};
use embergrid_catalog::{JobPart, JobTask};
use embergrid_definitions::expr::StepBudget;
use embergrid_types::{Error, JobId, Result, Timestamp};
use smallvec::SmallVec;

use super::{
    pace::next_batch,
    pass::{RETRY, Target, condition_failed},
};
use crate::{
    binding::Compiled,
    filter::{RowFilter, read_scanned},
    partition::{Amendment, Barrier, JobWork, MapView, Rebase, WorkReply, is_blank, is_settled},
    store::{Lineage, Parts, Record},
};

/// Scores rows until either this job or a later write has scored each.
pub(super) async fn score(target: &Target<'_>) -> Result<JobPart> {
    let job = &target.pass.job;
    let binding = job.binding.and_then(|id| target.map.binding(id));
    let binding = binding.ok_or_else(|| Error::conflict("the binding has changed"))?.clone();
    let includes_decided = matches!(job.task, JobTask::Score { includes_decided: true, .. });
    let scoring = Arc::new(Scoring { job: job.id, binding, includes_decided });
    let filter = RowFilter::compile_at(&target.map.map, job.condition.as_deref(), job.started_at)?;
    // Later writes are scored with this binding or a newer one.
    target.barrier(Barrier::Definition).await?;
    let mut sweep = Sweep { target, scoring, filter, part: JobPart::new(target.partition) };
    let mut rows = target.rows()?;
    let mut backoff = RETRY;
    loop {
        rows = sweep.run(rows).await?;
        if rows.is_empty() {
            return Ok(sweep.part);
        }
        target.pass.host.sleep(&mut backoff).await?;
        rows = sweep.reread(rows)?;
    }
}

struct Sweep<'a> {
    target: &'a Target<'a>,
    scoring: Arc<Scoring>,
    filter: RowFilter,
    part: JobPart,
}

impl Sweep<'_> {
    /// Scores each batch while the one before it is replicated. Returns the rows of the batches that were not
    /// stored in full.
    async fn run(&mut self, rows: Vec<Record>) -> Result<Vec<Record>> {
        let target = self.target;
        let pass = self.target.pass;
        let mut rows = rows.into_iter();
        let mut left = Vec::new();
        let mut in_flight = None;
        while rows.len() > 0 || in_flight.is_some() {
            let fitting = pass.retry(|| ready(pass.host.rows_per_batch(&self.scoring.binding))).await?;
            let batch =
                next_batch(&mut rows, fitting.min(pass.batch_rows), |row, steps| self.select(row, steps));
            let next = match batch.await {
                Ok(Some(batch)) => Some(self.score(&batch).await?),
                Ok(None) => None,
                Err(error) => {
                    self.part = condition_failed(self.part.clone(), error)?;
                    return Ok(Vec::new());
                }
            };
            let next = next.map(|(work, scored)| (target.submit(work), scored));
            if let Some((reply, scored)) = std::mem::replace(&mut in_flight, next) {
                match reply.await? {
                    WorkReply::Amended { locked: 0, obsolete: 0 } => {
                        self.part.tally.done += scored.len() as u64
                    }
                    _ => left.extend(scored),
                }
            }
        }
        Ok(left)
    }

    /// A row that needs scores, with its size. Any other is counted.
    fn select(&mut self, row: Record, steps: &StepBudget) -> Result<Option<(usize, Record)>> {
        let map = self.target.map;
        let tally = &mut self.part.tally;
        map.map.schema().map(|schema| read_scanned(schema, &row)).transpose()?;
        if row.is_scored_by(self.scoring.job, self.scoring.binding.id) {
            tally.done += 1;
        } else if map.is_pending(&row) || !self.filter.matches(&row, steps)? {
            tally.passed += 1;
        } else if self.scoring.keeps(map, &row) {
            tally.kept += 1;
        } else {
            return Ok(Some((row.size(), row)));
        }
        Ok(None)
    }

    /// The scores and refusals of a batch, and the rows that have got scores.
    async fn score(&mut self, batch: &[Record]) -> Result<(JobWork, Vec<Record>)> {
        let Target { pass, map, .. } = self.target;
        let scoring = &self.scoring;
        let attempt = || async {
            let results = pass.host.score(map, &scoring.binding, batch)?;
            // A transient error is not the row's fault.
            let mut errors = results.iter().filter_map(|(_, scores)| scores.as_ref().err());
            errors.find(|error| error.is_transient()).cloned().map_or(Ok(results), Err)
        };
        let mut amendments = Vec::with_capacity(batch.len());
        let mut scored = Vec::with_capacity(batch.len());
        for (row, scores) in pass.retry(attempt).await? {
            let amended = scores.and_then(|scores| {
                scoring.scored(map, &row, scores.iter().map(|score| (score.column, score.value.scalar())))
            });
            match amended {
                Ok(amendment) => {
                    amendments.push(amendment);
                    scored.push(row);
                }
                Err(error) => {
                    amendments.extend(scoring.refused(map, &row, &error.message));
                    self.part.count::<()>(row.key(), Err(error));
                }
            }
        }
        Ok((JobWork::Amend(scoring.clone(), amendments.into()), scored))
    }

    /// The present state of rows, without those that were removed, or scored by a later write.
    fn reread(&mut self, rows: Vec<Record>) -> Result<Vec<Record>> {
        let binding = &self.scoring.binding;
        let mut again = Vec::new();
        let is_current =
            |from: Lineage<'_>| (from.binding, from.model_version) == (binding.id, binding.model.version);
        for before in rows {
            match self.target.reader.read(binding.map, before.key(), || self.target.now_us())? {
                None => self.part.tally.passed += 1,
                Some(row) if row.row_version() == before.row_version() => again.push(row),
                Some(row) if row.lineage().any(is_current) => self.part.tally.done += 1,
                Some(row) => again.push(row),
            }
        }
        Ok(again)
    }
}

/// Makes the amendments of one scoring job.
#[derive(Debug)]
pub(crate) struct Scoring {
    pub(crate) job: JobId,
    pub(crate) binding: Arc<Compiled>,
    pub(crate) includes_decided: bool,
}

impl Scoring {
    /// Whether a row keeps its scores, because a decision rests on them.
    fn keeps(&self, map: &MapView, row: &Record) -> bool {
        !self.includes_decided && map.is_behind_decision(&self.binding, row)
    }

    /// Adds scores to a row, given by their columns. Its version and its expiry stay, and its later scores
    /// are owed again (rule 102).
    pub(crate) fn scored<'a>(
        &self,
        map: &MapView,
        before: &Record,
        scores: impl Iterator<Item = (usize, Scalar<'a>)> + Clone,
    ) -> Result<Amendment> {
        let binding = &*self.binding;
        let schema = map.map.schema().ok_or_else(|| Error::internal("a plain map is scored"))?;
        map.check_vectors(before, binding.score_inputs.iter().copied())?;
        let is_replaced = |at: usize| binding.fills(at) && !Mutant::JobKeepsLaterScores.is_on();
        let base = &map.without_later_scores(before, is_replaced, self.includes_decided)?;
        let void = void_columns(base, map, binding).filter(|void| scores.clone().all(|(at, _)| at != *void));
        let values: SmallVec<[_; 4]> = scores.clone().chain(void.map(|at| (at, Scalar::Null))).collect();
        let mut editor = Editor::new(schema, base.value())?;
        editor.set_all(&values)?;
        editor.mark(map.decisions_on(binding, before).map(|decider| decider.column));
        let value = editor.finish()?;
        let mut lineage = lineage_of_others(base, map, binding);
        let mut from = Lineage::scored(binding.id, binding.model.version, binding.revision);
        from.job = Some(self.job);
        lineage.push(if before.unscored() && !is_settled(binding, before) {
            // This score takes the place of the late one, which would have set the mark.
            map.mark_reasons(from, before.key(), &value)
        } else {
            let replaced = before.lineage().find(|replaced| binding.has_had(replaced.binding));
            Lineage { owed_reasons: replaced.and_then(|replaced| replaced.owed_reasons), ..from }
        });
        let lacks = |other: &Arc<Compiled>| other.id != binding.id && !is_settled(other, base);
        let unscored = base.unscored() && map.bindings.iter().any(lacks);
        Ok(Amendment::new(before, Record::new(&Parts { value: &value, unscored, lineage, ..before.parts() })))
    }

    /// Adds the reason why the model cannot take a row. None if the row has scores, which it keeps, is owed
    /// some, or has this reason already. The lineage names no job, so the row never counts as scored by it.
    pub(crate) fn refused(&self, map: &MapView, before: &Record, reason: &str) -> Option<Amendment> {
        let binding = &*self.binding;
        let row = RowRef::trusted(map.map.schema()?, before.value()).ok()?;
        let is_scored = before.lineage().any(|from| binding.has_had(from.binding) && !from.is_refused());
        if is_scored || !is_blank(binding, before, row) {
            return None;
        }
        let others = before.lineage().filter(|from| !binding.has_had(from.binding));
        let lineage = others.chain([Lineage::refused(binding.id, reason)]).collect();
        Amendment::new(before, Record::new(&Parts { lineage, ..before.parts() })).if_effective()
    }
}

/// A row that was written meanwhile takes the scores if their inputs are the same: frequent writes must not
/// starve the job.
impl Rebase for Scoring {
    fn rebase(&self, stale: &Amendment, latest: &Record, map: &MapView, _: Timestamp) -> Option<Amendment> {
        let is_scored = |row: &Record| row.is_scored_by(self.job, self.binding.id);
        let is_open = !is_scored(latest) && !map.is_pending(latest) && !self.keeps(map, latest);
        let is_written = latest.row_version() != stale.before.row_version();
        let schema = map.map.schema().filter(|_| is_open && is_written && is_scored(&stale.after))?;
        let rows = [&stale.before, &stale.after, latest].map(|row| RowRef::trusted(schema, row.value()));
        let [Ok(read), Ok(scored), Ok(written)] = rows else { return None };
        if self.binding.input_columns().any(|at| read.differs(&written, at)) {
            return None;
        }
        let scores = self.binding.outputs.iter().map(|output| (output.column, scored.value(output.column)));
        self.scored(map, latest, scores).ok()
    }

    fn needs_same_bindings(&self) -> bool {
        true
    }
}

/// The row's lineage under the map's other bindings. That of deleted ones is dropped, unless a decision rests
/// on it.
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

/// The score columns whose values lose their lineage when a job of this binding scores the row: those of its
/// former definitions, and those that another binding has taken over.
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
