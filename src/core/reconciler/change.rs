//! The view that the reconciler has of a change and of its records. Their encodings are left to the caller.

use embergrid_types::{Error, Key, Offset, Result};

use super::{RowId, Step};
use crate::mapping::Decoded;

/// A record of a split, after the mapping.
pub trait Mapped {
    /// A record that the reconciler makes itself, and that therefore has no original for a dead letter.
    fn without_original(offset: Offset, decoded: Decoded) -> Self;

    /// Its offset in the split.
    fn offset(&self) -> Offset;

    /// Its effect. An error makes it a dead letter. None if the source's `where` has dropped it.
    fn decoded(&self) -> &Result<Option<Decoded>>;

    /// Replaces its effect.
    fn set_decoded(&mut self, decoded: Option<Decoded>);

    /// Its effect, unless it is dropped or a dead letter.
    #[inline]
    fn effect(&self) -> Option<&Decoded> {
        self.decoded().as_ref().ok()?.as_ref()
    }
}

/// An insert, an update or a delete in a transaction. It maps its tuples without regard to the other changes.
pub trait TupleChange {
    /// The values of a row.
    type Tuple;
    /// The type of its records.
    type Item: Mapped;

    /// The number of the change in its transaction.
    fn number(&self) -> u64;

    /// Whether its records are sent. If not, the change is left to a snapshot.
    fn is_applied(&self) -> bool;

    /// The offset of one of its records.
    fn offset(&self, step: Step) -> Offset;

    /// The write of an insert.
    fn insert(&self, new: &Self::Tuple) -> Self::Item;

    /// The removal and the write of an update.
    fn update(&self, old: Option<&Self::Tuple>, new: &Self::Tuple) -> [Option<Self::Item>; 2];

    /// The removal of a delete, or else the record that `where` has dropped.
    fn delete(&self, old: &Self::Tuple) -> [Option<Self::Item>; 2];

    /// The dead letter of an update.
    fn refusal(&self, old: Option<&Self::Tuple>, new: &Self::Tuple, error: Error) -> Self::Item;

    /// The key of a tuple, whatever `where` says. `old` has the values that it leaves out.
    fn key(&self, tuple: &Self::Tuple, old: Option<&Self::Tuple>) -> Option<Key>;

    /// The identity of a tuple's row in the table. `old` has the values that the tuple leaves out.
    fn row_id(&self, tuple: &Self::Tuple, old: Option<&Self::Tuple>) -> RowId;

    /// The key that a record writes; for a dead letter, if that much of its row is valid.
    fn written_key(&self, item: &Self::Item, new: &Self::Tuple, old: Option<&Self::Tuple>) -> Option<Key> {
        match item.decoded() {
            Ok(decoded) => decoded.as_ref().map(|decoded| decoded.key.clone()),
            Err(_) => self.key(new, old),
        }
    }
}
