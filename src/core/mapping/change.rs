//! The writes that make a map follow the inserts, updates and deletes of an upstream table.
//!
//! A connector, such as that of PostgreSQL or Debezium, describes each as a [`Change`], and gets back the
//! [`Writes`] for the map. Updates are handled in the module `update`.
//!
//! A *state map*, whose rows every write replaces, mirrors the upstream rows that pass the source's filter,
//! `where`. So an update can make a row enter or leave the map, as it does under a row filter of PostgreSQL's
//! publications. An *event map* keeps every row that has entered it, and its rolling features count each as
//! an event. Only its labels (the columns whose values become known later) follow the table.
//!
//! A `Mutant` is a deliberate fault that only the simulator can switch on.

use std::sync::atomic::Ordering::Relaxed;

use embergrid_base::mutant::Mutant;
use embergrid_catalog::DeleteEffect;
use embergrid_types::{Error, KeyKind, Result};

use super::{
    Decoded, Field, Fields, Input, Mapping, Metadata, NoFields, Part, check_size, extractor::Record,
};
use crate::partition::{ReplacementKind, SnapshotKind};

const TOMBSTONE_HINT: &str = "the key of a tombstone must identify its row: \
                              write a JSON object or an Avro record of key and affinity";

/// A change of one row of the upstream table.
#[derive(Clone, Copy)]
pub enum Change<'a> {
    /// An insert of this row.
    Insert(&'a dyn Fields),
    /// An update.
    Update {
        /// The row before the update, as far as the change discloses it.
        old: Old<'a>,
        /// The row after the update.
        new: &'a dyn Fields,
    },
    /// A delete of this row.
    Delete(Old<'a>),
}

/// The part of a row's former state that a change discloses.
#[derive(Clone, Copy)]
pub enum Old<'a> {
    /// Only the key of the Kafka record (`@key`), if there is one. An update has not changed the key.
    Unknown,
    /// The row's key in the upstream table. Other fields are absent or null.
    Key(&'a dyn Fields),
    /// The whole row, as with `REPLICA IDENTITY FULL`.
    Row(&'a dyn Fields),
}

/// The effect of one change on the map: a removal, followed by a write. Both are present only if the row's
/// key has changed. An error in either becomes a dead letter, a record that the connector sets aside.
pub struct Writes {
    /// The removal of the old row.
    pub removal: Option<Result<Decoded>>,
    /// The write of the new row, or `Ok(None)` if `where` has dropped the change.
    pub write: Option<Result<Option<Decoded>>>,
}

impl Writes {
    /// The writes of a change that has no effect.
    pub const NONE: Writes = Writes { removal: None, write: None };

    /// The write if there is one, and otherwise the removal.
    pub fn single(self) -> Result<Option<Decoded>> {
        self.write.unwrap_or_else(|| self.removal.transpose())
    }

    /// A write without a removal.
    pub fn of_write(write: Result<Option<Decoded>>) -> Self {
        Writes { removal: None, write: Some(write) }
    }

    /// A removal without a write. `Ok(None)` says that `where` drops the row, and is reported like any other
    /// dropped change.
    pub fn of_removal(removal: Result<Option<Decoded>>) -> Self {
        match removal.transpose() {
            Some(removal) => Writes { removal: Some(removal), write: None },
            None => Writes::of_write(Ok(None)),
        }
    }
}

/// Makes the whole change a dead letter.
impl From<Error> for Writes {
    fn from(error: Error) -> Self {
        Writes::of_write(Err(error))
    }
}

impl Mapping {
    /// The writes that make the map follow a change.
    pub fn change(&self, metadata: &Metadata<'_>, change: Change<'_>) -> Writes {
        match change {
            Change::Insert(new) => Writes::of_write(self.insert(metadata, new)),
            Change::Update { old, new } => self.update(metadata, old, &Completed { old, new }),
            Change::Delete(old) => self.delete(metadata, old),
        }
    }

    /// The write for an inserted row.
    ///
    /// The map may have its key already, because PostgreSQL reports a row that moves to another partition of
    /// its table as a delete and an insert. So even a row that `where` drops may change the labels of an
    /// event.
    #[inline]
    pub fn insert(&self, metadata: &Metadata<'_>, new: &dyn Fields) -> Result<Option<Decoded>> {
        match self.write(metadata, new)? {
            Some(written) => Ok(Some(written)),
            None => self.labels_of_dropped(metadata, new),
        }
    }

    /// The writes for a row of a snapshot within a stream of changes, as Debezium sends it. The snapshot need
    /// not be the first, so the map may have had the row before.
    pub fn snapshot_row(&self, metadata: &Metadata<'_>, row: &dyn Fields) -> Writes {
        let mut written = match self.insert(metadata, row) {
            Ok(Some(written)) => written,
            // The row fails `where` now, but an earlier version of it may be in the map.
            Ok(None) => return Writes::of_removal(Ok(self.superseded(metadata, row))),
            Err(error) => return Writes::from(error),
        };

        // The event may have been counted and have expired since. A put would count it again, whereas an
        // upsert becomes an event only if it is newer than every expired row.
        if self.puts_events && !written.is_filtered {
            written.op.mark_as(ReplacementKind::Upsert);
        }
        written.snapshot = Some(SnapshotKind::Live);
        Writes::of_write(Ok(Some(written)))
    }

    /// Counts a delete or a truncation that leaves the map as it is.
    pub fn count_ignored(&self) {
        self.watch.ignored.fetch_add(1, Relaxed);
    }

    /// The writes for a deleted row. This only identifies the row: its partition applies the source's
    /// [`DeleteEffect`], which may be to set a label instead of removing the row.
    fn delete(&self, metadata: &Metadata<'_>, old: Old<'_>) -> Writes {
        // A delete without an effect is not sent, and so needs no valid key.
        if self.deletes == DeleteEffect::Ignored && !Mutant::SourceRemovesEvents.is_on() {
            self.count_ignored();
            return Writes::NONE;
        }

        let deleted = match old {
            Old::Unknown => return Writes::of_removal(self.tombstone(metadata)),
            Old::Key(key) => Record::partial(self, metadata, key),
            Old::Row(row) => Record::new(self, metadata, row),
        };

        // An event that has stopped passing `where` is still in the map, so its delete must not be dropped.
        if self.puts_events && self.excludes(metadata, deleted.fields) {
            return Writes::of_removal(deleted.removal().map(Some));
        }
        Writes::of_removal(deleted.delete())
    }

    /// The removal for a tombstone, a record that has a `@key` but no value. `None` if its metadata alone
    /// fails `where`.
    pub fn tombstone(&self, metadata: &Metadata<'_>) -> Result<Option<Decoded>> {
        self.read_key(metadata, |key| key.delete()).map_err(|error| error.hint(TOMBSTONE_HINT))
    }

    /// Calls `read` with a record whose fields come from `@key` instead of its value.
    pub(super) fn read_key<T>(
        &self,
        metadata: &Metadata<'_>,
        read: impl Fn(&Record<'_>) -> Result<T>,
    ) -> Result<T> {
        check_size(metadata.key.unwrap_or_default())?;

        // A key such as `{"id": 7, "card": "c-1"}` names its fields.
        if metadata.has_key_fields() {
            return read(&Record::partial(self, metadata, &KeyFields(metadata)));
        }

        // A key such as `7` does not, so it can stand for a field only if the map's key reads exactly one.
        let mut inputs = self.inputs_of(&self.key);
        if let Some(only) = inputs.next()
            && inputs.next().is_none()
        {
            let is_bytes = self.key_kind == Some(KeyKind::Bytes);
            let key = SingleKey { metadata, input: only.index, is_bytes };
            return read(&Record::partial(self, metadata, &key));
        }

        read(&Record::partial(self, metadata, &NoFields))
    }

    /// The outcome of a record whose value cannot be decoded: a dead letter, unless its metadata alone fails
    /// `where`.
    pub fn undecodable(&self, metadata: &Metadata<'_>, error: Error) -> Writes {
        let may_pass = Record::partial(self, metadata, &NoFields).passes().unwrap_or(true);
        Writes::of_write(if may_pass { Err(error) } else { Ok(None) })
    }
}

impl Record<'_> {
    /// The removal of the record's row, or `None` if that row is known to fail `where`. The map may then have
    /// another upstream row under the same key, which must stay.
    fn delete(&self) -> Result<Option<Decoded>> {
        let may_pass = self.passes().unwrap_or(true);
        if !may_pass {
            return Ok(None);
        }
        self.removal().map(Some)
    }
}

/// The new row of an update. A large value that the update leaves out as [unchanged](Field::Unchanged) is
/// taken from the old row, if the change discloses it there.
struct Completed<'a> {
    old: Old<'a>,
    new: &'a dyn Fields,
}

impl Fields for Completed<'_> {
    fn get(&self, input: &Input) -> Result<Option<Field<'_>>> {
        match (self.new.get(input)?, self.old) {
            (Some(Field::Unchanged), Old::Row(row)) => row.get(input),
            (Some(Field::Unchanged), Old::Key(key)) => match key.get(input)? {
                Some(field) if !field.is_null() => Ok(Some(field)),
                // Outside the key, a null only says that the old value was not sent.
                _ => Ok(Some(Field::Unchanged)),
            },
            (field, _) => Ok(field),
        }
    }
}

/// Presents the fields of a record's `@key` as if they were those of its value.
pub(super) struct KeyFields<'a>(pub(super) &'a Metadata<'a>);

impl Fields for KeyFields<'_> {
    fn get(&self, input: &Input) -> Result<Option<Field<'_>>> {
        self.0.in_key(input)
    }
}

/// Presents a `@key` that is a single value as the one field that the map's key reads.
struct SingleKey<'a> {
    metadata: &'a Metadata<'a>,
    /// The index of that field among the mapping's inputs.
    input: usize,
    /// Whether the map's keys are of type `bytes`, so that `@key` is taken undecoded.
    is_bytes: bool,
}

impl Fields for SingleKey<'_> {
    fn get(&self, input: &Input) -> Result<Option<Field<'_>>> {
        if input.index != self.input {
            return Ok(None);
        }

        let whole_key = Input::new(0, Vec::new());
        match self.metadata.get(Part::Key, &whole_key, self.is_bytes)? {
            // A binary key, such as Avro after the zero byte of a schema registry's prefix, may well be valid
            // UTF-8. Taken as text, it would silently match no row.
            Some(Field::Text(text)) if text.starts_with(|first: char| first.is_ascii_control()) => {
                Err(Error::invalid("the key of the tombstone is binary"))
            }
            key => Ok(key),
        }
    }
}
