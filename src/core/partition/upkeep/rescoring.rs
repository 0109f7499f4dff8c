//! Late scoring: computes the scores that stored rows are still owed (protocol rules 10 and 23).
//!
//! A *binding* scores the rows of a map with a model. A row is stored without a score if the binding is
//! asynchronous, or if the model has missed its deadline. The row then carries a flag, and enters the
//! primary's rescore queue. [`Rescoring::request_due`] requests its scores from the node, and
//! [`Rescoring::handle_result`] collects them. When all have been answered, one log entry adds them to the
//! row.
//!
//! The row is not locked meanwhile. A write that replaces it cancels its requests, and scores are added only
//! to the row version that they were computed from.
//!
//! Two things complicate this:
//! - In a chain of models, a *later* binding reads the score of an *earlier* one. So scores are requested in
//!   *stages*, and a new earlier score replaces the later ones (rule 102).
//! - During a rollout, a *canary* assigns some rows to the candidate revision of a binding. They are scored
//!   under the candidate's *view* (compiled definition) of the map instead of the *stable* one (rule 80).
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`. A `Mutant` is a deliberate fault that only
//! the simulator can switch on.

use std::mem;

use bytes::Bytes;
use embergrid_api::resource::binding::Mode;
use embergrid_base::mutant::Mutant;
use embergrid_types::{Error, RowVersion};
use smallvec::SmallVec;

use crate::{
    binding::Scores,
    partition::{
        commit::log_writer::{LogWriter, NewEntry},
        draft::Draft,
        messages::effect::{Effect, ScoreTask, ScoreWaiter},
        replica::entry::Change,
        scores::{
            kept::is_settled,
            requests::{Requester, RowKey, ScoreSet, Ticket},
        },
        view::{MapView, View},
    },
    store::{Lineage, Parts, Record},
};

/// The most rows that one call takes from the queue. Without this limit, the whole backlog of a deleted
/// binding, which needs no requests, would be rewritten in one tick.
const MAX_ROWS_AT_ONCE: usize = 256;

/// The value of a stored row, which a request shares instead of copying it.
struct Value(Record);

impl AsRef<[u8]> for Value {
    fn as_ref(&self) -> &[u8] {
        self.0.value()
    }
}

/// The parts of a primary that work on the rescore queue.
pub(crate) struct Rescoring<'a> {
    pub(crate) log: LogWriter<'a>,
    pub(crate) view: &'a View,
}

impl Rescoring<'_> {
    /// Requests the scores that are due, for a limited number of rows at a time.
    pub(crate) fn request_due(&mut self, effects: &mut Vec<Effect>) {
        let now_us = self.log.env.now.mono_us;
        for _ in 0..MAX_ROWS_AT_ONCE {
            let Some((row, row_version)) = self.log.maintenance.rescoring.next(now_us) else { break };
            if let Some(record) = self.unscored(&row, row_version)
                && let Some(scores) = self.request(&row, &record, effects)
            {
                self.log.maintenance.rescoring.requested(&row, scores);
            } else {
                self.log.maintenance.rescoring.remove(&row);
            }
        }
    }

    /// The row, if this version of it is the latest and still lacks scores.
    fn unscored(&self, (map, key): &RowKey, row_version: RowVersion) -> Option<Record> {
        let record = self.log.latest_by_key(*map, key.packed())?;
        let is_same = record.row_version() == row_version && record.unscored();
        (is_same || Mutant::ScoresAnotherRow.is_on()).then_some(record)
    }

    /// Requests the first stage of the scores that a row lacks. Returns `None` if there is nothing to wait
    /// for.
    fn request(&mut self, row: &RowKey, record: &Record, effects: &mut Vec<Effect>) -> Option<ScoreSet> {
        let (map_id, key) = row;
        let stable = self.view.maps.get(map_id)?.clone();

        // A row that the stable revision has rejected stays with it. The candidate's view would drop the
        // rejection.
        let serving = match stable.canary_for(key, record.value(), self.log.env.me) {
            Some(canary) if !stable.has_stable_rejection(record.lineage()) => canary,
            _ => &stable,
        };
        let mut scores = owed_scores(&stable, serving, record);
        self.request_stage(row, record, &mut scores, effects);

        // No model has to run if the binding whose score was missing has been deleted, or if its input is
        // outdated. The row still needs an entry that clears its flag.
        if scores.is_complete() {
            self.add_scores(row, record, scores, effects);
            return None;
        }
        Some(scores)
    }

    /// Requests the next stage of a row's scores, if there is one.
    fn request_stage(
        &mut self,
        row: &RowKey,
        record: &Record,
        scores: &mut ScoreSet,
        effects: &mut Vec<Effect>,
    ) {
        let (map_id, key) = row;
        let Some(map) = self.view.maps.get(map_id) else { return };
        if scores.next_stage().next().is_none() {
            return;
        }

        // The models of this stage get the row with the results of the earlier stages. The set has a lineage
        // entry for each result, so it has none in the first stage.
        let mut value = Draft::Shared(Bytes::from_owner(Value(record.clone())));
        if scores.lineage().next().is_some() {
            scores.fill_row_or_reject(map, &mut value, &[]);
        }

        scores.request_stage(|binding| {
            let ticket = self.log.score_requests.issue(Requester::StoredRow(row.clone()));
            effects.push(Effect::Score(ScoreTask {
                ticket,
                binding: binding.clone(),
                map: map.candidate_view_of(binding).unwrap_or(map).clone(),
                key: key.clone(),
                row: value.share(),
                waiter: ScoreWaiter::Nobody,
                // Monitoring samples live requests. For a `sync` binding, the write itself has made the live
                // one.
                counts_for_drift: binding.mode == Mode::Async && self.log.maintenance.rescoring.is_live(row),
            }));
            ticket
        });
    }

    /// Handles the result of one score request of a stored row.
    pub(crate) fn handle_result(
        &mut self,
        row: &RowKey,
        ticket: Ticket,
        result: Result<Scores, Error>,
        effects: &mut Vec<Effect>,
    ) {
        let (map_id, key) = row;
        let view = self.view;
        let now_us = self.log.env.now.mono_us;
        let Some(map) = view.maps.get(map_id) else { return };
        let Some(record) = self.log.latest_by_key(*map_id, key.packed()) else { return };
        let Some(mut scores) = self.log.maintenance.rescoring.scores_mut(row).map(mem::take) else { return };

        if map.is_candidate_failure(&scores, ticket, &result) {
            // The row starts again under the stable view (rule 80).
            self.log.score_requests.cancel(&scores);
            scores = owed_scores(map, map, &record);
            self.log.maintenance.rescoring.end_live(row);
        } else {
            // A permanent error is stored in the row as a rejection. After a transient one the score stays
            // missing.
            match result {
                Ok(computed) => scores.resolve(ticket, Some(computed)),
                Err(error) if error.is_transient() => scores.resolve(ticket, None),
                Err(error) => scores.reject(ticket, &error),
            }
        }

        // The last answer of a stage begins the next. While any request is in flight, the scores go back into
        // the queue.
        if scores.is_complete() {
            self.request_stage(row, &record, &mut scores, effects);
        }
        let queue = &mut self.log.maintenance.rescoring;
        if !scores.is_complete() {
            queue.requested(row, scores);
            return;
        }

        // The attempt is over. The results so far are stored, and the queue retries the missing scores after
        // a backoff.
        let failed = scores.missing().next().is_some();
        let Some(row_version) = queue.answered(row, failed, now_us) else { return };
        if let Some(record) = self.unscored(row, row_version)
            && scores.lineage().next().is_some()
        {
            self.add_scores(row, &record, scores, effects);
        }
    }

    /// Appends the entry that adds scores and rejections to a row. The row keeps its version and its
    /// decisions, and the entry triggers no binding (rule 10).
    fn add_scores(&mut self, row: &RowKey, record: &Record, mut scores: ScoreSet, effects: &mut Vec<Effect>) {
        let (map_id, key) = row;
        let Some(map) = self.view.maps.get(map_id) else { return };

        // The stored scores that were computed from a replaced one are removed, except (`false`) those that a
        // decision rests on. That fails only for a row that is too long, and such a row cannot take the new
        // scores either.
        let is_replaced = |column: usize| scores.computed().any(|(binding, _)| binding.fills(column));
        let base = map.without_later_scores(record, is_replaced, false).unwrap_or_else(|_| record.clone());

        let mut value = Draft::from(base.value().to_vec());
        scores.fill_row_or_reject(map, &mut value, &[]);
        let report = |incident| effects.push(Effect::Incident(map.map.clone(), incident));
        if let Some(computed) = map.with_computed_from_scores(record.key(), &value, report) {
            value = computed.into();
        }
        if Mutant::LateScoreDecides.is_on() {
            let _ = map.decide(map.deciders.iter(), key.payload(), &mut value);
        }

        // The lineage records which binding each score comes from. A new entry replaces that of the same
        // binding, even if a former definition of the binding has left it under another id.
        let owner = |entry: Lineage<'_>| map.owner(entry.binding).map_or(entry.binding, |owner| owner.id);
        let kept = base.lineage().filter(|kept| scores.lineage().all(|added| owner(added) != owner(*kept)));
        let added = scores.lineage().map(|entry| {
            let owed_reasons = map.owed_reasons(&entry, record.key(), &value);
            Lineage { owed_reasons, is_late: true, ..entry }
        });
        let lineage = kept.chain(added).collect();

        let unscored = scores.missing().next().is_some();
        let row_version = if Mutant::ScoreChangesVersion.is_on() {
            RowVersion(self.log.next_seq().0)
        } else {
            record.row_version()
        };
        let new = Record::new(&Parts { value: &value, row_version, lineage, unscored, ..record.parts() });
        self.log.append(NewEntry::of(Change::Scored { map: *map_id, old: record.clone(), new }), effects);
    }
}

/// The scores that a row is owed under the view `serving`, which is the `stable` view of its map or that of
/// the candidate. None of them is requested yet.
fn owed_scores(stable: &MapView, serving: &MapView, record: &Record) -> ScoreSet {
    // The row is owed the scores that it lacks, and the later ones that depend on them. But a later score
    // stays if a decision rests on it, or windows count it.
    let is_lacking = |column: usize| {
        serving.bindings.iter().any(|binding| binding.fills(column) && !is_settled(binding, record))
    };
    let dependents = serving.dependents(record, is_lacking);
    let mut owed = SmallVec::<_, 2>::new();
    for binding in &serving.bindings {
        let is_dependent = dependents.iter().any(|dependent| dependent.id == binding.id);
        if !is_settled(binding, record) || (is_dependent && !serving.has_fixed_scores(binding, record)) {
            owed.push(binding);
        }
    }

    // An owed binding may also read earlier scores that are not computed again. If one of these is a vector
    // of another model version, the binding is rejected without a request.
    let mut scores = ScoreSet::of(owed.iter().copied());
    let is_stored = |column: &usize| !owed.iter().any(|binding| binding.fills(*column));
    for binding in &owed {
        let stored_inputs = binding.score_inputs.iter().copied().filter(is_stored);
        if let Err(error) = stable.check_vectors(record, stored_inputs) {
            scores.reject_unasked(binding.id, &error);
        }
    }
    scores
}
