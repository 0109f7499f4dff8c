//! The primary's end of the replicated log: append, replicate, commit, apply, reply.

use std::sync::Arc;

use embergrid_base::{mutant::Mutant, row::schema_file::WhenFull};
use embergrid_catalog::Configuration;
use embergrid_types::{CatalogVersion, Epoch, Error, MapId, NodeId, Position, Seq, SessionId, Timestamp};
use smallvec::{SmallVec, smallvec};

use super::{
    admission::{Admission, Cost},
    charges::Charges,
    entities::PendingEntities,
    key_hash::MapKeyHash,
    pending::{OnCommit, PendingCommits},
};
use crate::{
    partition::{
        messages::{effect::Effect, reply::PendingReply},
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
pub(crate) struct LogWriter<'a> {
    pub(crate) env: &'a ReplicaEnv,
    /// The catalog in effect at the end of the log.
    pub(crate) view: &'a View,
    pub(crate) state: &'a mut ReplicaState,
    pub(crate) phase: &'a Phase,
    pub(crate) peers: &'a mut Peers,
    pub(crate) head: &'a mut LogHead,
    pub(crate) admission: &'a mut Admission,
    pub(crate) score_requests: &'a mut ScoreRequests,
    pub(crate) maintenance: &'a mut Maintenance,
}

/// The primary's end of the log, as of the last entry that it has appended.
pub(crate) struct LogHead {
    /// The epoch in which this replica became the primary.
    pub(crate) tenure: Epoch,
    pub(crate) seq: Seq,
    /// Partition time, which only a reset sets back.
    pub(crate) time: Timestamp,
    /// The catalog version in effect.
    pub(crate) catalog: CatalogVersion,
    /// The replies that wait for uncommitted entries, and an index of their rows.
    pub(crate) pending: PendingCommits,
    /// The definitions of window states in effect.
    pub(crate) definitions: Definitions,
    /// The window states with all that was admitted.
    pub(crate) entities: PendingEntities,
    /// The bytes of the maps with a `max_memory`, uncommitted rows included.
    pub(crate) charges: Charges,
}

impl LogHead {
    /// Partition time if an entry were appended at this cluster time.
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

    /// The number of a map's series that need no backfill.
    pub(crate) fn ready_series(&self, map: MapId) -> usize {
        self.definitions.get(&map).map_or(0, |definition| definition.ready)
    }
}

/// An entry that has no position yet.
#[derive(Debug, Default)]
pub(crate) struct NewEntry {
    pub(crate) answered: Option<Answered>,
    pub(crate) changes: Changes,
    /// Sent when the entry commits.
    pub(crate) replies: SmallVec<[PendingReply; 1]>,
    /// The share of the admission limits that its operation takes until then.
    pub(crate) cost: Option<Cost>,
    /// The longest wait of the replies for the delivery of its events, in microseconds.
    pub(crate) delivery_wait_us: u64,
}

impl NewEntry {
    /// An entry that answers no request.
    pub(crate) fn of(change: Change) -> Self {
        NewEntry { changes: smallvec![change], ..NewEntry::default() }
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

    /// Keeps the start of serving from lying in the future after partition time was set back. Otherwise rows
    /// would count as overdue that are not due yet, and could not be read until they are.
    pub(crate) fn follow_time_back(&mut self) {
        let now = self.partition_time();
        if now < self.state.store.serving_since() {
            self.state.store.set_serving_since(now);
        }
    }

    /// When a row expires that is written now.
    pub(crate) fn expires_at(&self, ttl: Option<Ttl>) -> Option<Timestamp> {
        let ms = i64::try_from(ttl?.ms).unwrap_or(i64::MAX);
        Some(Timestamp(self.partition_time().0.saturating_add(ms)))
    }

    /// The latest version of a row, over which operations are resolved: appended to the log, or else
    /// committed (rule 7).
    pub(crate) fn latest(&self, map: MapId, hash: KeyHash, key: &[u8]) -> Option<Record> {
        if !self.state.tail.is_empty()
            && !Mutant::ResolvesOverCommitted.is_on()
            && let Some(appended) =
                self.head.pending.find(&self.state.tail, MapKeyHash::of(map, hash), map, key)
        {
            return appended.cloned();
        }
        let stored = self.state.store.find(map, hash, key);
        let is_hidden = |row: &Record| row.expires_at().is_some_and(|at| at <= self.env.now.wall);
        stored.filter(|row| !(Mutant::HidesByClock.is_on() && is_hidden(row)))
    }

    /// Like [`latest`](Self::latest), for a packed key whose hash is not at hand.
    pub(crate) fn latest_by_key(&self, map: MapId, key: &[u8]) -> Option<Record> {
        self.latest(map, self.state.store.hash(key), key)
    }

    /// Refuses work while this replica does not serve, or holds no lease.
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

    /// A node that would have to store the bytes that a write adds, and has reached its memory limit (rule
    /// 12). An expiry or a missing score, which add only a few bytes, are always accepted.
    pub(crate) fn full_node(&self, before: Option<&Record>, value: &[u8]) -> Option<NodeId> {
        if self.env.full.is_empty() || before.is_some_and(|before| value.len() <= before.value().len()) {
            return None;
        }
        self.refusing_node()
    }

    /// A node that a commit needs, and that refuses further bytes.
    pub(crate) fn refusing_node(&self) -> Option<NodeId> {
        self.needed_among(|node| self.env.full.get(node) == Some(&WhenFull::Refuse))
    }

    /// A node that a commit needs, and that is one of those meant.
    fn needed_among(&self, is_meant: impl Fn(&NodeId) -> bool) -> Option<NodeId> {
        let others = self.peers.needed_to_commit().map(|peer| peer.replica.node);
        self.env.configuration.primary_node().into_iter().chain(others).find(is_meant)
    }

    /// Refuses to write rows while a disk that has to log them is full.
    pub(crate) fn check_disks(&self) -> Result<(), Error> {
        let ReplicaEnv { full_disks, partition, .. } = self.env;
        if !full_disks.is_empty()
            && let Some(node) = self.needed_among(|node| full_disks.contains(node))
        {
            return Err(Error::overloaded(format!(
                "the disk of node {node}, which keeps partition {partition}, is full or has failed"
            ))
            .hint("free some space in its data directory, and see its log; reads go on"));
        }
        Ok(())
    }

    /// Refuses the rows of a source or an update job while none can be written.
    pub(crate) fn check_writable(&self, view: &View) -> Result<(), Error> {
        self.check_serving()?;
        self.check_disks()?;
        view.check_cluster_not_restoring()?;
        self.env.now.wall.known().map(drop)
    }

    /// Sends a reply once the last entry is committed and its events are delivered, for which it waits
    /// `wait_us` at most.
    pub(crate) fn reply_after_delivery(
        &mut self,
        reply: PendingReply,
        wait_us: u64,
        effects: &mut Vec<Effect>,
    ) {
        let last = self.head.seq;
        let committed = self.state.committed().seq;
        match usize::try_from(last.0 - committed.0).ok().and_then(|pending| pending.checked_sub(1)) {
            Some(index) => drop(self.head.pending.add_retry(index, reply)),
            None => self.maintenance.outbox.reply_after(last, reply, self.env.now.mono_us + wait_us, effects),
        }
    }

    /// Appends an entry under the next seq. It commits at once if neither a disk nor another replica has to
    /// have it.
    pub(crate) fn append(&mut self, entry: NewEntry, effects: &mut Vec<Effect>) {
        debug_assert_eq!(*self.phase, Phase::Serving, "only a primary that serves appends");
        let position = self.next_position();
        self.head.seq = position.seq;
        self.head.time = self.partition_time();
        let NewEntry { answered, mut changes, replies, cost, delivery_wait_us } = entry;
        self.refresh_latest_rows(&mut changes);
        for change in &changes {
            self.note_appended(change);
        }
        self.head.charges.note_appended(&changes, &self.state.store);
        let seq = position.seq;
        let mut entry = Entry { position, time: self.head.time, view: self.head.catalog, answered, changes };
        let committed = self.state.committed().seq;
        self.state.persistence.append(&entry, committed);
        if self.state.tail.is_empty() && self.commit_point() >= Some(seq) {
            return self.commit(
                &mut entry,
                OnCommit { replies, others: Vec::new(), cost: None, delivery_wait_us },
                effects,
            );
        }
        if Mutant::DeliversBeforeCommit.is_on() && self.state.tail.is_empty() {
            self.maintenance.outbox.deliver_uncommitted(&entry, self.env, effects);
        }
        if let Some(answered) = &entry.answered {
            self.state.sessions.append(answered.id, seq);
        }
        if let Some(cost) = cost {
            self.admission.enter(cost);
        }
        let store = &self.state.store;
        let on_commit = OnCommit { replies, others: Vec::new(), cost, delivery_wait_us };
        self.head.pending.push(&entry, on_commit, |key| store.hash(key));
        self.state.tail.push(entry);
    }

    /// Ends a session on every replica, if it has left anything here. Most sessions write to few partitions.
    pub(crate) fn end_session(&mut self, session: SessionId, effects: &mut Vec<Effect>) {
        match self.state.sessions.knows(session) {
            true => self.append(NewEntry::of(Change::EndSession(session)), effects),
            false => self.state.sessions.ignore(session),
        }
    }

    /// Evicts the sessions that were idle for the longest time, on every replica (rule 11).
    pub(crate) fn evict_idle(&mut self, goal: EvictionGoal, effects: &mut Vec<Effect>) {
        if let Some(evicted) = self.state.sessions.choose_idle(goal) {
            self.append(NewEntry::of(Change::EvictSessions(evicted)), effects);
        }
    }

    /// Commits every entry that all needed replicas have acknowledged.
    pub(crate) fn advance(&mut self, effects: &mut Vec<Effect>) {
        let Some(commit_point) = self.commit_point() else { return };
        while let Some(mut entry) = self.state.tail.pop(commit_point) {
            let store = &self.state.store;
            let on_commit = self.head.pending.pop(&entry, |key| store.hash(key));
            self.commit(&mut entry, on_commit, effects);
        }
    }

    /// The last entry that may be committed; none while nothing may.
    fn commit_point(&self) -> Option<Seq> {
        match *self.phase {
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

    fn commit(&mut self, entry: &mut Entry, on_commit: OnCommit, effects: &mut Vec<Effect>) {
        if !self.env.full.is_empty() && *self.phase == Phase::Serving {
            let added = entry.added_bytes();
            let trimmed = entry.trimmed_bytes();
            effects.push(Effect::Grown { seq: entry.position.seq, added, trimmed });
        }
        let mut admitted = None;
        for change in &entry.changes {
            if let Change::Window { map, change } = change {
                let entity = change.record().key();
                admitted = self.head.entities.commit(*map, entity);
                if *map != map.owner() {
                    self.maintenance.in_flight.pending.commit(
                        *map,
                        entity,
                        entry.position.seq,
                        &self.head.definitions,
                    );
                }
            }
        }
        self.head.charges.note_committed(&entry.changes);
        self.state.apply(entry, admitted.as_mut());
        self.head.charges.update_used(&entry.changes, &self.state.store);
        let mut concerns_outbox = false;
        for change in &entry.changes {
            self.maintenance.note_expiry(change, &self.state.store, entry.time);
            match change {
                Change::Put { map, .. } => concerns_outbox |= map.is_outbox(),
                Change::Catalog(_) => concerns_outbox = true,
                _ => {}
            }
        }
        if let Some(cost) = on_commit.cost {
            self.admission.leave(cost);
        }
        let seq = entry.position.seq;
        if concerns_outbox {
            self.maintenance.outbox.deliver_committed(entry, self.head.catalog, self.env, effects);
            let until_us = self.env.now.mono_us + on_commit.delivery_wait_us;
            for reply in on_commit.replies {
                self.maintenance.outbox.reply_after(seq, reply, until_us, effects);
            }
        } else {
            on_commit.replies.into_iter().for_each(|reply| reply.send(effects));
        }
        on_commit.others.into_iter().for_each(|reply| reply.send(effects));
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
            self.head.pending.push(&entry, OnCommit::default(), |key| store.hash(key));
        }
    }

    /// Brings the primary's own state up to a change that was appended.
    #[inline]
    pub(crate) fn note_appended(&mut self, change: &Change) {
        match change {
            Change::Window { map, change: WindowChange::Event(event) } => {
                self.maintenance.journals.note(*map, event.key(), None, event.value())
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
            Change::Put { map: MapId::WATERMARKS, .. } => {}
            _ => {
                if let Some((map, old, new)) = change.row() {
                    self.maintenance.reasons.note(map, old, new, self.env.now.mono_us);
                }
                self.note_missing_scores(change);
            }
        }
    }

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
