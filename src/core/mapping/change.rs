//! The writes that follow a change at the origin.
//!
//! A state map has the origin's rows that pass `where`. So an update can make a row enter or leave the map,
//! as it does under a row filter of PostgreSQL's publications. An event map keeps every row that has entered
//! it, and only its labels follow the origin.

use std::sync::atomic::Ordering::Relaxed;

use embergrid_base::mutant::Mutant;
use embergrid_catalog::DeleteEffect;
use embergrid_types::{Error, KeyKind, Result};

use super::{Decoded, Field, Fields, Input, Mapping, Metadata, NoFields, Part, check_size, origin::Record};
use crate::partition::{ReplacementKind, SnapshotKind};

const TOMBSTONE_HINT: &str =
    "the key of a tombstone must identify its row: write a JSON object or an Avro record of key and affinity";

/// A change of one row at the origin.
#[derive(Clone, Copy)]
pub enum Change<'a> {
    /// An insert of this row.
    Insert(&'a dyn Fields),
    /// An update.
    Update {
        /// What is known of the row before the update.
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
    /// Only the record's `@key`, if it has one. An update has not changed the key.
    Unknown,
    /// The origin's key. Other fields are absent or null.
    Key(&'a dyn Fields),
    /// The whole row, as with `REPLICA IDENTITY FULL`.
    Row(&'a dyn Fields),
}

/// The records that a change stands for, the removal first. It has both only if the row's key has changed.
pub struct Writes {
    /// The removal of the old row.
    pub removal: Option<Result<Decoded>>,
    /// `Ok(None)` if `where` has dropped the change.
    pub write: Option<Result<Option<Decoded>>>,
}

impl Writes {
    /// The writes of a change that has no effect.
    pub const NONE: Writes = Writes { removal: None, write: None };

    /// The write, or else the removal.
    pub fn single(self) -> Result<Option<Decoded>> {
        self.write.unwrap_or_else(|| self.removal.transpose())
    }

    /// A write without a removal.
    pub fn of_write(write: Result<Option<Decoded>>) -> Self {
        Writes { removal: None, write: Some(write) }
    }

    /// `Ok(None)` is the removal of a row that `where` had dropped.
    pub fn of_removal(removal: Result<Option<Decoded>>) -> Self {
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
    /// The writes that make the map follow a change.
    pub fn change(&self, metadata: &Metadata<'_>, change: Change<'_>) -> Writes {
        match change {
            Change::Insert(new) => Writes::of_write(self.insert(metadata, new)),
            Change::Update { old, new } => self.update(metadata, old, &Completed { old, new }),
            Change::Delete(old) => self.delete(metadata, old),
        }
    }

    /// The write of an inserted row. Its key may be stored already: PostgreSQL reports a row that changes its
    /// partition as a delete and an insert.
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
        match self.insert(metadata, row) {
            Ok(None) => Writes::of_removal(Ok(self.superseded(metadata, row))),
            Ok(Some(mut written)) => {
                if self.puts_events && !written.is_filtered {
                    written.op.mark_as(ReplacementKind::Upsert);
                }
                written.snapshot = Some(SnapshotKind::Live);
                Writes::of_write(Ok(Some(written)))
            }
            write => Writes::of_write(write),
        }
    }

    /// Counts a delete or a truncation that leaves the map as it is.
    pub fn count_ignored(&self) {
        self.watch.ignored.fetch_add(1, Relaxed);
    }

    /// The partition gives a removal its [effect](DeleteEffect). One that has none is not sent, and so needs
    /// no valid key.
    fn delete(&self, metadata: &Metadata<'_>, old: Old<'_>) -> Writes {
        if self.deletes == DeleteEffect::Ignored && !Mutant::SourceRemovesEvents.is_on() {
            self.count_ignored();
            return Writes::NONE;
        }

        let deleted = match old {
            Old::Unknown => return Writes::of_removal(self.tombstone(metadata)),
            Old::Key(key) => Record::partial(self, metadata, key),
            Old::Row(row) => Record::new(self, metadata, row),
        };

        // An event that has stopped passing `where` is still in the map.
        if self.puts_events && self.excludes(metadata, deleted.fields) {
            return Writes::of_removal(deleted.removal().map(Some));
        }
        Writes::of_removal(deleted.delete())
    }

    /// The removal of the row that `@key` identifies, for a record without a value. None if its metadata
    /// alone fails `where`.
    pub fn tombstone(&self, metadata: &Metadata<'_>) -> Result<Option<Decoded>> {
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

    /// The outcome of a record whose value cannot be decoded: a dead letter, unless its metadata alone fails
    /// `where`.
    pub fn undecodable(&self, metadata: &Metadata<'_>, error: Error) -> Writes {
        let may_pass = Record::partial(self, metadata, &NoFields).passes().unwrap_or(true);
        Writes::of_write(if may_pass { Err(error) } else { Ok(None) })
    }
}

impl Record<'_> {
    /// The removal of its row, unless `where` is known to drop that: another row of the origin may have the
    /// same key in the map.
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
