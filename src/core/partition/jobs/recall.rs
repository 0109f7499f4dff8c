//! The primary's side of a recall, the job that brings archived rows back and applies their queued labels
//! (protocol rule 120).
//!
//! The job has looked its keys up while writes went on, so the primary checks each one again. A row comes
//! back only if its key has none, and something still waits for it. It cannot be outdated then: a row does
//! not leave memory while anything waits for it, so none has come, changed and gone since the job has seen
//! the key without one.
//!
//! Numbered rules are those of `src/docs/internals/protocol.md`.

use embergrid_base::mutant::Mutant;
use embergrid_types::{Error, Key, MapId, Result};

use super::results::BatchChanges;
use crate::partition::{
    commit::{key_hash::MapKeyHash, log_writer::NewEntry},
    limits::memory_limit_error,
    messages::{
        effect::Effect,
        recall::{FoundEvent, QueueEdit, RecalledKey, SettledLabels},
        reply::{HeldReply, WorkReply},
    },
    replica::{
        entry::{Change, Changes},
        queued_labels::LabelFailure,
    },
    request::ReplyTo,
    view::MapView,
    write::{WritePath, issuers::DELIVERY_WAIT_US},
};

impl WritePath<'_> {
    /// Stores the rows of a batch, and applies the labels of its keys, which must differ. The reply waits
    /// until the labels count in the windows of other entities. `known` is the map as the job knows it.
    pub(super) fn recall(
        &mut self,
        reply_to: ReplyTo,
        known: &MapView,
        batch: &[RecalledKey],
        effects: &mut Vec<Effect>,
    ) {
        match self.recall_batch(known, batch, effects) {
            Ok(settled) => {
                let reply = HeldReply::Work(reply_to, Box::new(Ok(WorkReply::Settled(Box::new(settled)))));
                self.log.reply_after_delivery(reply, DELIVERY_WAIT_US, effects);
            }
            Err(error) => effects.push(Effect::WorkReply(reply_to, Err(error))),
        }
    }

    fn recall_batch(
        &mut self,
        known: &MapView,
        batch: &[RecalledKey],
        effects: &mut Vec<Effect>,
    ) -> Result<SettledLabels> {
        // The start of an erasure changes the map's definition, so no row that was read before it passes.
        self.unchanged(known)?;
        self.view.check_not_restoring(known.map.id)?;
        self.log.check_writable(self.view)?;

        let map = known.map.id;
        let view = self.view;
        self.table.recalls.retain(|other, _| view.maps.contains_key(other));

        // A write that holds the lock of a key may be creating its row, or applying one of its labels.
        let free: Vec<_> = batch.iter().filter(|recalled| self.is_free(map, &recalled.key)).collect();
        let mut is_complete = free.len() == batch.len();

        self.store_found(known, &free, effects)?;
        for recalled in free {
            is_complete &= self.apply_labels(map, &recalled.key, effects)?;
        }

        // The job sends the batch again, and gets the counts then.
        if !is_complete {
            return Err(busy_error());
        }
        Ok(self.table.recalls.remove(&map).unwrap_or_default().settled)
    }

    /// Appends one entry that brings back the rows which were found, and fails the labels of the others.
    fn store_found(
        &mut self,
        view: &MapView,
        batch: &[&RecalledKey],
        effects: &mut Vec<Effect>,
    ) -> Result<()> {
        let map = view.map.id;
        let mut changes = Changes::new();
        let mut failures = Vec::new();
        for RecalledKey { key, found } in batch {
            let has_row = self.log.latest_by_key(map, key.packed()).is_some();
            let mut queue = self.log.label_queue(map, key.packed())?;
            if has_row || !queue.waits(false) {
                continue;
            }

            match found {
                // The row was removed since. The next recall finds out whether the archive has another.
                FoundEvent::InMemory => continue,
                FoundEvent::Archived(row) => {
                    self.log.head.charges.check(&view.map, None, row.size())?;
                    if let Some(node) = self.log.full_node(None, row.size()) {
                        return Err(memory_limit_error(node, self.log.env.partition));
                    }
                    changes.push(Change::Recall { map, new: row.clone() });
                }
                FoundEvent::Failed(failure) => {
                    if *failure == LabelFailure::Missing {
                        queue.labels.retain(|label| label.source.is_none_or(|source| !source.is_optional));
                    }
                    for label in queue.labels.iter_mut().filter(|label| label.waits(false)) {
                        label.failure = Some(failure.clone());
                        failures.push((key, failure));
                    }
                    queue.requested_at = None;
                    changes.extend(self.log.store_label_queue(map, key.packed(), &queue));
                }
            }
        }

        for (key, failure) in failures {
            self.table.recalls.entry(map).or_default().settled.count_failure(key, failure);
        }
        if !changes.is_empty() {
            self.log.append(NewEntry { changes, ..NewEntry::default() }, effects);
        }
        Ok(())
    }

    /// Applies the labels of a key in their order, if its row is in memory. Returns false if one of them has
    /// to wait, as a correction does for its context.
    fn apply_labels(&mut self, map: MapId, key: &Key, effects: &mut Vec<Effect>) -> Result<bool> {
        if self.log.latest_by_key(map, key.packed()).is_none() {
            return Ok(true);
        }

        while self.is_free(map, key) {
            if let Some(error) = self.table.recalls.get_mut(&map).and_then(|progress| progress.error.take()) {
                return Err(error);
            }

            let mut queue = self.log.label_queue(map, key.packed())?;
            let Some(index) = queue.next_to_apply() else { return Ok(true) };
            self.start_label(map, key.clone(), queue.labels.swap_remove(index), effects);
        }
        Ok(false)
    }

    /// The changes for a user's edit of the queues of some keys, which must differ. The reply counts the
    /// labels that it has retried or discarded.
    pub(super) fn edit_queues(&self, known: &MapView, edit: QueueEdit, keys: &[Key]) -> Result<BatchChanges> {
        let view = self.unchanged(known).map_err(|error| Error::unavailable(error.message))?;
        let map = view.map.id;
        self.view.check_not_restoring(map)?;

        let mut changes = Changes::new();
        let mut settled = SettledLabels::default();
        for key in keys {
            if !self.is_free(map, key) {
                return Err(busy_error());
            }
            let has_row = self.log.latest_by_key(map, key.packed()).is_some();
            let mut queue = self.log.label_queue(map, key.packed())?;

            match edit {
                QueueEdit::RequestRow => {
                    self.amendable(known)?;
                    queue.requested_at = Some(self.log.partition_time());
                }
                QueueEdit::Retry => {
                    for label in queue.labels.iter_mut().filter(|label| !label.waits(has_row)) {
                        label.failure = None;
                        settled.tally.done += 1;
                    }
                }
                QueueEdit::Discard if view.map.archive.is_none() => {
                    settled.tally.done += std::mem::take(&mut queue).labels.len() as u64;
                }
                QueueEdit::Discard => {
                    let failed = queue.labels.extract_if(.., |label| !label.waits(has_row));
                    settled.tally.done += failed.count() as u64;
                }
            }
            changes.extend(self.log.store_label_queue(map, key.packed(), &queue));
        }
        Ok(BatchChanges { reply: WorkReply::Settled(Box::new(settled)), ..BatchChanges::new(changes) })
    }

    /// Lets go of the row under a packed key, which the archiver wants to expire. Returns false if it has to
    /// stay, because labels wait for it or a user has just asked for it. Otherwise it adds the end of that
    /// user's request to `changes`.
    pub(super) fn release_row(&self, view: &MapView, key: &[u8], changes: &mut Changes) -> bool {
        let Ok(mut queue) = self.log.label_queue(view.map.id, key) else { return false };
        let requested_until = queue.requested_at.take().map(|time| view.recalled_until(time));
        let is_awaited = queue.waits(true) && !Mutant::ExpiresAwaitedRows.is_on();
        if is_awaited || requested_until > Some(self.log.partition_time()) {
            return false;
        }

        changes.extend(self.log.store_label_queue(view.map.id, key, &queue));
        true
    }

    fn is_free(&self, map: MapId, key: &Key) -> bool {
        self.table.locks.is_free(MapKeyHash::of(map, self.log.state.store.hash(key.packed())))
    }
}

fn busy_error() -> Error {
    Error::unavailable("a row with queued labels is being written")
}
