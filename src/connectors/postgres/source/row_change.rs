//! Maps the tuples of one change to records, without regard to the other changes of its transaction.

use pg_walstream::protocol::TupleData;

use super::{
    deletes::RowId,
    position::{self, Step},
    reading::Reading,
    relations::{Relation, Role},
    rows::Row,
};
use crate::{
    decode::{Change, Metadata, Old, Writes},
    source::{Decoded, Item, context::Operation},
};
use embergrid_base::types::{Error, Key, Offset, Result, Timestamp};

/// An insert, an update or a delete in the stream.
pub(super) struct RowChange<'a> {
    pub(super) reading: &'a Reading<'a>,
    pub(super) relation: &'a Relation,
    pub(super) table: u32,
    pub(super) role: Role,
    pub(super) commit_lsn: u64,
    /// The number of the change in its transaction.
    pub(super) number: u64,
    /// The commit time.
    pub(super) time: Option<Timestamp>,
}

impl RowChange<'_> {
    pub(super) fn offset(&self, step: Step) -> Offset {
        position::offset(self.commit_lsn, self.number, step)
    }

    /// The write of an insert.
    pub(super) fn insert(&self, new: &TupleData) -> Item {
        let row = self.relation.layout.tuple(new, None);
        let decoded = match &self.relation.renamed {
            Some(field) => Err(predates(field)),
            None => self.reading.mapping.insert(&self.metadata(&self.id()), &row),
        };
        row.item(Operation::Insert, self.time, self.offset(Step::Write), decoded)
    }

    /// The removal and the write of an update.
    pub(super) fn update(&self, old: Option<&TupleData>, new: &TupleData) -> [Option<Item>; 2] {
        let (layout, id) = (&self.relation.layout, self.id());
        let (before, after) = (old.map(|old| layout.tuple(old, None)), layout.tuple(new, old));
        let old = before.as_ref().map_or(Old::Unknown, |old| self.relation.old(old));
        let mut writes =
            self.reading.mapping.change(&self.metadata(&id), Change::Update { old, new: &after });
        if let (Some(field), Some(write)) = (&self.relation.renamed, &mut writes.write) {
            *write = Err(predates(field));
        }
        self.records(writes, before.as_ref().unwrap_or(&after), &after)
    }

    /// The removal of a delete, or else the record that `where` has dropped.
    pub(super) fn delete(&self, old: &TupleData) -> [Option<Item>; 2] {
        let (row, id) = (self.relation.layout.tuple(old, None), self.id());
        let writes =
            self.reading.mapping.change(&self.metadata(&id), Change::Delete(self.relation.old(&row)));
        self.records(writes, &row, &row)
    }

    /// The dead letter of an update.
    pub(super) fn refusal(&self, old: Option<&TupleData>, new: &TupleData, error: Error) -> Item {
        let row = self.relation.layout.tuple(new, old);
        row.item(Operation::Update, self.time, self.offset(Step::Write), Err(error))
    }

    /// The key that a record writes; for a dead letter, if that much of its row is valid.
    pub(super) fn written_key(&self, item: &Item, new: &TupleData, old: Option<&TupleData>) -> Option<Key> {
        match &item.decoded {
            Ok(decoded) => decoded.as_ref().map(|decoded| decoded.key.clone()),
            Err(_) => self.key(new, old),
        }
    }

    /// The key of a tuple, whatever `where` says. `old` has the values that it leaves out.
    pub(super) fn key(&self, tuple: &TupleData, old: Option<&TupleData>) -> Option<Key> {
        let (row, id) = (self.relation.layout.tuple(tuple, old), self.id());
        self.reading.mapping.remove(&self.metadata(&id), &row).ok().map(|removal| removal.key)
    }

    pub(super) fn row_id(&self, tuple: &TupleData, old: Option<&TupleData>) -> RowId {
        self.relation.row_id(self.table, tuple, old)
    }

    fn records(&self, writes: Writes, old: &Row<'_>, new: &Row<'_>) -> [Option<Item>; 2] {
        let item = |row: &Row<'_>, operation, step, decoded: Result<Option<Decoded>>| {
            row.item(operation, self.time, self.offset(step), decoded)
        };
        [
            writes.removal.map(|removal| item(old, Operation::Delete, Step::Remove, removal.map(Some))),
            writes.write.map(|write| item(new, Operation::Update, Step::Write, write)),
        ]
    }

    fn id(&self) -> Id<'_> {
        Id { table: self.reading.location(), offset: self.offset(Step::Write) }
    }

    fn metadata<'m>(&self, id: &'m Id<'m>) -> Metadata<'m> {
        Metadata { time: self.time, id: Some(id), ..Metadata::of(id.table) }
    }
}

/// The reason for the dead letter of a change that would overwrite the value of a renamed column with null.
fn predates(field: &str) -> Error {
    Error::invalid(format!("the change is older than the column `{field}`, which may have had another name"))
        .hint("`embergrid connector retry` reads the row from the table again")
}

/// The `@id` of a change.
pub(super) struct Id<'a> {
    pub(super) table: &'a str,
    pub(super) offset: Offset,
}

impl std::fmt::Display for Id<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}:{}", self.table, self.offset)
    }
}
