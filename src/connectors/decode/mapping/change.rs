//! The writes that follow a change at the origin.
//!
//! The map has the origin's rows that pass `where`. So an update can make a row enter or leave the map, as it does under a row
//! filter of PostgreSQL's publications.

use bytes::Bytes;

use super::{Mapping, Target, origin::Record};
use crate::{
    decode::{Field, Fields, Input, Metadata, NoFields, Part, check_size},
    source::{Context, Decoded, Item},
};
use embergrid_base::types::{Error, Key, KeyKind, Offset, Result};
use embergrid_core::partition::{RecordOp, Successor};

const TOMBSTONE_HINT: &str =
    "the key of a tombstone must identify its row: write a JSON object or an Avro record of key and affinity";

/// A change of one row at the origin.
#[derive(Clone, Copy)]
pub(crate) enum Change<'a> {
    Insert(&'a dyn Fields),
    Update { old: Old<'a>, new: &'a dyn Fields },
    Delete(Old<'a>),
}

/// The part of a row's former state that a change discloses.
#[derive(Clone, Copy)]
pub(crate) enum Old<'a> {
    /// Only the record's `@key`, if it has one. An update has not changed the key.
    Unknown,
    /// The origin's key. Other fields are absent or null.
    Key(&'a dyn Fields),
    Row(&'a dyn Fields),
}

/// The records that a change stands for, the removal first. It has both only if the row's key has changed, or the
/// row loses a label as it enters `where`.
pub(crate) struct Writes {
    pub(crate) removal: Option<Result<Decoded>>,
    /// `Ok(None)` if `where` has dropped the change.
    pub(crate) write: Option<Result<Option<Decoded>>>,
}

impl Writes {
    /// The write, or else the removal.
    pub(crate) fn single(self) -> Result<Option<Decoded>> {
        self.write.unwrap_or_else(|| self.removal.transpose())
    }

    /// Adds an item for each write. The last one gets `end`, the offset of their record. A removal before it gets `within`, which
    /// must lie above all earlier offsets, and make a reader that resumes there read the record again.
    #[inline]
    pub(crate) fn push_to(
        self,
        items: &mut Vec<Item>,
        within: Offset,
        end: Offset,
        payload: Bytes,
        context: Context,
    ) {
        let decoded = match (self.removal, self.write) {
            (None, None) => return,
            (None, Some(write)) => write,
            (Some(removal), None) => removal.map(Some),
            (Some(removal), Some(write)) => {
                let (payload, context) = (payload.clone(), context.clone());
                items.push(Item { offset: within, decoded: removal.map(Some), payload, context });
                write
            }
        };
        items.push(Item { offset: end, decoded, payload, context });
    }

    pub(in crate::decode) fn of_write(write: Result<Option<Decoded>>) -> Self {
        Writes { removal: None, write: Some(write) }
    }

    /// `Ok(None)` is the removal of a row that `where` had dropped.
    pub(crate) fn of_removal(removal: Result<Option<Decoded>>) -> Self {
        Writes { write: matches!(removal, Ok(None)).then_some(Ok(None)), removal: removal.transpose() }
    }
}

/// A dead letter.
impl From<Error> for Writes {
    fn from(error: Error) -> Self {
        Writes::of_write(Err(error))
    }
}

impl Mapping {
    /// The writes that make the map follow a change. A source that only sets columns does not own the rows, and removes none.
    pub(crate) fn change(&self, metadata: &Metadata<'_>, change: Change<'_>) -> Writes {
        let owns_rows = !matches!(self.target, Target::Update(..));
        // With `@id` in the key, each change is a row of its own.
        let has_stable_key = || self.key.operands().iter().all(|operand| operand.part() != Part::Id);
        match change {
            Change::Insert(new) => Writes::of_write(self.write(metadata, new)),
            Change::Update { old, new } if owns_rows && has_stable_key() => {
                self.update(metadata, old, &Completed { old, new })
            }
            Change::Update { old, new } => Writes::of_write(self.write(metadata, &Completed { old, new })),
            Change::Delete(_) if !owns_rows => Writes { removal: None, write: None },
            Change::Delete(Old::Unknown) => Writes::of_removal(self.tombstone(metadata)),
            Change::Delete(Old::Key(key)) => {
                self.delete(metadata, key, &Record::partial(self, metadata, key))
            }
            Change::Delete(Old::Row(row)) => self.delete(metadata, row, &Record::new(self, metadata, row)),
        }
    }

    /// A deleted row that is outside of `where` may have left its values in a tombstone.
    fn delete(&self, metadata: &Metadata<'_>, fields: &dyn Fields, old: &Record<'_>) -> Writes {
        Writes::of_removal(
            old.delete()
                .map(|removal| removal.or_else(|| self.track(metadata, fields, old.removal().ok()?, None))),
        )
    }

    /// The record that follows a row outside of `where` to its successor; none if the change may be about another table.
    pub(super) fn track(
        &self,
        metadata: &Metadata<'_>,
        old: &dyn Fields,
        removal: Decoded,
        to: Option<Box<Successor>>,
    ) -> Option<Decoded> {
        self.excludes(metadata, old).then(|| Decoded {
            op: RecordOp::Track(to),
            is_filtered: true,
            ..removal
        })
    }

    /// The map's key for a new primary key, with the affinity of the `old` one; none if it is unknown or the same.
    pub(in crate::decode) fn rekeyed(
        &self,
        metadata: &Metadata<'_>,
        old: &Key,
        primary: &dyn Fields,
    ) -> Option<Key> {
        let new = Record::partial(self, metadata, primary).key().ok()?;
        Key::new(new.payload(), old.affinity()).ok().filter(|new| new != old)
    }

    /// The removal of the row that `@key` identifies, for a record without a value. None if its metadata alone fails `where`.
    pub(crate) fn tombstone(&self, metadata: &Metadata<'_>) -> Result<Option<Decoded>> {
        self.read_key(metadata, |key| key.delete()).map_err(|error| error.hint(TOMBSTONE_HINT))
    }

    /// Reads a record's key in place of its value.
    pub(super) fn read_key<T>(
        &self,
        metadata: &Metadata<'_>,
        read: impl Fn(&Record<'_>) -> Result<T>,
    ) -> Result<T> {
        check_size(metadata.key.unwrap_or_default())?;
        let read = |fields: &dyn Fields| read(&Record::partial(self, metadata, fields));
        let mut inputs = self.inputs_of(&self.key);
        match (inputs.next(), inputs.next()) {
            _ if metadata.has_key_fields() => read(&KeyFields(metadata)),
            (Some(only), None) => read(&SingleKey {
                metadata,
                input: only.index,
                is_bytes: self.key_kind == Some(KeyKind::Bytes),
            }),
            _ => read(&NoFields),
        }
    }

    /// The outcome of a record whose value cannot be decoded: a dead letter, unless its metadata alone fails `where`.
    pub(crate) fn undecodable(&self, metadata: &Metadata<'_>, error: Error) -> Writes {
        let may_pass = Record::partial(self, metadata, &NoFields).passes().unwrap_or(true);
        Writes::of_write(if may_pass { Err(error) } else { Ok(None) })
    }
}

impl Decoded {
    /// Turns a removal into that of a row which the origin still has, if its key there is valid.
    pub(in crate::decode) fn withdrawn(self, to: Option<Box<Successor>>) -> Self {
        Decoded { op: to.map_or(RecordOp::Remove, RecordOp::Withdraw), ..self }
    }
}

impl Record<'_> {
    /// The removal of its row, unless `where` is known to drop that: another row of the origin may have the same key in the map.
    fn delete(&self) -> Result<Option<Decoded>> {
        self.passes().unwrap_or(true).then(|| self.removal()).transpose()
    }
}

/// The new row of an update, with the unchanged values that the old one discloses.
struct Completed<'a> {
    old: Old<'a>,
    new: &'a dyn Fields,
}

impl Fields for Completed<'_> {
    fn get(&self, input: &Input) -> Result<Option<Field<'_>>> {
        match (self.new.get(input)?, self.old) {
            (Some(Field::Unchanged), Old::Row(row)) => row.get(input),
            (Some(Field::Unchanged), Old::Key(key)) => {
                Ok(key.get(input)?.filter(|field| !field.is_null()).or(Some(Field::Unchanged)))
            }
            (field, _) => Ok(field),
        }
    }
}

/// The fields of a record's key, in place of those of its value.
pub(super) struct KeyFields<'a>(pub(super) &'a Metadata<'a>);

impl Fields for KeyFields<'_> {
    fn get(&self, input: &Input) -> Result<Option<Field<'_>>> {
        self.0.in_key(input)
    }
}

/// A record's key that is a single value, in place of the one field of the row's key.
struct SingleKey<'a> {
    metadata: &'a Metadata<'a>,
    input: usize,
    is_bytes: bool,
}

impl Fields for SingleKey<'_> {
    fn get(&self, input: &Input) -> Result<Option<Field<'_>>> {
        if input.index != self.input {
            return Ok(None);
        }
        match self.metadata.get(Part::Key, &Input::new(0, Vec::new()), self.is_bytes)? {
            // The output of a serializer may well be UTF-8, and would silently match no row.
            Some(Field::Text(text)) if text.starts_with(|first: char| first.is_ascii_control()) => {
                Err(Error::invalid("the key of the tombstone is binary"))
            }
            key => Ok(key),
        }
    }
}
