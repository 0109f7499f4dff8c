//! Turns the row changes of one transaction into records, by relating the changes of each key to each other.
//!
//! Deletes wait for the commit, and a later write of the same key cancels one. So a block list that a transaction empties and fills
//! again is never empty in the map. The versions of a row wait too, so that models see only committed values.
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
    row_change::RowChange,
    versions::Transition,
};
use crate::{
    decode::Part,
    files::Scratch,
    source::{Context, Decoded, Item},
};
use embergrid_base::types::{Error, Offset};
use embergrid_core::{catalog::DeleteEffect, partition::RecordOp};

/// The most deletes that are released at once.
const RELEASED_DELETES: usize = 1024;

/// The state of the keys that the present transaction has changed.
pub(super) struct Reconciler {
    pub(super) queue: Queue,
    deletes: Deletes,
    /// Whether an update supersedes the earlier versions of its row. With `@id`, each change stands for itself.
    holds_updates: bool,
    /// Whether inserts wait for such updates too, because the first write of an event fixes its values.
    holds_inserts: bool,
    /// Whether a delete may be of another row of the table than the one that has its key in the map.
    shares_keys: bool,
}

impl Reconciler {
    /// Queues the records after `start`.
    pub(super) fn new(reading: &Reading<'_>, start: Offset, shares_keys: bool) -> Self {
        let holds_updates = reading.owns_rows() && reading.mapping.reader_of(Part::Id).is_none();
        Reconciler {
            queue: Queue::new(start),
            deletes: Deletes::new(Scratch::new(&reading.source.options)),
            holds_updates,
            holds_inserts: holds_updates && reading.mapping.puts_events,
            shares_keys: shares_keys && reading.mapping.deletes != DeleteEffect::Ignored,
        }
    }

    pub(super) fn insert(&mut self, change: &RowChange<'_>, new: &TupleData) -> io::Result<()> {
        let item = change.insert(new);
        let needs_key = !self.deletes.is_drained() || self.holds_inserts || self.shares_keys;
        if needs_key && let Some(key) = change.written_key(&item, new, None) {
            // An insert that a snapshot applies cancels a delete too, which would remove the snapshot's row.
            let number = self.shares_keys.then_some(change.number);
            self.deletes.cancel(&key, change.row_id(new, None), number)?;
            if self.holds_inserts && !is_dropped(&item) {
                self.queue.versions.hold(key, item.offset, Transition::Enter);
            }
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
        let [removal, mut write] = change.update(old, new);
        if self.returns_incomplete(
            removal.as_ref().and_then(Item::write),
            write.as_ref().and_then(Item::write),
        )? {
            write = Some(change.refusal(old, new, incomplete_return()));
        }
        let transition = match &write {
            Some(item) if is_dropped(item) => Transition::Filter,
            Some(Item { decoded: Ok(Some(Decoded { op: RecordOp::Put(_), .. })), .. }) => Transition::Enter,
            _ if removal.is_some() => Transition::Arrive,
            _ => Transition::Update,
        };

        // A row that gets another key leaves the old one at once, so that the map does not have it twice.
        let waits_for_commit = write.is_none();
        let old_row = change.row_id(old.unwrap_or(new), None);
        let removal =
            self.vacate(change, old_row, removal.filter(|_| change.role.is_applied()), waits_for_commit)?;

        if let Some(item) = &write {
            if let Some(key) = change.written_key(item, new, old) {
                let number = (self.shares_keys && transition == Transition::Arrive).then_some(change.number);
                self.deletes.cancel(&key, change.row_id(new, old), number)?;
                if self.holds_updates {
                    self.queue.versions.hold(key, item.offset, transition);
                }
            } else if self.holds_inserts
                && transition == Transition::Filter
                && let Some(key) = change.key(new, old)
            {
                // The update has no record. Still, a row that its own transaction takes out of `where` again is no event.
                self.queue.versions.hold(key, item.offset, transition);
            }
        }
        self.emit(change, [removal, write]);
        Ok(())
    }

    pub(super) fn delete(&mut self, change: &RowChange<'_>, old: &TupleData) -> io::Result<()> {
        let [removal, dropped] = change.delete(old);
        let removal = self.vacate(change, change.row_id(old, None), removal, true)?;
        self.emit(change, [removal, dropped]);
        Ok(())
    }

    /// Turns the next deletes of a committed transaction into records. Returns whether none is left.
    pub(super) fn release_deletes(&mut self, commit_lsn: u64) -> io::Result<bool> {
        for _ in 0..RELEASED_DELETES {
            if self.deletes.is_drained() {
                self.deletes.clear();
                return Ok(true);
            }
            let Some((Cause { change, removal }, key)) = self.deletes.pop()? else { continue };
            let removal =
                Decoded { is_filtered: removal == Removal::Filter, ..Decoded::new(key, RecordOp::Remove) };
            self.queue.push(Item {
                offset: position::held_offset(commit_lsn, change),
                decoded: Ok(Some(removal)),
                payload: Bytes::new(),
                context: Context::None,
            });
        }
        Ok(false)
    }

    /// Whether an update leaves out a value that may have changed while this transaction had the row outside `where`.
    fn returns_incomplete(&self, removal: Option<&Decoded>, write: Option<&Decoded>) -> io::Result<bool> {
        let Some(Decoded { key, op: RecordOp::Replace(new), .. }) = write else { return Ok(false) };
        let old_key = removal.map_or(key, |removal| &removal.key);
        Ok(!new.unchanged.is_empty() && self.deletes.held(old_key)? == Some(Removal::Filter))
    }

    /// Takes a row from its key. Returns the removal, unless that waits for the commit, or another row has the key by now.
    fn vacate(
        &mut self,
        change: &RowChange<'_>,
        row: RowId,
        removal: Option<Item>,
        waits_for_commit: bool,
    ) -> io::Result<Option<Item>> {
        let Some(Decoded { key, is_filtered, .. }) = removal.as_ref().and_then(Item::write) else {
            return Ok(removal);
        };
        let cause = Cause {
            change: change.number,
            removal: if *is_filtered { Removal::Filter } else { Removal::Delete },
        };
        let had_key = self.deletes.vacate(key, row, waits_for_commit.then_some(cause))?;

        let transition = if *is_filtered && had_key { Transition::Filter } else { Transition::Leave };
        self.queue.versions.hold(key.clone(), change.offset(Step::Remove), transition);
        if had_key && !waits_for_commit { Ok(removal) } else { Ok(None) }
    }

    /// Queues the records of a change, unless it is left to a snapshot.
    fn emit(&mut self, change: &RowChange<'_>, items: [Option<Item>; 2]) {
        if change.role.is_applied() {
            items.into_iter().flatten().for_each(|item| self.queue.push(item));
        }
    }
}

/// Whether `where` has dropped the new row of a change. Its record may still bring the labels of an event.
fn is_dropped(item: &Item) -> bool {
    matches!(item.decoded, Ok(None | Some(Decoded { is_filtered: true, .. })))
}

fn incomplete_return() -> Error {
    Error::invalid("the update leaves out a large value that may have changed outside `where`")
        .hint("`embergrid connector retry` reads the row again; `REPLICA IDENTITY FULL` prevents this")
}
