//! All queues of a primary's background work: scores that rows still lack, *reasons* (the explanations of
//! scores) that are yet to be computed, rows that expire, entities that are idle, and events that are not
//! delivered.
//!
//! The log writer reports each change here as it is appended or committed. None of the queues is replicated.
//! The work that must survive a failover follows from the stored rows, so a new primary refills the queues
//! while it serves (protocol rules 23 and 24).
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`. A `Mutant` is a deliberate fault that only
//! the simulator can switch on.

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
        view::View,
    },
    store::{Record, Writer},
};

/// The work that the primary has to come back to.
#[derive(Debug)]
pub(crate) struct Maintenance {
    /// The rows that were stored without a score, and are owed one.
    pub(crate) rescoring: RescoreQueue,
    /// The rows that are owed the reasons for a score.
    pub(crate) reasons: ReasonsQueue,
    /// The shards that a new primary has yet to search for rows of those two kinds.
    pub(crate) incomplete_rows: IncompleteRows,
    /// The rows whose time to live ends next.
    pub(crate) expiry: ExpiryQueue,
    /// The sweeps for rows that have not been accessed for `max_idle`.
    pub(crate) idle_rows: IdleRows,
    /// The sweeps that drop the window states (the summaries of recent events) of idle entities.
    pub(crate) sweeps: Sweeps,
    /// The new events of the window states that jobs are rebuilding.
    pub(crate) journals: Journals,
    /// The committed events that have yet to reach other partitions.
    pub(crate) outbox: Outbox,
    /// The events from other partitions that have yet to be acknowledged.
    pub(crate) inbox: Inbox,
    /// The state that writes in other partitions have left here by reading window states.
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
    /// the change makes obsolete, which the caller has to cancel.
    pub(crate) fn note_missing_scores(&mut self, change: &Change, now_us: u64) -> Option<ScoreSet> {
        let (map, old, new) = change.row()?;

        // In the usual case no row is owed a score, and the key need not be copied.
        let unscored = new.filter(|new| new.unscored());
        if unscored.is_none() && self.rescoring.is_empty() {
            return None;
        }

        let row = (map, key_of(new.or(old)?)?);
        match (change, unscored) {
            // A new expiry time leaves the row version as it is, so the requests in flight stay valid.
            (Change::Metadata { .. }, _) => None,
            // Some of the owed scores have come, and the others have failed. The row keeps its backoff, or
            // they would be retried at once. But the score of a job may change what the others are computed
            // from, so it queues the row afresh.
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

    /// Updates the expiry queue for a committed change, which has been applied to `store`.
    pub(crate) fn note_expiry(&mut self, change: &Change, store: &Writer, view: &View, now: Timestamp) {
        if let Change::Catalog(cutover) = change
            && !cutover.dropped.is_empty()
        {
            self.expiry.keep_maps(|map| !cutover.drops(map));
        }

        if let Some((map, _, Some(new))) = change.row()
            && let Some(expires_at) = new.expires_at()
            && !view.archived.contains(&map)
        {
            self.expiry.push(map, Due { at: expires_at, hash: store.hash(new.key()) }, store, now);
        }
    }
}

/// Whether a row has gained scores, and none of them from a job. A row's lineage has one entry for each
/// binding that has scored it.
fn gains_late_scores(old: &Record, new: &Record) -> bool {
    let scored_by_jobs = |record: &Record| record.lineage().filter(|entry| entry.job.is_some()).count();
    new.lineage().len() > old.lineage().len() && scored_by_jobs(new) == scored_by_jobs(old)
}

/// The key of a stored record. It is never `None` in practice, because records are built only from valid
/// keys.
fn key_of(record: &Record) -> Option<Key> {
    Key::from_packed(record.key()).ok()
}
