//! Turns the row changes of one transaction into records, by relating the changes of each key to each other.
//!
//! The reconciler's only I/O is the spilling of [`Deletes`].

use std::io;

use bytes::Bytes;
use pg_walstream::protocol::TupleData;

use super::{
    deletes::{Cause, Deletes, Removal, RowId},
    position::{self, Step},
    queue::Queue,
    reading::Reading,
    recount::Recount,
    row_change::RowChange,
    versions::Transition,
};
use crate::{
    decode::Part,
    files::Scratch,
    source::{Context, Decoded, Item},
};
use embergrid_base::types::{Error, Key, Offset};
use embergrid_core::partition::{RecordOp, ReplacementKind, Successor};

/// The most deletes that are released at once.
const RELEASED_DELETES: usize = 1024;

/// The state of the keys that the present transaction has changed.
pub(super) struct Reconciler {
    pub(super) queue: Queue,
    /// The warning that is due.
    pub(super) recount: Option<Recount>,
    deletes: Deletes,
    last_delete: Option<Delete>,
    /// Whether an update supersedes the earlier versions of its row. With `@id`, each change stands for itself.
    holds_updates: bool,
    /// Whether inserts wait for such updates too, because windows count their values.
    holds_inserts: bool,
    /// Whether two rows of the table can have one key of the map.
    shares_keys: bool,
    /// Whether a row that enters `where` may be another than the retained one of its key. In a table with partitions or children,
    /// the lack of a unique index does not suggest that.
    reuses_keys: bool,
}

/// A delete, which may be the first half of an update.
struct Delete {
    number: u64,
    table: u32,
    key: Key,
    /// The labels that were true in its row.
    labels: Vec<u16>,
}

impl Reconciler {
    /// Queues the records after `start`.
    pub(super) fn new(reading: &Reading<'_>, start: Offset, shares_keys: bool) -> Self {
        let holds_updates = reading.owns_rows() && reading.mapping.reader_of(Part::Id).is_none();
        Reconciler {
            queue: Queue::new(start),
            recount: None,
            last_delete: None,
            deletes: Deletes::new(Scratch::new(&reading.source.options)),
            holds_updates,
            holds_inserts: holds_updates && reading.source.map.map.rolling.is_some(),
            shares_keys,
            reuses_keys: shares_keys && !reading.table.is_partitioned && !reading.has_children(),
        }
    }

    pub(super) fn insert(&mut self, change: &RowChange<'_>, new: &TupleData) -> io::Result<()> {
        let mut item = change.insert(new);
        let is_filtered = matches!(item.decoded, Ok(None));
        let needs_key =
            !self.deletes.is_drained() || (!is_filtered && (self.holds_inserts || self.shares_keys));
        let key = || item.write().map(|write| write.key.clone()).or_else(|| change.key(new, None));
        let key = needs_key.then(key).flatten();
        let labels = self.labels_before(change, key.as_ref());
        if let Some(key) = &key {
            self.take_back_outside(change, (key, new), &labels, is_filtered)?;
            // A row that leaves `where` for another partition comes as a delete and an insert.
            if is_filtered && self.deletes.hide(key)? {
                return Ok(());
            }
        }
        if let Some(key) = key.filter(|_| !is_filtered) {
            // An insert that a snapshot applies cancels a delete too, which would remove the snapshot's row.
            let number = self.shares_keys.then_some(change.number);
            let cancelled = self.deletes.cancel(&key, change.row_id(new, None), number)?;
            if cancelled.is_some_and(Removal::is_of_stored_row) {
                let [removal, mut write] = change.update(None, new);
                if let Some(Item { decoded: Ok(Some(write)), .. }) = &mut write {
                    change.take_back(&labels, new, &mut write.op);
                }
                return self.reconcile_update(change, None, new, [removal, write]);
            }
            self.reclassify(&mut item, Transition::Enter, cancelled);
            if self.holds_inserts {
                self.queue.versions.hold(key, item.offset, Transition::Enter);
            }
        }
        if self.may_complete_move(change)? {
            self.suspect(change, Recount::Partition);
        }
        self.emit(change, [None, Some(item)]);
        Ok(())
    }

    pub(super) fn update(
        &mut self,
        change: &RowChange<'_>,
        old: Option<&TupleData>,
        new: &TupleData,
    ) -> io::Result<()> {
        self.reconcile_update(change, old, new, change.update(old, new))
    }

    fn reconcile_update(
        &mut self,
        change: &RowChange<'_>,
        old: Option<&TupleData>,
        new: &TupleData,
        [removal, mut write]: [Option<Item>; 2],
    ) -> io::Result<()> {
        if change.is_copied && removal.as_ref().and_then(Item::write).is_some_and(changes_key) {
            self.suspect(change, Recount::Snapshot);
        }
        if self.returns_incomplete(
            removal.as_ref().and_then(Item::write),
            write.as_ref().and_then(Item::write),
        )? {
            write = Some(change.refusal(old, new, incomplete_return()));
        }
        let transition = match write.as_ref().and_then(Item::write) {
            Some(Decoded { op: RecordOp::Put(_), .. }) => Transition::Enter,
            _ if removal.is_some() => Transition::Arrive,
            _ => Transition::Update,
        };
        let old_row = change.row_id(old.unwrap_or(new), None);
        let removal = self.vacate(change, old_row, removal.filter(|_| change.role.is_applied()))?;
        if let Some(item) = &mut write
            && let Some(key) = change.written_key(item, new, old)
        {
            let number = (self.shares_keys && transition == Transition::Arrive).then_some(change.number);
            let cancelled = self.deletes.cancel(&key, change.row_id(new, old), number)?;
            self.reclassify(item, transition, cancelled);
            if self.holds_updates {
                self.queue.versions.hold(key, item.offset, transition);
            }
        }
        self.emit(change, [removal, write]);
        Ok(())
    }

    pub(super) fn delete(&mut self, change: &RowChange<'_>, old: &TupleData) -> io::Result<()> {
        let [removal, dropped] = change.delete(old);
        self.last_delete = removal.as_ref().and_then(Item::write).map(|removal| Delete {
            number: change.number,
            table: change.table,
            key: removal.key.clone(),
            labels: change.true_labels(old),
        });
        let removal = self.vacate(change, change.row_id(old, None), removal)?;
        self.emit(change, [removal, dropped]);
        Ok(())
    }

    /// Turns the next deletes of a committed transaction into records. Returns whether none is left.
    pub(super) fn release_deletes(&mut self, commit_lsn: u64) -> io::Result<bool> {
        for _ in 0..RELEASED_DELETES {
            if self.deletes.is_drained() {
                self.deletes.clear();
                self.last_delete = None;
                return Ok(true);
            }
            let Some((Cause { change, removal }, key)) = self.deletes.pop()? else { continue };
            let op = match removal {
                Removal::Delete => RecordOp::Remove,
                Removal::Filter => RecordOp::Withdraw(Successor::at(key.clone())),
                Removal::HiddenDelete => RecordOp::Track(None),
                Removal::HiddenUpdate => continue,
            };
            let removal = Decoded { is_filtered: removal != Removal::Delete, ..Decoded::new(key, op) };
            self.queue.push(Item {
                offset: position::held_offset(commit_lsn, change),
                decoded: Ok(Some(removal)),
                payload: Bytes::new(),
                context: Context::None,
            });
        }
        Ok(false)
    }

    /// Corrects the `enters_filter` and the kind of a write. The mapping has chosen them from one change, and knows neither the
    /// table's indexes nor the removal that the write has `cancelled`.
    fn reclassify(&self, item: &mut Item, transition: Transition, cancelled: Option<Removal>) {
        let Ok(Some(write)) = &mut item.decoded else { return };
        let was_stored = cancelled.is_some_and(Removal::is_of_stored_row);
        let was_hidden = cancelled.is_some() && !was_stored;
        write.enters_filter = (write.enters_filter || was_hidden) && !self.reuses_keys;
        // Only a move displaces another row that the map still has at the key.
        if transition == Transition::Arrive
            && (was_stored || self.shares_keys)
            && write.op.replacement_kind().is_some()
        {
            write.op.mark_as(ReplacementKind::Move);
        }
    }

    /// Whether an update leaves out a value that may have changed while this transaction had the row outside `where`.
    fn returns_incomplete(&self, removal: Option<&Decoded>, write: Option<&Decoded>) -> io::Result<bool> {
        let Some(Decoded { key, op: RecordOp::Replace(new), .. }) = write else { return Ok(false) };
        let old_key = removal.map_or(key, |removal| &removal.key);
        Ok(!new.unchanged.is_empty() && self.deletes.held(old_key)? == Some(Removal::Filter))
    }

    /// The delete that directly precedes an insert.
    fn delete_before(&self, insert: &RowChange<'_>) -> Option<&Delete> {
        self.last_delete.as_ref().filter(|delete| delete.number + 1 == insert.number)
    }

    /// The labels that were true in the row of an insert's key, if the change before it has deleted that.
    fn labels_before(&self, insert: &RowChange<'_>, key: Option<&Key>) -> Vec<u16> {
        let delete = self.delete_before(insert).filter(|delete| key == Some(&delete.key));
        delete.map_or_else(Vec::new, |delete| delete.labels.clone())
    }

    /// Takes labels back from a reinserted row that was outside of `where`, or is now. No replacement can do that.
    fn take_back_outside(
        &mut self,
        insert: &RowChange<'_>,
        (key, new): (&Key, &TupleData),
        labels: &[u16],
        is_filtered: bool,
    ) -> io::Result<()> {
        if labels.is_empty() {
            return Ok(());
        }
        let next = Successor::at(key.clone());
        let op = match self.deletes.held(key)? {
            Some(Removal::Delete) if is_filtered => RecordOp::Withdraw(next),
            Some(Removal::HiddenDelete) => RecordOp::Track(Some(next)),
            _ => return Ok(()),
        };
        self.emit(insert, [insert.reversal(labels, new, Decoded::new(key.clone(), op)), None]);
        Ok(())
    }

    /// Whether an insert directly follows a delete in another partition, and has not cancelled it.
    fn may_complete_move(&self, insert: &RowChange<'_>) -> io::Result<bool> {
        let Some(Delete { table, key, .. }) = self.delete_before(insert) else { return Ok(false) };
        Ok(insert.may_be_sibling_of(*table)
            && matches!(self.deletes.held(key)?, Some(Removal::Delete | Removal::HiddenDelete)))
    }

    /// Takes a row from its key. Returns the removal, unless that waits for the commit, or another row has the key by now.
    fn vacate(
        &mut self,
        change: &RowChange<'_>,
        row: RowId,
        mut removal: Option<Item>,
    ) -> io::Result<Option<Item>> {
        let Some(Item { decoded: Ok(Some(Decoded { key, op, is_filtered, .. })), .. }) = &mut removal else {
            return Ok(removal);
        };
        if let RecordOp::Track(to) = op {
            if to.is_none() && self.deletes.hold_hidden(key, change.number)? {
                return Ok(None);
            }
            if self.deletes.held(key)? != Some(Removal::Filter) {
                return Ok(removal);
            }
            // The row has left `where` in this transaction, so the map still has it.
            *op = to.take().map_or(RecordOp::Remove, RecordOp::Withdraw);
        }
        let (key, is_filtered) = (&*key, *is_filtered);
        let cause = match op.successor() {
            // A held removal keeps only its key.
            Some(next) if next.key != *key || !next.revoked.is_empty() => None,
            Some(_) => Some(Cause { change: change.number, removal: Removal::Filter }),
            None => Some(Cause { change: change.number, removal: Removal::Delete }),
        };
        let had_key = self.deletes.vacate(key, row, cause)?;
        let transition = if is_filtered && had_key { Transition::Filter } else { Transition::Leave };
        self.queue.versions.hold(key.clone(), change.offset(Step::Remove), transition);
        Ok(removal.filter(|_| had_key && cause.is_none()))
    }

    /// Notes a warning, unless the change was read before, or the map has no values that a row could lose.
    fn suspect(&mut self, change: &RowChange<'_>, recount: Recount) {
        let view = &change.reading.source.map;
        let has_own_values =
            view.rolling.is_some() || !view.deciders.is_empty() || !view.map.enrichment.labels.is_empty();
        if has_own_values && self.holds_updates && change.offset(Step::Write) > self.queue.reached {
            self.recount = Some(recount);
        }
    }

    /// Queues the records of a change, unless it is left to a snapshot.
    fn emit(&mut self, change: &RowChange<'_>, items: [Option<Item>; 2]) {
        if change.role.is_applied() {
            items.into_iter().flatten().for_each(|item| self.queue.push(item));
        }
    }
}

fn changes_key(removal: &Decoded) -> bool {
    removal.op.successor().is_some_and(|next| next.key != removal.key)
}

fn incomplete_return() -> Error {
    Error::invalid("the update leaves out a large value that may have changed outside `where`")
        .hint("`embergrid connector retry` reads the row again; `REPLICA IDENTITY FULL` prevents this")
}
