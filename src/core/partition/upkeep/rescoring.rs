//! Asynchronous scoring: computes the missing scores of stored rows, and adds them in score-only entries.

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
        messages::effect::{Effect, ScoreTask},
        replica::entry::Change,
        scores::{
            kept::is_settled,
            requests::{Requester, RowKey, ScoreSet, Ticket},
        },
        view::{MapView, View},
    },
    store::{Lineage, Parts, Record},
};

/// Without this limit, the whole backlog of a deleted binding would be rewritten in one tick.
const MAX_ROWS_AT_ONCE: usize = 256;

/// The value of a stored row, which a request shares instead of copying it.
struct Value(Record);

impl AsRef<[u8]> for Value {
    fn as_ref(&self) -> &[u8] {
        self.0.value()
    }
}

/// Works on the rescore queue.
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
            match self.unscored(&row, row_version).and_then(|record| self.request(&row, &record, effects)) {
                Some(scores) => self.log.maintenance.rescoring.requested(&row, scores),
                None => drop(self.log.maintenance.rescoring.remove(&row)),
            }
        }
    }

    /// The row, if this version of it is current and still lacks scores.
    fn unscored(&self, (map, key): &RowKey, row_version: RowVersion) -> Option<Record> {
        let record = self.log.latest_by_key(*map, key.packed())?;
        let is_same = record.row_version() == row_version && record.unscored();
        (is_same || Mutant::ScoresAnotherRow.is_on()).then_some(record)
    }

    /// Requests the scores that a row lacks. Returns `None` if it lacks none.
    fn request(&mut self, row: &RowKey, record: &Record, effects: &mut Vec<Effect>) -> Option<ScoreSet> {
        let map = self.view.maps.get(&row.0)?.clone();
        let canary = map.canary_for(&row.1, record.value(), self.log.env.me);
        let serving = canary.filter(|_| !map.has_stable_refusal(record.lineage())).unwrap_or(&map);
        let mut scores = owed_scores(&map, serving, record);
        self.request_stage(row, record, &mut scores, effects);
        if scores.is_complete() {
            // No model has to run: the binding whose score was missing has been deleted, or its input is
            // outdated.
            self.add_scores(row, record, scores, effects);
            return None;
        }
        Some(scores)
    }

    /// Requests the next stage of a row's scores, if there is one (rule 102).
    fn request_stage(
        &mut self,
        row: &RowKey,
        record: &Record,
        scores: &mut ScoreSet,
        effects: &mut Vec<Effect>,
    ) {
        let Some(map) = self.view.maps.get(&row.0).filter(|_| scores.next_stage().next().is_some()) else {
            return;
        };
        let mut value = Draft::Shared(Bytes::from_owner(Value(record.clone())));
        if scores.lineage().next().is_some() {
            scores.fill_row_or_refuse(map, &mut value, &[]);
        }
        scores.request_stage(|binding| {
            let ticket = self.log.score_requests.issue(Requester::StoredRow(row.clone()));
            effects.push(Effect::Score(ScoreTask {
                ticket,
                binding: binding.clone(),
                map: map.candidate_view_of(binding).unwrap_or(map).clone(),
                key: row.1.clone(),
                row: value.share(),
                is_awaited: false,
                // The write itself has requested the scores of `sync` bindings.
                is_live: binding.mode == Mode::Async && self.log.maintenance.rescoring.is_live(row),
            }));
            ticket
        });
    }

    /// Takes the result of one score request of a stored row.
    pub(crate) fn handle_result(
        &mut self,
        row: &RowKey,
        ticket: Ticket,
        result: Result<Scores, Error>,
        effects: &mut Vec<Effect>,
    ) {
        let view = self.view;
        let now_us = self.log.env.now.mono_us;
        let Some(map) = view.maps.get(&row.0) else { return };
        let Some(record) = self.log.latest_by_key(row.0, row.1.packed()) else { return };
        let Some(mut scores) = self.log.maintenance.rescoring.scores_mut(row).map(mem::take) else { return };
        match result {
            // The row starts again under the stable view (rule 80).
            result if map.is_candidate_failure(&scores, ticket, &result) => {
                self.log.score_requests.cancel(&mem::replace(&mut scores, owed_scores(map, map, &record)));
                self.log.maintenance.rescoring.end_live(row);
            }
            Err(error) if !error.is_transient() => scores.refuse(ticket, &error),
            result => scores.resolve(ticket, result.ok()),
        }
        if scores.is_complete() {
            self.request_stage(row, &record, &mut scores, effects);
        }
        let queue = &mut self.log.maintenance.rescoring;
        if !scores.is_complete() {
            return queue.requested(row, scores);
        }
        let failed = scores.missing().next().is_some();
        let Some(row_version) = queue.answered(row, failed, now_us) else { return };
        if let Some(record) = self.unscored(row, row_version)
            && scores.lineage().next().is_some()
        {
            self.add_scores(row, &record, scores, effects);
        }
    }

    /// Appends a score-only entry: the row version stays, and no binding runs (rule 10).
    fn add_scores(&mut self, row: &RowKey, record: &Record, mut scores: ScoreSet, effects: &mut Vec<Effect>) {
        let Some(map) = self.view.maps.get(&row.0) else { return };
        let is_replaced = |at: usize| scores.computed().any(|(binding, _)| binding.fills(at));
        // A row that is too long for this cannot take the scores either.
        let base = map.without_later_scores(record, is_replaced, false).unwrap_or_else(|_| record.clone());
        let mut value = Draft::from(base.value().to_vec());
        scores.fill_row_or_refuse(map, &mut value, &[]);
        if Mutant::LateScoreDecides.is_on() {
            let _ = map.decide(map.deciders.iter(), row.1.payload(), &mut value);
        }
        let owner = |from: Lineage<'_>| map.owner(from.binding).map_or(from.binding, |owner| owner.id);
        let kept = base.lineage().filter(|kept| scores.lineage().all(|added| owner(added) != owner(*kept)));
        let lineage = kept.chain(scores.marked_lineage(map, record.key(), &value)).collect();
        let unscored = scores.missing().next().is_some();
        let row_version = if Mutant::ScoreChangesVersion.is_on() {
            RowVersion(self.log.next_seq().0)
        } else {
            record.row_version()
        };
        let new = Record::new(&Parts { value: &value, row_version, lineage, unscored, ..record.parts() });
        self.log.append(NewEntry::of(Change::Scored { map: row.0, old: record.clone(), new }), effects);
    }
}

/// The scores that a row lacks, and the later ones that depend on them, under the view `map` that serves it.
fn owed_scores(stable: &MapView, map: &MapView, record: &Record) -> ScoreSet {
    let is_lacking =
        |at: usize| map.bindings.iter().any(|binding| binding.fills(at) && !is_settled(binding, record));
    let later = map.dependents(record, is_lacking);
    let owed = SmallVec::<[_; 2]>::from_iter(map.bindings.iter().filter(|binding| {
        !is_settled(binding, record)
            || (later.iter().any(|it| it.id == binding.id) && !map.is_behind_decision(binding, record))
    }));
    let mut scores = ScoreSet::of(owed.iter().copied());
    for binding in &owed {
        let stored = binding.score_inputs.iter().copied().filter(|at| !owed.iter().any(|it| it.fills(*at)));
        if let Err(error) = stable.check_vectors(record, stored) {
            scores.refuse_unasked(binding.id, &error);
        }
    }
    scores
}
