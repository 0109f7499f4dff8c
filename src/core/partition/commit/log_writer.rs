//! The primary's end of the replicated log: append, commit, apply, reply.
//!
//! Every change of a partition is an entry of its log, and passes the [`LogWriter`] twice:
//!
//! 1. [`LogWriter::append`] gives the entry the next sequence number (*seq*), hands it to the disk, and adds
//!    it to the *tail*, the uncommitted end of the log. Replication sends it to the other replicas from
//!    there.
//! 2. [`LogWriter::advance`] commits it once the local disk and every replica of the in-sync set (those that
//!    may be promoted) have it (protocol rule 8). Only then is it applied to the store, and its replies are
//!    sent.
//!
//! So readers of the store never see a change that a failover could still drop. Later writes must build on
//! uncommitted changes, though. They read rows through [`LogWriter::latest`], and everything else from the
//! [`LogHead`], which describes the partition as of the last appended entry.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`. A `Mutant` is a deliberate fault that only
//! the simulator can switch on.

use std::sync::Arc;

use embergrid_api::report::slow_writes::WriteStage;
use embergrid_base::{mutant::Mutant, row::schema_file::WhenFull};
use embergrid_catalog::Configuration;
use embergrid_types::{CatalogVersion, Epoch, Error, MapId, NodeId, Position, Seq, SessionId, Timestamp};
use smallvec::SmallVec;

use super::{
    admission::{Admission, Cost},
    charges::Charges,
    entities::UncommittedEntities,
    key_hash::MapKeyHash,
    unarchived::add_unarchived_changes,
    uncommitted::{OnCommit, UncommittedEntries},
};
use crate::{
    partition::{
        messages::{effect::Effect, reply::HeldReply},
        queues::maintenance::Maintenance,
        replica::{
            entry::{Answered, Change, Changes, Entry},
            sessions::EvictionGoal,
            state::ReplicaState,
            window_states::{Definition, Definitions, WindowChange},
        },
        replication::{env::ReplicaEnv, lease::Lease, peers::Peers, phase::Phase},
        request::Ttl,
        scores::requests::ScoreRequests,
        view::View,
    },
    store::{KeyHash, NotServing, Record},
};

/// Appends entries to the partition's log and commits them once every replica that counts has acknowledged.
///
/// It only borrows the parts of a primary, and is put together for each use.
pub(crate) struct LogWriter<'a> {
    pub(crate) env: &'a ReplicaEnv,
    /// The catalog in effect at the end of the log.
    pub(crate) view: &'a View,
    pub(crate) state: &'a mut ReplicaState,
    pub(crate) phase: &'a Phase,
    /// The other replicas, with the entries that each has acknowledged.
    pub(crate) peers: &'a mut Peers,
    pub(crate) head: &'a mut LogHead,
    pub(crate) admission: &'a mut Admission,
    pub(crate) score_requests: &'a mut ScoreRequests,
    /// The queues of background work, which follow the changes in the log.
    pub(crate) maintenance: &'a mut Maintenance,
}

/// The primary's end of the log, as of the last entry that it has appended.
pub(crate) struct LogHead {
    /// The epoch in which this replica became the primary.
    pub(crate) tenure: Epoch,
    /// The seq of the last appended entry.
    pub(crate) seq: Seq,
    /// Partition time: the time of day as the entries carry it. It never goes back, unless an operator resets
    /// it.
    pub(crate) time: Timestamp,
    /// The catalog version in effect.
    pub(crate) catalog: CatalogVersion,
    /// The replies that wait for uncommitted entries, and an index of their rows.
    pub(crate) uncommitted: UncommittedEntries,
    /// The definitions in effect of the window states, the stored summaries of each entity's events.
    pub(crate) definitions: Definitions,
    /// The window states with uncommitted changes.
    pub(crate) entities: UncommittedEntities,
    /// The bytes of the maps with a `max_memory`, uncommitted rows included.
    pub(crate) charges: Charges,
}

impl LogHead {
    /// Partition time if an entry were appended at the cluster time `wall`.
    pub(crate) fn partition_time(&self, wall: Timestamp) -> Timestamp {
        if Mutant::TimeGoesBack.is_on() {
            return wall;
        }
        self.time.max(wall)
    }

    /// The definition of a map's window states.
    pub(crate) fn definition(&self, map: MapId) -> Result<Arc<Definition>, Error> {
        let missing = || Error::internal(format!("the window states of the map {map} are not defined"));
        self.definitions.get(&map).cloned().ok_or_else(missing)
    }

    /// The number of a map's series (the parts of a window state, one for each aggregated value) that have
    /// all events, and so need no backfill.
    pub(crate) fn ready_series(&self, map: MapId) -> usize {
        self.definitions.get(&map).map_or(0, |definition| definition.ready)
    }
}

/// An entry that has no position yet.
#[derive(Debug, Default)]
pub(crate) struct NewEntry {
    /// The request that the entry answers. Every replica keeps the answer for retries.
    pub(crate) answered: Option<Answered>,
    pub(crate) changes: Changes,
    /// The replies to send when the entry commits.
    pub(crate) replies: SmallVec<HeldReply, 1>,
    /// The share of the admission limits that its operation takes until the commit.
    pub(crate) cost: Option<Cost>,
    /// The longest time for which the replies wait, after the commit, until the entry's events are delivered
    /// to other partitions, in microseconds.
    pub(crate) delivery_wait_us: u64,
    /// Whether the archive of its map does not need its changes of rows.
    pub(crate) skips_archive: bool,
}

impl NewEntry {
    /// An entry that answers no request.
    pub(crate) fn of(change: Change) -> Self {
        NewEntry { changes: SmallVec::from([change]), ..NewEntry::default() }
    }
}

impl LogWriter<'_> {
    /// The seq of the next entry.
    pub(crate) fn next_seq(&self) -> Seq {
        Seq(self.head.seq.0 + 1)
    }

    /// The position of the next entry.
    pub(crate) fn next_position(&self) -> Position {
        let Configuration { generation, epoch, .. } = *self.env.configuration;
        Position { generation, epoch, seq: self.next_seq() }
    }

    /// Partition time if an entry were appended now.
    pub(crate) fn partition_time(&self) -> Timestamp {
        self.head.partition_time(self.env.now.wall)
    }

    /// Moves the time at which this primary began to serve back, if partition time was set back before it.
    ///
    /// A row whose expiry time is before that start is *overdue*, and cannot be read. If the start lay in the
    /// future, rows would count as overdue that are not even due yet.
    pub(crate) fn follow_time_back(&mut self) {
        let now = self.partition_time();
        if now < self.state.store.serving_since() {
            self.state.store.set_serving_since(now);
        }
    }

    /// The expiry time of a row that is written now.
    pub(crate) fn expires_at(&self, ttl: Option<Ttl>) -> Option<Timestamp> {
        let ms = i64::try_from(ttl?.ms).unwrap_or(i64::MAX);
        Some(Timestamp(self.partition_time().0.saturating_add(ms)))
    }

    /// The latest version of a row: the one in the last uncommitted entry that changes it, or else the
    /// committed one. Operations are resolved against this version (rule 7).
    pub(crate) fn latest(&self, map: MapId, hash: KeyHash, key: &[u8]) -> Option<Record> {
        if !self.state.tail.is_empty()
            && !Mutant::ResolvesOverCommitted.is_on()
            && let Some(appended) =
                self.head.uncommitted.find(&self.state.tail, MapKeyHash::of(map, hash), map, key)
        {
            return appended.cloned();
        }

        // The clock plays no part: a row is there until an entry expires it (rule 24).
        let stored = self.state.store.find(map, hash, key)?;
        if Mutant::HidesByClock.is_on()
            && stored.expires_at().is_some_and(|expires_at| expires_at <= self.env.now.wall)
        {
            return None;
        }
        Some(stored)
    }

    /// Like [`latest`](Self::latest), for a packed key whose hash is not at hand.
    pub(crate) fn latest_by_key(&self, map: MapId, key: &[u8]) -> Option<Record> {
        self.latest(map, self.state.store.hash(key), key)
    }

    /// Rejects work while this replica does not serve, or holds no lease.
    pub(crate) fn check_serving(&self) -> Result<(), Error> {
        let partition = self.env.partition;
        if *self.phase != Phase::Serving && !self.state.is_verified {
            let message =
                format!("partition {partition} has restarted, and is being compared with its other copies");
            return Err(
                Error::unavailable(message).hint("retry in a moment, and start the nodes that are down")
            );
        }
        if *self.phase != Phase::Serving {
            let message = format!("partition {partition} has a new primary that does not serve yet");
            return Err(Error::unavailable(message).hint("retry in a moment"));
        }
        if !self.state.store.leased(self.env.now.mono_us) {
            return Err(Error {
                message: format!("partition {partition} has no lease").into(),
                ..NotServing::NoLease.into()
            });
        }
        Ok(())
    }

    /// Finds a node that forbids writing `len` bytes over the row `before`: it would have to store the added
    /// bytes, and has reached its memory limit (rule 12).
    ///
    /// Changes that add only a few bytes, such as an expiry time or a missing score, are accepted without
    /// this check.
    pub(crate) fn full_node(&self, before: Option<&Record>, len: usize) -> Option<NodeId> {
        if self.env.full.is_empty() || before.is_some_and(|before| len <= before.value().len()) {
            return None;
        }
        self.rejecting_node()
    }

    /// Finds a node that a commit needs, and that rejects further bytes because its memory is full.
    pub(crate) fn rejecting_node(&self) -> Option<NodeId> {
        self.find_needed_node(|node| self.env.full.get(node) == Some(&WhenFull::Refuse))
    }

    /// Searches the nodes that a commit needs, beginning with the primary's own.
    fn find_needed_node(&self, predicate: impl Fn(&NodeId) -> bool) -> Option<NodeId> {
        let others = self.peers.needed_to_commit().map(|peer| peer.replica.node);
        self.env.configuration.primary_node().into_iter().chain(others).find(predicate)
    }

    /// Rejects writing rows while a disk that has to log them is full.
    pub(crate) fn check_disks(&self) -> Result<(), Error> {
        let ReplicaEnv { full_disks, partition, .. } = self.env;
        if !full_disks.is_empty()
            && let Some(node) = self.find_needed_node(|node| full_disks.contains(node))
        {
            return Err(Error::overloaded(format!(
                "the disk of node {node}, which keeps partition {partition}, is full or has failed"
            ))
            .hint("free some space in its data directory, and see its log; reads still work"));
        }
        Ok(())
    }

    /// Rejects the rows of a source or an update job while none can be written: the replica does not serve, a
    /// disk is full, the cluster is being restored, or the node does not know the time.
    pub(crate) fn check_writable(&self, view: &View) -> Result<(), Error> {
        self.check_serving()?;
        self.check_disks()?;
        view.check_cluster_not_restoring()?;
        self.env.now.wall.known().map(drop)
    }

    /// Sends a reply once the last entry is committed, and its events are delivered to other partitions.
    ///
    /// If that entry is committed already, the reply waits for the delivery for at most `wait_us`. Otherwise
    /// it waits as long as the entry's own replies.
    pub(crate) fn reply_after_delivery(&mut self, reply: HeldReply, wait_us: u64, effects: &mut Vec<Effect>) {
        let last = self.head.seq;
        let committed = self.state.committed().seq;
        let uncommitted = usize::try_from(last.0 - committed.0).ok();
        match uncommitted.and_then(|count| count.checked_sub(1)) {
            Some(last_index) => {
                self.head.uncommitted.add_retry(last_index, reply);
            }
            None => {
                let until_us = self.env.now.mono_us + wait_us;
                self.maintenance.outbox.reply_after(last, reply, until_us, effects);
            }
        }
    }

    /// Appends an entry under the next seq. It commits at once if neither a disk nor another replica has to
    /// have it.
    pub(crate) fn append(&mut self, entry: NewEntry, effects: &mut Vec<Effect>) {
        debug_assert_eq!(*self.phase, Phase::Serving, "only a primary that serves appends");
        let NewEntry { answered, mut changes, replies, cost, delivery_wait_us, skips_archive } = entry;

        let position = self.next_position();
        let seq = position.seq;
        self.head.seq = seq;
        self.head.time = self.partition_time();

        self.refresh_latest_rows(&mut changes);
        if !self.view.archived.is_empty() && !skips_archive {
            add_unarchived_changes(self.view, seq, &mut changes);
        }
        for change in &changes {
            self.note_appended(change);
        }
        self.head.charges.note_appended(&changes, &self.state.store);

        let mut entry = Entry { position, time: self.head.time, view: self.head.catalog, answered, changes };
        let committed = self.state.committed().seq;
        self.state.persistence.append(&entry, committed);

        // An entry that commits at once bypasses the tail. It never counts against the admission limits, so
        // it has no cost to give back.
        if self.state.tail.is_empty() && self.commit_point() >= Some(seq) {
            let on_commit = OnCommit { replies, others: Vec::new(), cost: None, delivery_wait_us };
            self.commit(&mut entry, on_commit, effects);
            return;
        }

        if Mutant::DeliversBeforeCommit.is_on() && self.state.tail.is_empty() {
            self.maintenance.outbox.deliver_uncommitted(&entry, self.env, effects);
        }

        // A retry that arrives before the commit must find its answer in this entry.
        if let Some(answered) = &entry.answered {
            self.state.sessions.append(answered.id, seq);
        }
        if let Some(cost) = cost {
            self.admission.enter(cost);
        }

        let store = &self.state.store;
        let on_commit = OnCommit { replies, others: Vec::new(), cost, delivery_wait_us };
        self.head.uncommitted.push(&entry, on_commit, |key| store.hash(key));
        self.state.tail.push(entry);
    }

    /// Ends a client's session on every replica, which drops its kept answers. Most sessions write to few
    /// partitions, so one that has left nothing here gets no entry.
    pub(crate) fn end_session(&mut self, session: SessionId, effects: &mut Vec<Effect>) {
        if self.state.sessions.knows(session) {
            self.append(NewEntry::of(Change::EndSession(session)), effects);
        } else {
            self.state.sessions.ignore(session);
        }
    }

    /// Evicts the sessions that were idle for the longest time, on every replica (rule 11).
    pub(crate) fn evict_idle(&mut self, goal: EvictionGoal, effects: &mut Vec<Effect>) {
        if let Some(evicted) = self.state.sessions.choose_idle(goal) {
            self.append(NewEntry::of(Change::EvictSessions(evicted)), effects);
        }
    }

    /// Handles a receipt from this node's disk, which may allow entries to commit.
    pub(crate) fn handle_written(&mut self, effects: &mut Vec<Effect>) {
        let logged = self.state.persistence.logged(self.head.seq);
        let count = logged.0.saturating_sub(self.state.committed().seq.0);
        self.head.uncommitted.note_logged(count as usize, self.env.now.mono_us);

        self.advance(effects);
    }

    /// Commits every entry that all needed replicas have acknowledged.
    pub(crate) fn advance(&mut self, effects: &mut Vec<Effect>) {
        let Some(commit_point) = self.commit_point() else { return };
        while let Some(mut entry) = self.state.tail.pop(commit_point) {
            let store = &self.state.store;
            let on_commit = self.head.uncommitted.pop(&entry, |key| store.hash(key));
            self.commit(&mut entry, on_commit, effects);
        }
    }

    /// The last entry that may be committed, or `None` while none may.
    fn commit_point(&self) -> Option<Seq> {
        match *self.phase {
            // A replica that has restarted from its disk may lack entries, until it is compared with the
            // other copies (rule 46).
            Phase::TakingOver { .. } if !self.state.is_verified => None,
            // The previous primary may serve reads until its lease has run out.
            Phase::TakingOver { from_us, .. }
                if self.env.now.mono_us < from_us && !Mutant::CommitsBeforeLeaseEnds.is_on() =>
            {
                None
            }
            Phase::TakingOver { upto, .. } if Mutant::TrustsTail.is_on() => Some(upto),
            _ if Mutant::CommitsUnlogged.is_on() => self.peers.commit_point(self.head.seq),
            _ => self.peers.commit_point(self.state.persistence.logged(self.head.seq)),
        }
    }

    /// Applies a committed entry to the store, and sends the replies and acknowledgements that wait for it.
    fn commit(&mut self, entry: &mut Entry, on_commit: OnCommit, effects: &mut Vec<Effect>) {
        let seq = entry.position.seq;

        // While a node is at its memory limit, the worker accounts for the bytes of every commit.
        if !self.env.full.is_empty() && *self.phase == Phase::Serving {
            let added = entry.added_bytes();
            let trimmed = entry.trimmed_bytes();
            effects.push(Effect::Grown { seq, added, trimmed });
        }

        // The primary may have computed the new window state already, when it admitted the event. `apply`
        // then reuses that result.
        let mut admitted = None;
        for change in &entry.changes {
            if let Change::Window { map, change } = change {
                let entity = change.record().key();
                admitted = self.head.entities.commit(*map, entity);

                // A context section has windows over another entity than the row's own, such as a payment's
                // merchant. Its events come from other partitions, which have announced them in advance. From
                // now on the store counts them (rule 92).
                let is_section = *map != map.owner();
                if is_section {
                    self.maintenance.in_flight.announced.commit(*map, entity, seq, &self.head.definitions);
                }
            }
        }

        self.head.charges.note_committed(&entry.changes);
        self.state.apply(entry, admitted.as_mut());
        self.head.charges.update_used(&entry.changes, &self.state.store);

        // The outbox holds events for other partitions. A put adds one, and a catalog change may drop their
        // map.
        let mut concerns_outbox = false;
        for change in &entry.changes {
            self.maintenance.note_expiry(change, &self.state.store, self.view, entry.time);
            match change {
                Change::Put { map, .. } => concerns_outbox |= map.is_outbox(),
                Change::Catalog(_) => concerns_outbox = true,
                _ => {}
            }
        }

        if let Some(cost) = on_commit.cost {
            self.admission.leave(cost);
        }

        // The entry's own replies wait for the delivery of its events, so that the client's next write counts
        // them (rule 63).
        if concerns_outbox {
            self.maintenance.outbox.deliver_committed(entry, self.head.catalog, self.env, effects);
            let until_us = self.env.now.mono_us + on_commit.delivery_wait_us;
            for mut reply in on_commit.replies {
                reply.enter(WriteStage::Delivery, self.env.now.mono_us);
                self.maintenance.outbox.reply_after(seq, reply, until_us, effects);
            }
        } else {
            for reply in on_commit.replies {
                reply.send(effects);
            }
        }
        for reply in on_commit.others {
            reply.send(effects);
        }

        self.maintenance.inbox.acknowledge(seq, effects);
        self.state.publish_and_trim(self.env, effects);
    }

    /// Takes over the entries that a previous primary left uncommitted, as if they were appended here. Their
    /// requests do not count as operations in progress: the entries are committed before any request is
    /// admitted.
    pub(crate) fn adopt_tail(&mut self) {
        let entries: Vec<_> = self.state.tail.iter().cloned().collect();
        for entry in entries {
            for change in &entry.changes {
                if let Change::Catalog(catalog) = change {
                    self.head.catalog = catalog.version;
                }
                self.note_appended(change);
            }

            let store = &self.state.store;
            self.head.uncommitted.push(&entry, OnCommit::default(), |key| store.hash(key));
        }
    }

    /// Updates the [`LogHead`] and the queues of background work for a change that was appended.
    #[inline]
    pub(crate) fn note_appended(&mut self, change: &Change) {
        match change {
            Change::Window { map, change: WindowChange::Event(event) } => {
                self.maintenance.journals.note(*map, event.key(), None, event.value());
            }
            Change::Define { map, definition } => {
                self.head.definitions.insert(*map, definition.clone());
                self.maintenance.sweeps.begin(*map, definition, self.env);
            }
            Change::Catalog(cutover) if !cutover.dropped.is_empty() => {
                self.head.definitions.retain(|map, _| !cutover.drops(*map));
                self.head.entities.keep_maps(|map| !cutover.drops(map));
                self.maintenance.reasons.keep_maps(|map| !cutover.drops(map));
                self.maintenance.sweeps.keep_maps(|map| !cutover.drops(map));
            }
            // Every record of a source connector stores its offset in this hidden table, whose rows have no
            // scores or reasons to follow up.
            Change::Put { map: MapId::WATERMARKS, .. } => {}
            _ => {
                if let Some((map, old, new)) = change.row() {
                    self.maintenance.reasons.note(map, old, new, self.env.now.mono_us);
                }
                self.note_missing_scores(change);
            }
        }
    }

    /// Updates the queue of rows that lack scores, and cancels the score requests that the change makes
    /// obsolete.
    fn note_missing_scores(&mut self, change: &Change) {
        if let Some(obsolete) = self.maintenance.note_missing_scores(change, self.env.now.mono_us) {
            self.score_requests.cancel(&obsolete);
        }
    }

    /// The lease that allows this primary to serve.
    pub(crate) fn lease(&mut self) -> Lease<'_> {
        let time = self.partition_time();
        Lease { env: self.env, phase: self.phase, peers: self.peers, store: &mut self.state.store, time }
    }
}
