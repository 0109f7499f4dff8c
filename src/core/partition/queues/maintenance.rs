//! Background work on stored rows: scores and reasons that are missing, rows that expire, entities that are
//! idle, events that are not delivered.
//!
//! The queues follow from the rows themselves, so they are not replicated: a new primary refills them while
//! it serves (rules 23 and 24).

use embergrid_base::mutant::Mutant;
use embergrid_types::{Key, Timestamp};

use super::{
    entity_sweeps::Sweeps,
    expiry_queue::{Due, ExpiryQueue},
    incomplete_rows::IncompleteRows,
    journal::Journals,
    reasons_queue::ReasonsQueue,
    rescore_queue::RescoreQueue,
    row_sweeps::IdleRows,
};
use crate::{
    partition::{
        delivery::{in_flight::InFlight, inbox::Inbox, outbox::Outbox},
        replica::{entry::Change, state::ReplicaState},
        replication::env::ReplicaEnv,
        scores::requests::ScoreSet,
    },
    store::{Record, Writer},
};

/// The queues of rows that the primary has to come back to.
#[derive(Debug)]
pub(crate) struct Maintenance {
    pub(crate) rescoring: RescoreQueue,
    pub(crate) reasons: ReasonsQueue,
    pub(crate) incomplete_rows: IncompleteRows,
    pub(crate) expiry: ExpiryQueue,
    pub(crate) idle_rows: IdleRows,
    pub(crate) sweeps: Sweeps,
    pub(crate) journals: Journals,
    pub(crate) outbox: Outbox,
    pub(crate) inbox: Inbox,
    pub(crate) in_flight: InFlight,
}

impl Maintenance {
    /// The queues of a replica that is promoted now. It reads the undelivered events, but no row of a map.
    pub(crate) fn new(state: &ReplicaState, env: &ReplicaEnv) -> Self {
        let mut queues = Maintenance {
            rescoring: RescoreQueue::new(env.limits.rescoring),
            reasons: ReasonsQueue::default(),
            incomplete_rows: IncompleteRows::default(),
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
        queues
    }

    /// Begins to search the committed rows for those that expire, or lack a score or its reasons. Later ticks
    /// do the scans.
    pub(crate) fn begin_scans(&mut self, store: &Writer) {
        if !Mutant::ForgetsExpiry.is_on() {
            self.expiry = ExpiryQueue::of(store);
        }
        self.incomplete_rows = IncompleteRows::of(store);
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
            // So does the backoff when some of the scores come, but not when a job changes what the others
            // are computed from.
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

    /// Updates the expiry queue for a change that was applied.
    pub(crate) fn note_expiry(&mut self, change: &Change, store: &Writer, now: Timestamp) {
        if let Change::Catalog(catalog) = change
            && !catalog.dropped.is_empty()
        {
            self.expiry.keep_maps(|map| !catalog.drops(map));
        }
        if let Some((map, _, Some(new))) = change.row()
            && let Some(at) = new.expires_at()
        {
            self.expiry.push(map, Due { at, hash: store.hash(new.key()) }, store, now);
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
