//! The replicated state of a partition, and the application of committed entries to it.
//!
//! Every replica has a [`ReplicaState`], whatever its role. The primary appends entries to a log, and all
//! replicas apply them in the same order once they are committed, so all pass through the same states:
//!
//! ```text
//! ... dropped | log: committed and applied | tail: uncommitted |
//!                                          ^ committed()       ^ end()
//! ```
//!
//! An uncommitted entry changes nothing but the tail, because a failover may still replace it. The roles
//! decide when an entry is committed; this file only knows its effects on rows, window states and sessions.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use std::{collections::BTreeMap, sync::Arc};

use embergrid_catalog::Purge;
use embergrid_types::{CatalogVersion, JoinId, MapId, Position, Seq, SessionId, Timestamp};

use super::{
    cuts::Cuts,
    entry::{Answered, Change, Entry},
    log::{Log, PurgedEntries},
    packed::PackedEntry,
    persistence::{DiskWrite, Mode, Persistence},
    sessions::Sessions,
    tail::Tail,
    window_states::{Definitions, Fold, WindowStates},
};
use crate::{
    partition::{limits::Limits, view::Cutover},
    store::{PREFETCH_BATCH, Writer},
};

/// One replica's copy of the partition. The store, the log and the sessions are as of the last committed
/// entry.
pub(crate) struct ReplicaState {
    /// The committed rows.
    pub(crate) store: Writer,
    /// The committed entries that are still kept.
    pub(crate) log: Log,
    /// The uncommitted entries after them.
    pub(crate) tail: Tail,
    /// The answers that are kept for the retries of clients.
    pub(crate) sessions: Sessions,
    /// Applies events to the summaries behind rolling features. The summaries themselves are in the store.
    pub(crate) window_states: WindowStates,
    /// The earlier states that it keeps for open backups.
    pub(crate) cuts: Cuts,
    /// Partition time, the clock that entries carry, as of the last committed entry.
    pub(crate) time: Timestamp,
    /// The purges that it has applied. A purge deletes what was logged before an erasure (rule 96).
    pub(crate) purge: Arc<Purge>,
    /// The entries that the last purge has removed from the log, until the worker takes them to be freed.
    pub(crate) purged_entries: Option<PurgedEntries>,
    /// The disk writes that are queued or in flight.
    pub(crate) persistence: Persistence,
    /// True while a learner receives a copy, until the checksum has confirmed it.
    pub(crate) is_copying: bool,
    /// False from a start from disk until other copies have shown that it lacks no committed entry (rule 46).
    pub(crate) is_verified: bool,
}

impl ReplicaState {
    /// An empty copy, whose first entry follows `start`.
    pub(crate) fn new(start: Position, store: Writer, limits: &Limits) -> Self {
        ReplicaState {
            store,
            log: Log::new(start, Timestamp::UNKNOWN, CatalogVersion::default(), limits),
            tail: Tail::default(),
            sessions: Sessions::new(limits),
            window_states: WindowStates::default(),
            cuts: Cuts::default(),
            time: Timestamp::UNKNOWN,
            purge: Arc::default(),
            purged_entries: None,
            persistence: Persistence::new(Mode::Volatile, JoinId::NOBODY, start.seq),
            is_copying: false,
            is_verified: true,
        }
    }

    /// Clears the state before a learner (a new replica) receives a copy. The copy brings the state up to the
    /// entry `at`, and the entries after that arrive through the log.
    pub(crate) fn reset(
        &mut self,
        at: Position,
        time: Timestamp,
        catalog: &Cutover,
        definitions: Definitions,
        limits: &Limits,
    ) {
        self.persistence.begin_copy(at.seq);

        self.is_copying = true;
        self.cuts = Cuts::default();
        self.store.clear();
        self.store.create_indexed(&catalog.indexed);
        self.store.change_maps(&catalog.created, &catalog.dropped);
        self.window_states = WindowStates::awaiting_copy(definitions, &mut self.store);

        self.log = Log::new(at, time, catalog.version, limits);
        self.tail = Tail::default();
        self.sessions.reset(limits);
        self.purge = catalog.purge.clone().unwrap_or_default();
        self.time = time;
    }

    /// The change of the catalog that takes an empty replica to the maps of this one, as of the last
    /// committed entry.
    pub(crate) fn catalog(&self) -> Cutover {
        let created = self.store.maps().collect();
        let indexed = self.store.maps().filter(|map| self.store.is_indexed(*map)).collect();
        Cutover {
            version: self.log.catalog(),
            created,
            indexed,
            dropped: Vec::new(),
            purge: Some(self.purge.clone()),
            backups: Vec::new(),
        }
    }

    /// The last committed entry's position.
    pub(crate) fn committed(&self) -> Position {
        self.log.last()
    }

    /// The last entry's position, committed or not.
    pub(crate) fn end(&self) -> Position {
        self.tail.end().unwrap_or(self.log.last())
    }

    /// The position of an entry, if the log still has it.
    pub(crate) fn position_at(&self, seq: Seq) -> Option<Position> {
        if seq > self.log.last().seq { self.tail.position_at(seq) } else { self.log.position_at(seq) }
    }

    /// The entries after `seq`, committed or not. Returns `None` if the log no longer has all of them.
    pub(crate) fn after(&self, seq: Seq) -> Option<impl Iterator<Item = Arc<Entry>>> {
        let committed = self.log.after_seq(seq.min(self.log.last().seq))?;
        Some(committed.chain(self.tail.after(seq).cloned().map(Arc::new)))
    }

    /// Remembers that a session is over, while this replica cannot append an entry that says so. It appends
    /// that entry if it becomes a serving primary.
    ///
    /// That is needed only if the session has left something here: a record, or possibly an uncommitted
    /// entry.
    pub(crate) fn leave_session(&mut self, session: SessionId) {
        if self.sessions.knows(session) || !self.tail.is_empty() {
            self.sessions.leave(session);
        }
    }

    /// Adds older entries, which follow `floor`, to the front of the retained log. Those that a purge has
    /// overtaken on their way here are dropped again.
    pub(crate) fn prepend_log(&mut self, floor: Position, entries: &[Arc<Entry>]) {
        self.log.prepend(floor, entries, &self.store);
        self.log.purge(self.purge.enforced(), &self.store);
    }

    /// Applies the entries up to the commit point without publishing them.
    pub(crate) fn apply_tail(&mut self, commit_point: Seq) {
        while let Some(mut entry) = self.tail.pop(commit_point) {
            self.apply(&mut entry, None);
            self.log.trim();
        }
    }

    /// Applies a committed entry, which must follow the last one. Call [`ReplicaState::publish_and_trim`]
    /// afterwards.
    ///
    /// If the first change is a put, it loses its old row. `admitted` is the new window state that the
    /// primary may have computed when it admitted the entry's event.
    pub(crate) fn apply(&mut self, entry: &mut Entry, admitted: Option<&mut Fold>) {
        debug_assert_eq!(entry.position.seq.0, self.log.last().seq.0 + 1, "entries are applied in order");
        if let Some(Change::Catalog(cutover)) = entry.changes.first() {
            self.follow_backups(cutover);
        }

        // The worker prefetches only the first row of an entry, but that of a job has hundreds.
        if entry.changes.len() >= PREFETCH_BATCH {
            let rows = entry.changes.iter().filter_map(Change::row);
            self.store.prefetch_replacements(rows.filter_map(|(map, _, new)| Some((map, new?))));
        }
        self.log.push(entry);

        // The log has the old row now. Releasing the entry's reference to it lets the store overwrite it in
        // place.
        if let Some(Change::Put { old, .. }) = entry.changes.first_mut() {
            *old = None;
        }

        self.apply_rows(entry, admitted);
        self.apply_answer(entry.answered.as_ref(), entry.time);
    }

    /// Applies a committed entry in the packed form in which the primary has streamed it to this backup.
    /// Returns `None` if it is malformed.
    ///
    /// The primary may have left out the row that a put replaces. It is then taken from this replica's store.
    #[inline]
    pub(crate) fn apply_packed(&mut self, packed: &PackedEntry) -> Option<()> {
        let ReplicaState { store, log, cuts, .. } = self;

        // While a backup is open, every entry takes the path that sets replaced rows aside.
        let put = if cuts.is_empty() { packed.as_entry_ref().as_put() } else { None };
        let Some(put) = put else {
            let mut entry =
                packed.as_entry_ref().unpack_over(|map, key| store.find(map, store.hash(key), key))?;
            self.apply(&mut entry, None);
            return Some(());
        };

        // The fast path for the put of one short row: its bytes go straight into the log and the store.
        log.push_put(&put);
        store.put_ref(put.map, store.hash(put.row.key()), put.row, |old| {
            if put.replaces {
                log.push_replaced(put.map, old);
            }
        });
        self.apply_answer(put.answered.as_ref(), put.time);
        Some(())
    }

    /// All uncommitted entries, unpacked and complete with the rows that they replace. The result ends before
    /// the first malformed entry.
    pub(crate) fn uncommitted(&self) -> Vec<Entry> {
        let mut entries: Vec<Entry> = self.tail.iter().cloned().collect();

        // A packed put may lack the row that it replaces, and that row need not be in the store yet: if two
        // uncommitted entries put the same key, the second replaces the row of the first. So `written` has
        // the latest row that `entries[..indexed]` write under each key.
        let mut written = BTreeMap::new();
        let mut indexed = 0;
        for packed in &self.tail.packed {
            for change in entries[indexed..].iter().flat_map(|entry| &entry.changes) {
                if let Some((map, _, Some(new))) = change.row() {
                    written.insert((map, new.key().to_vec()), new.clone());
                }
            }
            indexed = entries.len();

            let latest_row = |map: MapId, key: &[u8]| {
                let uncommitted = written.get(&(map, key.to_vec())).cloned();
                uncommitted.or_else(|| self.store.find(map, self.store.hash(key), key))
            };
            let Some(entry) = packed.as_entry_ref().unpack_over(latest_row) else { break };
            entries.push(entry);
        }
        entries
    }

    /// Begins and ends the cuts of backups, before the entry with this cut-over is applied (rule 115).
    #[cold]
    fn follow_backups(&mut self, cutover: &Cutover) {
        // Until a learner's copy is complete, some rows are missing and others are newer than its log. The
        // backup reads another replica.
        if self.is_copying {
            return;
        }

        let seq = self.committed().seq;
        for &cut in cutover.backups.iter().filter(|cut| **cut > self.log.catalog()) {
            self.cuts.open(cut, seq, &self.store, &self.window_states.definitions);
        }
        self.cuts.before_cutover(cutover, &self.store);
    }

    /// Removes the data that a purge covers from the kept answers and the retained log, and tells the disk.
    #[cold]
    fn apply_purge(&mut self, purge: &Arc<Purge>) {
        self.purge = purge.clone();
        self.sessions.purge(purge, &self.store);
        self.purged_entries = self.log.purge(purge.enforced(), &self.store);

        if self.persistence.is_logging() {
            self.persistence.push(DiskWrite::Purged(purge.enforced()));
        }
    }

    /// Keeps the answer of the entry that was just applied, if it has one, and adopts the entry's time.
    fn apply_answer(&mut self, answered: Option<&Answered>, time: Timestamp) {
        // Partition time goes back only when an operator resets it.
        if time < self.time {
            self.sessions.reset_time(time);
        }
        if let Some(answered) = answered {
            self.sessions.answer(answered, self.log.last().seq, self.log.catalog(), time);
        }
        self.time = time;
    }

    /// Applies the changes of an entry in two passes: first those of rows, then all others.
    fn apply_rows(&mut self, entry: &Entry, mut admitted: Option<&mut Fold>) {
        for change in &entry.changes {
            match change {
                Change::Put { map, new, .. }
                | Change::Scored { map, new, .. }
                | Change::Metadata { map, new, .. }
                | Change::Recall { map, new } => {
                    self.cuts.before_change(&self.store, *map, new.key(), Some(new.row_version()));
                    let hash = self.store.hash(new.key());
                    self.store.put_ref(*map, hash, new.into(), |_| ());
                }
                Change::Remove { map, old } | Change::Expire { map, old } => {
                    self.cuts.before_change(&self.store, *map, old.key(), None);
                    let hash = self.store.hash(old.key());
                    self.store.remove(*map, hash, old.key());
                }
                // An eviction has to free memory, so an open backup does not keep the row. Like the cache
                // itself, its backup may lack any row.
                Change::Evict { map, old } => {
                    let hash = self.store.hash(old.key());
                    self.store.remove(*map, hash, old.key());
                }
                Change::Trim { outbox, upto, .. } => self.store.trim(*outbox, *upto),
                Change::Catalog(_)
                | Change::EvictSessions(_)
                | Change::EndSession(_)
                | Change::ExpireKeys(_)
                | Change::Define { .. }
                | Change::Window { .. } => {}
            }
        }

        for change in &entry.changes {
            match change {
                Change::Catalog(catalog) => {
                    self.store.create_indexed(&catalog.indexed);
                    self.store.change_maps(&catalog.created, &catalog.dropped);
                    self.window_states.drop_maps(&catalog.dropped, &mut self.store);
                    self.sessions.drop_maps(&catalog.dropped);
                    if !catalog.dropped.is_empty() {
                        self.log.charge_orphans(&self.store);
                    }
                    if let Some(purge) = &catalog.purge {
                        self.apply_purge(purge);
                    }
                }
                Change::Define { map, definition } => {
                    self.window_states.define(*map, definition, &mut self.store)
                }
                Change::Window { map, change } => {
                    self.cuts.before_change(&self.store, map.window_states(), change.record().key(), None);
                    self.window_states.apply(entry, *map, change, admitted.take(), &mut self.store)
                }
                Change::EvictSessions(evicted) => self.sessions.evict(evicted),
                Change::ExpireKeys(before) => self.sessions.expire_keys(*before),
                Change::EndSession(session) => self.sessions.end(*session),
                _ => {}
            }
        }
    }
}
