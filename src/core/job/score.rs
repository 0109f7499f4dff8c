//! The stage of a scoring job, which runs the model of one *binding* on the stored rows of a map. A binding
//! ties a model to the map's columns, and normally scores each row as it is written (protocol rule 25).
//!
//! Clients keep writing while the job runs, and it must not overwrite them. So it submits its scores as
//! *amendments*: each has the row as it was read, and as it is to be. The primary stores an amendment if the
//! row is unchanged. If the row was written meanwhile, it carries the scores over where their inputs are the
//! same. The job reads the remaining rows again, and sweeps over them until none is left.
//!
//! A row's *lineage* records where each of its scores comes from, and names the job. So a pass (one attempt
//! at the stage) that starts over skips the rows that are done. If the model cannot take a row, the lineage
//! records a *rejection* instead.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`. A `Mutant` is a deliberate fault that only
//! the simulator can switch on.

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
    pass::{Target, condition_failed},
    retry::RETRY,
};
use crate::{
    binding::Compiled,
    filter::{RowFilter, read_scanned},
    partition::{Amendment, Barrier, JobWork, MapView, Rebase, WorkReply, is_blank, is_settled},
    store::{Lineage, Parts, Record},
};

/// Scores the matching rows of one partition, until either this job or a later write has scored each.
pub(super) async fn score(target: &Target<'_>) -> Result<JobPart> {
    let job = &target.pass.job;
    let Some(binding) = job.binding.and_then(|id| target.map.binding(id)) else {
        return Err(Error::conflict("the binding has changed"));
    };
    if let Some(schema) = target.map.map.schema() {
        binding.check_scores_stored_rows(schema)?;
    }
    let includes_decided = matches!(job.task, JobTask::Score { includes_decided: true, .. });
    let scoring = Arc::new(Scoring { job: job.id, binding: binding.clone(), includes_decided });
    let filter = RowFilter::compile_at(&target.map.map, job.condition.as_deref(), job.started_at)?;

    // Wait until the partition has the job's binding. All later writes are scored with this binding or a
    // newer one, so the job needs only the rows that are stored by then.
    target.barrier(Barrier::Definition).await?;

    let mut sweep = Sweep { target, scoring, filter, part: JobPart::new(target.partition) };
    let mut rows = target.rows()?;
    let mut backoff = RETRY;
    loop {
        let unfinished = sweep.run(rows).await?;
        if unfinished.is_empty() {
            return Ok(sweep.part);
        }
        target.pass.host.sleep(&mut backoff).await?;
        rows = sweep.reread(unfinished)?;
    }
}

/// The state of the job in one partition, across its sweeps over the rows.
struct Sweep<'a> {
    target: &'a Target<'a>,
    scoring: Arc<Scoring>,
    /// The job's `where` condition.
    filter: RowFilter,
    /// The report, with the rows that are counted so far.
    part: JobPart,
}

impl Sweep<'_> {
    /// Makes one sweep over `rows`. Returns the rows of the batches that were not stored in full.
    ///
    /// The batches are pipelined: each is scored while the one before it is replicated.
    async fn run(&mut self, rows: Vec<Record>) -> Result<Vec<Record>> {
        let target = self.target;
        let pass = self.target.pass;
        let mut rows = rows.into_iter();
        let mut unfinished = Vec::new();
        let mut in_flight = None;
        while rows.len() > 0 || in_flight.is_some() {
            // Score the next batch, and submit it without waiting for the reply.
            let model_rows = pass.retry(|| ready(pass.host.rows_per_batch(&self.scoring.binding))).await?;
            let max_rows = model_rows.min(pass.batch_rows());
            let batch = next_batch(&mut rows, max_rows, |row, steps| self.select(row, steps));
            let submitted = match batch.await {
                Ok(Some(batch)) => {
                    let (work, scored) = self.score(&batch).await?;
                    Some((target.submit(work), scored))
                }
                Ok(None) => None,
                Err(error) => {
                    self.part = condition_failed(self.part.clone(), error)?;
                    return Ok(Vec::new());
                }
            };

            // Wait for the previous batch. The reply counts the rows that were locked or outdated, but does
            // not name them. So if there are any, all rows of the batch are looked at again.
            if let Some((reply, scored)) = std::mem::replace(&mut in_flight, submitted) {
                match reply.await? {
                    WorkReply::Amended { locked: 0, obsolete: 0 } => {
                        self.part.tally.done += scored.len() as u64;
                    }
                    _ => unfinished.extend(scored),
                }
            }
        }
        Ok(unfinished)
    }

    /// Returns a row with its size if it needs scores. Otherwise counts it in the report, and returns `None`.
    fn select(&mut self, row: Record, steps: &StepBudget) -> Result<Option<(usize, Record)>> {
        let map = self.target.map;
        let tally = &mut self.part.tally;

        // A row with a later schema than this pass knows gives a transient error, so the pass starts over.
        if let Some(schema) = map.map.schema() {
            read_scanned(schema, &row)?;
        }

        // Three kinds of rows are left out: those that this job has scored, those that it does not select,
        // and those that keep their scores. It does not select a row with the status `pending`, which was
        // loaded as history and still lacks its features.
        if row.is_scored_by(self.scoring.job, self.scoring.binding.id) {
            tally.done += 1;
        } else if map.is_pending(&row) || !self.filter.matches(&row, steps)? {
            tally.passed += 1;
        } else if self.scoring.keeps_scores(map, &row) {
            tally.kept += 1;
        } else {
            return Ok(Some((row.size(), row)));
        }
        Ok(None)
    }

    /// Runs the model on a batch. Returns the work that stores its scores and rejections, and the rows that
    /// have got scores.
    async fn score(&mut self, batch: &[Record]) -> Result<(JobWork, Vec<Record>)> {
        let Target { pass, map, .. } = self.target;
        let scoring = &self.scoring;

        // A transient error is not the row's fault, and must not be stored as a rejection. The whole batch is
        // tried again.
        let attempt = || async {
            let results = pass.host.score(map, &scoring.binding, batch)?;
            for (_, scores) in &results {
                if let Err(error) = scores
                    && error.is_transient()
                {
                    return Err(error.clone());
                }
            }
            Ok(results)
        };
        let results = pass.retry(attempt).await?;

        let mut amendments = Vec::with_capacity(batch.len());
        let mut scored = Vec::with_capacity(batch.len());
        for (row, scores) in results {
            let amended = scores.and_then(|scores| {
                scoring.scored(map, &row, scores.iter().map(|score| (score.column, score.value.scalar())))
            });
            match amended {
                Ok(amendment) => {
                    amendments.push(amendment);
                    scored.push(row);
                }
                Err(error) => {
                    if let Some(rejection) = scoring.rejected(map, &row, &error.message) {
                        amendments.push(rejection);
                    }
                    self.part.count::<()>(row.key(), Err(error));
                }
            }
        }
        Ok((JobWork::Amend(scoring.clone(), amendments.into()), scored))
    }

    /// Reads rows again for the next sweep. Those that were removed, or scored by a later write, are counted
    /// and left out.
    fn reread(&mut self, rows: Vec<Record>) -> Result<Vec<Record>> {
        let binding = &self.scoring.binding;
        let is_current = |lineage: Lineage<'_>| {
            lineage.binding == binding.id && lineage.model_version == binding.model.version
        };

        let mut remaining = Vec::new();
        for before in rows {
            let Some(row) = self.target.reader.read(binding.map, before.key(), || self.target.now_us())?
            else {
                self.part.tally.passed += 1;
                continue;
            };

            // Only a write changes the version. A row that this job has scored keeps it, and the next sweep
            // counts that row.
            let is_rewritten = row.row_version() != before.row_version();
            if is_rewritten && row.lineage().any(is_current) {
                self.part.tally.done += 1;
            } else {
                remaining.push(row);
            }
        }
        Ok(remaining)
    }
}

/// Makes the amendments of one scoring job.
#[derive(Debug)]
pub(crate) struct Scoring {
    pub(crate) job: JobId,
    pub(crate) binding: Arc<Compiled>,
    /// Whether the job also replaces the scores on which a row's decision rests.
    pub(crate) includes_decided: bool,
}

impl Scoring {
    /// Whether a row keeps its scores, because a decision rests on them or windows count them.
    fn keeps_scores(&self, map: &MapView, row: &Record) -> bool {
        !self.includes_decided && map.has_fixed_scores(&self.binding, row)
    }

    /// Returns the amendment that stores scores, each given with its column, in a row. The row's version and
    /// expiry stay.
    ///
    /// In a chain of models, a *later* score is one that was computed from the scores of this binding. The
    /// row's later scores are voided, and are pending again (protocol rule 102).
    pub(crate) fn scored<'a>(
        &self,
        map: &MapView,
        before: &Record,
        scores: impl Iterator<Item = (usize, Scalar<'a>)> + Clone,
    ) -> Result<Amendment> {
        let binding = &*self.binding;
        let schema = map.map.schema().ok_or_else(|| Error::internal("a plain map is scored"))?;
        map.check_vectors(before, binding.score_inputs.iter().copied())?;

        // Void the later scores.
        let is_replaced = |column: usize| binding.fills(column) && !Mutant::JobKeepsLaterScores.is_on();
        let base = &map.without_later_scores(before, is_replaced, self.includes_decided)?;

        // Write the scores, and clear the other score columns that no lineage would account for. A decision
        // that rests on the old scores stays, but is marked as stale.
        let nulls = void_columns(base, map, binding)
            .filter(|void| scores.clone().all(|(column, _)| column != *void))
            .map(|column| (column, Scalar::Null));
        let values: SmallVec<_, 4> = scores.clone().chain(nulls).collect();
        let mut editor = Editor::new(schema, base.value())?;
        editor.set_all(&values)?;
        editor.mark(map.decisions_on(binding, before).map(|decider| decider.column));
        let value = editor.finish()?;

        let mut incidents = Vec::new();
        let computed =
            map.with_computed_from_scores(before.key(), &value, |incident| incidents.push(incident));
        let value = computed.unwrap_or(value);

        // Record where the new score comes from, and whether the row is owed reasons for it: the features
        // that have moved the score most, which are stored later.
        let mut lineage = lineage_of_others(base, map, binding);
        let mut own = Lineage::scored(binding.id, binding.model.version, binding.revision);
        own.job = Some(self.job);
        own.is_late = true;
        if before.unscored() && !is_settled(binding, before) {
            // This score takes the place of a pending one, which would have decided whether reasons are owed.
            own.owed_reasons = map.owed_reasons(&own, before.key(), &value);
        } else if let Some(replaced) = before.lineage().find(|old| binding.has_had(old.binding)) {
            own.owed_reasons = replaced.owed_reasons;
        }
        lineage.push(own);

        // The row stays unscored only while it waits for the score of another binding.
        let is_awaited = |other: &Arc<Compiled>| other.id != binding.id && !is_settled(other, base);
        let unscored = base.unscored() && map.bindings.iter().any(is_awaited);
        let after = Record::new(&Parts { value: &value, unscored, lineage, ..before.parts() });
        Ok(Amendment { incidents, ..Amendment::new(before, after) })
    }

    /// Returns the amendment that records, in a row's lineage, why the model cannot take the row.
    ///
    /// Returns `None` if the row has scores of the binding, which it keeps; if it has a pending score; or if
    /// it has this reason already. The lineage names no job, so the row never counts as scored by this one.
    pub(crate) fn rejected(&self, map: &MapView, before: &Record, reason: &str) -> Option<Amendment> {
        let binding = &*self.binding;
        let row = RowRef::trusted(map.map.schema()?, before.value()).ok()?;
        let is_scored = before.lineage().any(|old| binding.has_had(old.binding) && !old.is_rejected());
        if is_scored || !is_blank(binding, before, row) {
            return None;
        }

        let others = before.lineage().filter(|old| !binding.has_had(old.binding));
        let lineage = others.chain([Lineage::rejected(binding.id, reason)]).collect();
        Amendment::new(before, Record::new(&Parts { lineage, ..before.parts() })).if_effective()
    }
}

/// A row that was written while the job scored it still takes the scores, if their inputs are the same.
/// Otherwise a row that is written all the time would keep the job from ever finishing.
impl Rebase for Scoring {
    fn is_archived(&self) -> bool {
        true
    }

    fn rebase(&self, stale: &Amendment, latest: &Record, map: &MapView, _: Timestamp) -> Option<Amendment> {
        let is_scored = |row: &Record| row.is_scored_by(self.job, self.binding.id);
        if is_scored(latest) || map.is_pending(latest) || self.keeps_scores(map, latest) {
            return None;
        }

        // Scores are carried over a write only, and a rejection has none to carry over. After any other
        // change, the job reads the row again.
        let is_rewritten = latest.row_version() != stale.before.row_version();
        if !is_rewritten || !is_scored(&stale.after) {
            return None;
        }

        let schema = map.map.schema()?;
        let read = RowRef::trusted(schema, stale.before.value()).ok()?;
        let scored = RowRef::trusted(schema, stale.after.value()).ok()?;
        let written = RowRef::trusted(schema, latest.value()).ok()?;
        if self.binding.input_columns().any(|column| read.differs(&written, column)) {
            return None;
        }

        let scores = self.binding.outputs.iter().map(|output| (output.column, scored.value(output.column)));
        self.scored(map, latest, scores).ok()
    }

    fn needs_same_bindings(&self) -> bool {
        true
    }
}

/// The entries of a row's lineage that stay when `binding` scores the row: those of the map's other bindings.
fn lineage_of_others<'a>(record: &'a Record, map: &MapView, binding: &Compiled) -> SmallVec<Lineage<'a>, 2> {
    record
        .lineage()
        .filter(|lineage| match map.owner(lineage.binding) {
            Some(owner) => owner.id != binding.id,
            // The lineage of a deleted binding is dropped, unless a decision rests on its score, or it
            // tells windows not to count that score.
            None => lineage.is_decisive || (lineage.is_late && map.has_feedback()),
        })
        .collect()
}

/// The score columns whose values lose their lineage when a job of this binding scores the row. They are the
/// columns of the binding and of its former definitions, and those that another binding has taken over
/// without having scored the row. A score that windows count is never among them.
fn void_columns<'a>(
    record: &'a Record,
    map: &'a MapView,
    binding: &'a Compiled,
) -> impl Iterator<Item = usize> + 'a {
    let mut kept = SmallVec::<usize, 4>::new();
    for lineage in lineage_of_others(record, map, binding) {
        if let Some(owner) = map.owner(lineage.binding) {
            kept.extend(owner.columns_under(lineage.binding));
        }
    }

    let replaced = record.lineage().flat_map(|lineage| binding.columns_under(lineage.binding));
    let bound = map.bindings.iter().flat_map(|other| other.columns_under(other.id));
    replaced
        .chain(bound)
        .filter(move |column| !kept.contains(column) && !map.is_counted_score(record, *column))
}
