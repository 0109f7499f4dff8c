//! Redaction of kept answers at a purge (rule 96).
//!
//! An answer loses all data that the store does not have, except the scores and decisions of a row that still
//! exists. The answer itself stays, so a retry is never executed again.

use embergrid_base::mutant::Mutant;
use embergrid_catalog::Purge;
use embergrid_types::Error;

use super::{KeptAnswer, Session, Sessions};
use crate::{
    partition::{
        replica::entry::Answer,
        request::{Op, Outcome},
        scores::erased::only_scores,
    },
    store::{Record, Writer},
};

const REFUSED: &str = "the request was refused before, and an erasure has purged the reason";
const APPLIED: &str = "the request was applied before, and an erasure has purged its answer";
const NOT_APPLIED: &str =
    "the request was answered before without a change, and an erasure has purged its answer";

impl Sessions {
    /// Redacts the answers that a purge covers. It is idempotent.
    pub(crate) fn purge(&mut self, purge: &Purge, store: &Writer) {
        if Mutant::PurgeKeepsAnswers.is_on() {
            return;
        }
        let redact = |session: &mut Session| {
            let covered = session.answers.iter_mut().filter(|kept| purge.covers(kept.map, kept.view));
            covered.for_each(|kept| kept.redact(purge, store));
            session.bytes = session.answers.iter().map(KeptAnswer::size).sum();
        };
        self.open.by_id.values_mut().for_each(redact);
        self.keys.records.by_id.values_mut().for_each(|session| self.keys.usage.track(session, redact));
        for records in [&mut self.open, &mut self.keys.records] {
            records.bytes = records.by_id.values().map(|session| session.bytes).sum();
        }
    }
}

impl KeptAnswer {
    /// The answer to a retry. An update returns its whole row, so the scores alone cannot answer it.
    pub(crate) fn repeat(&self, op: &Op) -> Answer {
        match &self.answer {
            Ok(outcome) if matches!(op, Op::Update(_)) && outcome.has_only_scores() => {
                Err(self.purged(outcome).into())
            }
            answer => answer.clone(),
        }
    }

    fn redact(&mut self, purge: &Purge, store: &Writer) {
        self.answer = match &self.answer {
            Ok(outcome) => self.redacted(outcome, purge, store).ok_or_else(|| self.purged(outcome).into()),
            Err(error) if [APPLIED, NOT_APPLIED].contains(&&*error.message) => return,
            // The text of a refusal may quote a key or a value.
            Err(error) => Err(Error::new(error.class, REFUSED).into()),
        };
    }

    /// The outcome with its rows as they are stored now, or with the scores of a row that was written since.
    /// `None` if a row is gone, or if it has the result of a processor.
    fn redacted(&self, outcome: &Outcome, purge: &Purge, store: &Writer) -> Option<Outcome> {
        let stored = |row: &Record| store.find(self.map?, store.hash(row.key()), row.key());
        let mut outcome = outcome.clone();
        // The client of a key expects that a replaced row may be omitted (rule 85).
        if self.map.is_some() && outcome.applied && outcome.version.is_some() {
            outcome.old_omitted |= outcome.old.take().is_some();
        }
        if let Some(old) = &mut outcome.old {
            *old = stored(old).filter(|now| now.row_version() == old.row_version())?;
        }
        if let Some(row) = &mut outcome.record {
            *row = match stored(row)? {
                now if now.row_version() == row.row_version() => now,
                _ => only_scores(purge.schema(self.map?)?, row).ok()?,
            };
        }
        outcome.value.is_none().then_some(outcome)
    }

    /// The error that replaces an outcome. A session takes `deadline` as final, as after an eviction. The
    /// client of a key would repeat the request until the key has expired, and so have it executed again.
    fn purged(&self, outcome: &Outcome) -> Error {
        let message = if outcome.applied { APPLIED } else { NOT_APPLIED };
        let error = if self.map.is_some() { Error::invalid(message) } else { Error::deadline(message) };
        error.hint("do not repeat it: read the row instead")
    }
}
