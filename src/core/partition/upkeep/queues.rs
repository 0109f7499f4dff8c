//! Background work on stored rows: scores and reasons that are missing, rows that expire, entities that are idle, events that
//! are not delivered.
//!
//! The queues follow from the rows themselves, so they are not replicated: a new primary rebuilds them (rule
//! 23).

use embergrid_base::{
    mutant::Mutant,
    types::{Key, MapId, Timestamp},
};

use super::{
    expiry_queue::{Due, ExpiryQueue},
    idle_entities::Sweeps,
    idle_rows::IdleRows,
    reasons_queue::ReasonsQueue,
    rescore_queue::RescoreQueue,
};
use crate::{
    partition::{
        Change,
        delivery::{in_flight::InFlight, inbox::Inbox, outbox::Outbox},
        jobs::journal::Journals,
        replica::{env::ReplicaEnv, state::ReplicaState},
        scores::requests::ScoreSet,
    },
    store::{Record, Writer},
};

/// The queues of rows that the primary has to come back to.
#[derive(Debug)]
pub(crate) struct Maintenance {
    pub(crate) rescoring: RescoreQueue,
    pub(crate) reasons: ReasonsQueue,
    pub(crate) expiry: ExpiryQueue,
    pub(crate) idle_rows: IdleRows,
    pub(crate) sweeps: Sweeps,
    pub(crate) journals: Journals,
    pub(crate) outbox: Outbox,
    pub(crate) inbox: Inbox,
    pub(crate) in_flight: InFlight,
}

impl Maintenance {
    /// Fills the queues from the committed rows.
    pub(crate) fn rebuild(state: &ReplicaState, env: &ReplicaEnv) -> Self {
        let now_us = env.now.mono_us;
        let mut queues = Maintenance {
            rescoring: RescoreQueue::new(env.limits.rescoring),
            reasons: ReasonsQueue::default(),
            expiry: ExpiryQueue::default(),
            idle_rows: IdleRows::default(),
            sweeps: Sweeps::default(),
            journals: Journals::default(),
            outbox: Outbox::rebuild(&state.store, env),
            inbox: Inbox::default(),
            in_flight: InFlight::default(),
        };
        for (map, definition) in &state.window_states.definitions {
            queues.sweeps.begin(*map, definition, env);
        }
        state.store.for_each(|map, record| {
            if !Mutant::ForgetsOwedReasons.is_on() {
                queues.reasons.note(map, None, Some(record), now_us);
            }
            if !record.unscored() && record.expires_at().is_none() {
                return;
            }
            let Some(key) = key_of(record) else { return };
            if let Some(at) = record.expires_at().filter(|_| !Mutant::ForgetsExpiry.is_on()) {
                queues.expiry.push(Due { at, map, key: key.clone() }, |_| true);
            }
            if record.unscored() && !Mutant::ForgetsDebts.is_on() {
                queues.rescoring.enqueue((map, key), record.row_version(), now_us);
            }
        });
        queues
    }

    /// Updates the rescore queue for a change that was appended to the log. Returns the score requests that
    /// it makes obsolete.
    pub(crate) fn note_missing_scores(&mut self, change: &Change, now_us: u64) -> Option<ScoreSet> {
        let (map, old, new) = change.row()?;
        let unscored = new.filter(|new| new.unscored());
        if unscored.is_none() && self.rescoring.is_empty() {
            return None;
        }
        let row = (map, new.or(old).and_then(key_of)?);
        match (change, unscored) {
            // The row version stays, and with it the requests that are under way.
            (Change::Ttl { .. }, _) => None,
            // So does the backoff when some of the scores come, but not when a job changes what the others are computed from.
            (Change::Scored { old, .. }, Some(new)) if gains_late_scores(old, new) => None,
            (Change::Put { .. }, _)
                if Mutant::ScoresAnotherRow.is_on() && self.rescoring.scores_mut(&row).is_some() =>
            {
                None
            }
            (_, Some(new)) => self.rescoring.enqueue(row, new.row_version(), now_us),
            (_, None) => self.rescoring.remove(&row),
        }
    }

    /// Updates the expiry queue for the row that a committed change is about to replace.
    pub(crate) fn note_replaced(&mut self, change: &Change) {
        if change.row().and_then(|(_, old, _)| old?.expires_at()).is_some() {
            self.expiry.forget_one();
        }
    }

    /// Updates the expiry queue for a change that was applied.
    pub(crate) fn note_expiry(&mut self, change: &Change, store: &Writer) {
        if let Change::Catalog(catalog) = change
            && !catalog.dropped.is_empty()
        {
            self.expiry.keep_maps(|map| !catalog.drops(map));
        }
        if let Some((map, _, Some(new))) = change.row()
            && let Some(at) = new.expires_at()
            && let Some(key) = key_of(new)
        {
            self.expiry
                .push(Due { at, map, key }, |due| expires_at(store, due.map, &due.key) == Some(due.at));
        }
    }
}

/// Whether a row has got further scores, and none from a job.
fn gains_late_scores(old: &Record, new: &Record) -> bool {
    let by_jobs = |record: &Record| record.lineage().filter(|from| from.job.is_some()).count();
    new.lineage().len() > old.lineage().len() && by_jobs(new) == by_jobs(old)
}

/// A stored record's key. Records are only made of keys.
fn key_of(record: &Record) -> Option<Key> {
    Key::from_packed(record.key()).ok()
}

fn expires_at(store: &Writer, map: MapId, key: &Key) -> Option<Timestamp> {
    store.find(map, store.hash(key.packed()), key.packed())?.expires_at()
}
