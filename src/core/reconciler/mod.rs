//! PURE: turns the row changes of one transaction into records, by relating the changes of each key to each
//! other.
//!
//! Deletes wait for the commit, and a later write of the same key cancels one. So a block list that a
//! transaction empties and fills again is never empty in the map. The versions of a row wait too, so that
//! models see only committed values.
//!
//! The source of PostgreSQL and the simulator both run it. Its only I/O goes through the [`Buffer`] that they
//! give it.
//!
//! | module | subject |
//! |---|---|
//! | `change` | a change and its records, as the caller shows them |
//! | `position` | the offsets of those records |
//! | `versions` | the versions of a row that wait for the commit |
//! | `deletes`, `buffer` | the deletes that wait for it |
//! | `queue` | the records that result |

mod buffer;
mod change;
mod deletes;
pub mod position;
mod queue;
mod versions;

use std::io;

use embergrid_catalog::DeleteEffect;
use embergrid_definitions::expr::Part;
use embergrid_types::{Error, Offset};

pub use self::{
    buffer::Buffer,
    change::{Mapped, TupleChange},
    deletes::RowId,
    position::Step,
    queue::Queue,
};
use self::{
    deletes::{Cause, Deletes, Removal},
    versions::Transition,
};
use crate::{
    mapping::{Decoded, Mapping},
    partition::RecordOp,
};

/// The most deletes that are released at once.
const RELEASED_DELETES: usize = 1024;

/// The state of the keys that the present transaction has changed.
pub struct Reconciler<I, B> {
    /// The records of the changes so far.
    pub queue: Queue<I>,
    deletes: Deletes<B>,
    /// Whether an update supersedes the earlier versions of its row. With `@id`, each change stands for
    /// itself.
    holds_updates: bool,
    /// Whether inserts wait for such updates too, because the first write of an event fixes its values.
    holds_inserts: bool,
    /// Whether a delete may be of another row of the table than the one that has its key in the map.
    shares_keys: bool,
}

impl<I: Mapped, B: Buffer> Reconciler<I, B> {
    /// Queues the records after `start`. `shares_keys` says whether several rows of the table may have one
    /// key in the map.
    pub fn new(mapping: &Mapping, start: Offset, shares_keys: bool, buffer: B) -> Self {
        let holds_updates = mapping.is_put() && mapping.reader_of(Part::Id).is_none();
        Reconciler {
            queue: Queue::new(start),
            deletes: Deletes::new(buffer),
            holds_updates,
            holds_inserts: holds_updates && mapping.puts_events,
            shares_keys: shares_keys && mapping.deletes != DeleteEffect::Ignored,
        }
    }

    /// Takes an insert. Like all methods, it fails only if the buffer does.
    pub fn insert<C: TupleChange<Item = I>>(&mut self, change: &C, new: &C::Tuple) -> io::Result<()> {
        let item = change.insert(new);
        let needs_key = !self.deletes.is_drained() || self.holds_inserts || self.shares_keys;
        if needs_key && let Some(key) = change.written_key(&item, new, None) {
            // An insert that a snapshot applies cancels a delete too, which would remove the snapshot's row.
            let number = self.shares_keys.then_some(change.number());
            self.deletes.cancel(&key, change.row_id(new, None), number)?;
            if self.holds_inserts && !is_dropped(&item) {
                self.queue.versions.hold(key, item.offset(), Transition::Enter);
            }
        }
        self.emit(change, [None, Some(item)]);
        Ok(())
    }

    /// Takes an update. `old` is absent if the table discloses only changed keys, and the key is the same.
    pub fn update<C: TupleChange<Item = I>>(
        &mut self,
        change: &C,
        old: Option<&C::Tuple>,
        new: &C::Tuple,
    ) -> io::Result<()> {
        let [removal, mut write] = change.update(old, new);
        if self
            .returns_incomplete(removal.as_ref().and_then(I::effect), write.as_ref().and_then(I::effect))?
        {
            write = Some(change.refusal(old, new, incomplete_return()));
        }
        let transition = match &write {
            Some(item) if is_dropped(item) => Transition::Filter,
            Some(item) if matches!(item.effect(), Some(Decoded { op: RecordOp::Put(_), .. })) => {
                Transition::Enter
            }
            _ if removal.is_some() => Transition::Arrive,
            _ => Transition::Update,
        };

        // A row that gets another key leaves the old one at once, so that the map does not have it twice.
        let waits_for_commit = write.is_none();
        let old_row = change.row_id(old.unwrap_or(new), None);
        let removal =
            self.vacate(change, old_row, removal.filter(|_| change.is_applied()), waits_for_commit)?;

        if let Some(item) = &write {
            if let Some(key) = change.written_key(item, new, old) {
                let number =
                    (self.shares_keys && transition == Transition::Arrive).then_some(change.number());
                self.deletes.cancel(&key, change.row_id(new, old), number)?;
                if self.holds_updates {
                    self.queue.versions.hold(key, item.offset(), transition);
                }
            } else if self.holds_inserts
                && transition == Transition::Filter
                && let Some(key) = change.key(new, old)
            {
                // The update has no record. Still, a row that its own transaction takes out of `where` again
                // is no event.
                self.queue.versions.hold(key, item.offset(), transition);
            }
        }
        self.emit(change, [removal, write]);
        Ok(())
    }

    /// Takes a delete.
    pub fn delete<C: TupleChange<Item = I>>(&mut self, change: &C, old: &C::Tuple) -> io::Result<()> {
        let [removal, dropped] = change.delete(old);
        let removal = self.vacate(change, change.row_id(old, None), removal, true)?;
        self.emit(change, [removal, dropped]);
        Ok(())
    }

    /// Turns the next deletes of a committed transaction into records. Returns whether none is left.
    pub fn release_deletes(&mut self, commit_lsn: u64) -> io::Result<bool> {
        for _ in 0..RELEASED_DELETES {
            if self.deletes.is_drained() {
                self.deletes.clear();
                return Ok(true);
            }
            let Some((Cause { change, removal }, key)) = self.deletes.pop()? else { continue };
            let removal =
                Decoded { is_filtered: removal == Removal::Filter, ..Decoded::new(key, RecordOp::Remove) };
            self.queue.push(I::without_original(position::held_offset(commit_lsn, change), removal));
        }
        Ok(false)
    }

    /// Whether an update leaves out a value that may have changed while this transaction had the row outside
    /// `where`.
    fn returns_incomplete(&self, removal: Option<&Decoded>, write: Option<&Decoded>) -> io::Result<bool> {
        let Some(Decoded { key, op: RecordOp::Replace(new), .. }) = write else { return Ok(false) };
        let old_key = removal.map_or(key, |removal| &removal.key);
        Ok(!new.unchanged.is_empty() && self.deletes.held(old_key)? == Some(Removal::Filter))
    }

    /// Takes a row from its key. Returns the removal, unless that waits for the commit, or another row has
    /// the key by now.
    fn vacate(
        &mut self,
        change: &impl TupleChange,
        row: RowId,
        removal: Option<I>,
        waits_for_commit: bool,
    ) -> io::Result<Option<I>> {
        let Some(Decoded { key, is_filtered, .. }) = removal.as_ref().and_then(I::effect) else {
            return Ok(removal);
        };
        let cause = Cause {
            change: change.number(),
            removal: if *is_filtered { Removal::Filter } else { Removal::Delete },
        };
        let had_key = self.deletes.vacate(key, row, waits_for_commit.then_some(cause))?;

        let transition = if *is_filtered && had_key { Transition::Filter } else { Transition::Leave };
        self.queue.versions.hold(key.clone(), change.offset(Step::Remove), transition);
        if had_key && !waits_for_commit { Ok(removal) } else { Ok(None) }
    }

    /// Queues the records of a change, unless it is left to a snapshot.
    fn emit(&mut self, change: &impl TupleChange, items: [Option<I>; 2]) {
        if change.is_applied() {
            items.into_iter().flatten().for_each(|item| self.queue.push(item));
        }
    }
}

/// Whether `where` has dropped the new row of a change. Its record may still bring the labels of an event.
fn is_dropped(item: &impl Mapped) -> bool {
    matches!(item.decoded(), Ok(None | Some(Decoded { is_filtered: true, .. })))
}

fn incomplete_return() -> Error {
    Error::invalid("the update leaves out a large value that may have changed outside `where`")
        .hint("`embergrid connector retry` reads the row again; `REPLICA IDENTITY FULL` prevents this")
}
