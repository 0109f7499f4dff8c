//! From the messages of `pgoutput` to records. It does no I/O.

use std::collections::BTreeMap;

use bytes::Bytes;
use pg_walstream::protocol::{LogicalReplicationMessage as Message, LogicalReplicationParser, TupleData};

use super::{
    Reading,
    overlap::Overlap,
    position::{self, Step},
    replication::Event,
    rows::{Layout, Row},
};
use crate::{
    decode::{Metadata, too_long},
    postgres::error::unexpected,
    source::{Decoded, Item},
};
use embergrid_api::resource::source::WriteMode;
use embergrid_base::types::{Error, Offset, Result, Timestamp};

/// PostgreSQL counts microseconds from the year 2000.
const EPOCH_MS: i64 = 946_684_800_000;

/// The decoder of one replication stream.
pub(super) struct Changes<'a> {
    reading: &'a Reading<'a>,
    parser: LogicalReplicationParser,
    relations: BTreeMap<u32, Relation>,
    transaction: Option<Transaction>,
    overlap: Option<Overlap>,
    /// The records that were decoded and not yet taken.
    pub(super) items: Vec<Item>,
    /// The stream has no further records up to here.
    pub(super) reached: Offset,
    /// The commit time of the latest transaction.
    pub(super) time: Option<Timestamp>,
    /// The end of the WAL after the table was described. Earlier changes may have other columns.
    described_lsn: u64,
    /// Once it is set, no event may follow.
    pub(super) obstacle: Option<Obstacle>,
}

/// The table, or a partition of it, as the stream has last described it.
struct Relation {
    layout: Layout,
    /// A field that its rows lack, and probably have under an earlier name.
    renamed: Option<String>,
}

/// A change of the table that needs a user's intervention.
pub(super) enum Obstacle {
    /// A `TRUNCATE` that was not skipped.
    Truncate,
    /// The column of this field was renamed or dropped.
    LostField(String),
}

/// The transaction that is being received.
#[derive(Clone, Copy)]
struct Transaction {
    commit_lsn: u64,
    /// The number of its present change.
    change: u64,
    /// Whether the snapshot had its rows.
    is_known: bool,
}

impl Transaction {
    fn offset(self, step: Step) -> Offset {
        position::offset(self.commit_lsn, self.change, step)
    }
}

impl<'a> Changes<'a> {
    /// Decodes the records after `start`, without those of the `overlap`.
    pub(super) fn new(
        reading: &'a Reading<'a>,
        start: Offset,
        overlap: Option<Overlap>,
        described_lsn: u64,
    ) -> Self {
        Changes {
            reading,
            parser: LogicalReplicationParser::with_protocol_version(1),
            relations: BTreeMap::new(),
            transaction: None,
            overlap,
            items: Vec::new(),
            reached: start,
            time: None,
            described_lsn,
            obstacle: None,
        }
    }

    pub(super) fn handle(&mut self, event: Event) -> Result<()> {
        match event {
            Event::Keepalive(lsn) if self.transaction.is_none() => self.reach(Offset::new(lsn)),
            Event::Keepalive(_) => {}
            Event::Oversized(payload) => {
                let offset = self.next_change()?.offset(Step::Write);
                self.push(Item { offset, decoded: Err(too_long()), payload });
            }
            Event::Data(data) => {
                // The parser's own error might quote a row.
                let parsed = self.parser.parse_wal_message_bytes(data);
                self.handle_message(parsed.map_err(|_| unexpected("a malformed change"))?.message)?;
            }
        }
        Ok(())
    }

    fn handle_message(&mut self, message: Message) -> Result<()> {
        match message {
            Message::Begin { final_lsn, timestamp, xid, .. } => {
                let is_known = self.overlap.as_ref().is_some_and(|overlap| overlap.contains(xid, final_lsn));
                self.transaction = Some(Transaction { commit_lsn: final_lsn, change: 0, is_known });
                self.time = Some(Timestamp(timestamp.div_euclid(1_000) + EPOCH_MS));
            }
            Message::Commit { end_lsn, .. } => {
                self.transaction = None;
                self.reach(Offset::new(end_lsn));
            }
            Message::Relation { relation_id, columns, .. } => {
                let columns: Vec<_> = columns.iter().map(|column| (&*column.name, column.type_id)).collect();
                let layout = self.reading.layout(&columns);
                self.obstacle = self.lost_field(relation_id, &layout).map(Obstacle::LostField);
                let has_former_name =
                    columns.iter().any(|(name, _)| self.reading.table.column(name).is_none());
                let renamed =
                    self.lacked_field(&self.reading.table_layout(), &layout).filter(|_| has_former_name);
                self.relations.insert(relation_id, Relation { layout, renamed });
            }
            Message::Insert { relation_id, tuple } => self.change(relation_id, None, Some(&tuple))?,
            Message::Update { relation_id, old_tuple: Some(old), new_tuple, key_type: Some('O') } => {
                self.change(relation_id, Some(&old), Some(&new_tuple))?;
            }
            Message::Delete { relation_id, old_tuple, key_type: 'O' } => {
                self.change(relation_id, Some(&old_tuple), None)?;
            }
            Message::Update { relation_id, new_tuple: tuple, .. }
            | Message::Delete { relation_id, old_tuple: tuple, .. } => {
                let offset = self.next_change()?.offset(Step::Write);
                let payload = row(&self.relation(relation_id)?.layout, &tuple, None).to_json();
                let error =
                    Error::invalid("the change lacks the old row: the table's REPLICA IDENTITY was not FULL");
                self.push(Item { offset, decoded: Err(error), payload });
            }
            Message::Truncate { .. } => {
                let at = self.next_change()?;
                self.obstacle =
                    (!at.is_known && at.offset(Step::Truncate) > self.reached).then_some(Obstacle::Truncate);
                self.reach(at.offset(Step::BeforeTruncate));
            }
            _ => {}
        }
        Ok(())
    }

    /// A field that a transaction after the table's description lacks, and that the description or the previous change had.
    fn lost_field(&self, relation: u32, layout: &Layout) -> Option<String> {
        self.transaction.filter(|transaction| transaction.commit_lsn >= self.described_lsn)?;
        self.lacked_field(&self.reading.table_layout(), layout)
            .or_else(|| self.lacked_field(&self.relations.get(&relation)?.layout, layout))
    }

    fn lacked_field(&self, known: &Layout, layout: &Layout) -> Option<String> {
        let mut inputs = self.reading.mapping.inputs().iter();
        inputs.find(|input| known.has(input) && !layout.has(input)).map(|input| input.name.clone())
    }

    /// Decodes an insert, an update or a delete.
    fn change(&mut self, relation: u32, old: Option<&TupleData>, new: Option<&TupleData>) -> Result<()> {
        let at = self.next_change()?;
        let Reading { source, mapping, .. } = self.reading;
        let (Relation { layout, renamed }, spec) = (self.relation(relation)?, &source.entry.spec);
        let id = Id { table: spec.location(), offset: at.offset(Step::Write) };
        let metadata = Metadata { key: None, time: self.time, topic: spec.location(), id: Some(&id) };
        let write = new.map(|new| {
            let row = row(layout, new, old);
            let decoded = match renamed {
                Some(field) => Err(predates(field)),
                None => mapping.write(&metadata, &row),
            };
            item(at.offset(Step::Write), decoded, &row)
        });
        // A source that only sets columns does not own the rows, and removes none.
        let removal = old.filter(|_| spec.write == WriteMode::Put).map(|old| {
            let row = row(layout, old, None);
            item(at.offset(Step::Remove), mapping.remove(&metadata, &row), &row)
        });
        let removal = removal.filter(|removal| match (&removal.decoded, new) {
            (_, None) => true,
            // The old row never was in the map.
            (Err(_), Some(_)) => false,
            (Ok(removal), Some(new)) => match &write {
                Some(Item { decoded: Ok(written), .. }) => written.key != removal.key,
                _ => {
                    !mapping.remove(&metadata, &row(layout, new, old)).is_ok_and(|new| new.key == removal.key)
                }
            },
        });
        removal.into_iter().chain(write).for_each(|item| self.push(item));
        Ok(())
    }

    fn relation(&self, id: u32) -> Result<&Relation> {
        self.relations.get(&id).ok_or_else(|| unexpected("a change of a table that it has not described"))
    }

    fn next_change(&mut self) -> Result<Transaction> {
        let transaction =
            self.transaction.as_mut().ok_or_else(|| unexpected("a change outside a transaction"))?;
        let at = *transaction;
        transaction.change += 1;
        Ok(at)
    }

    fn push(&mut self, item: Item) {
        if item.offset > self.reached && !self.transaction.is_some_and(|transaction| transaction.is_known) {
            self.reached = item.offset;
            self.items.push(item);
        }
    }

    fn reach(&mut self, offset: Offset) {
        self.reached = self.reached.max(offset);
    }
}

/// The reason for the dead letter of a change that would overwrite the value of a renamed column with null.
fn predates(field: &str) -> Error {
    Error::invalid(format!("the change is older than the column `{field}`, which may have had another name"))
        .hint("update the row in the table again, or reset the source")
}

/// The `@id` of a change.
struct Id<'a> {
    table: &'a str,
    offset: Offset,
}

impl std::fmt::Display for Id<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}:{}", self.table, self.offset)
    }
}

/// The row of a tuple. An update leaves out the TOAST values that it has not changed, and `old` has them.
fn row<'a>(layout: &'a Layout, tuple: &'a TupleData, old: Option<&'a TupleData>) -> Row<'a> {
    layout.row(tuple.columns.iter().enumerate().map(|(at, column)| {
        let column = if column.is_unchanged() { old?.get_column(at)? } else { column };
        column.is_text().then(|| column.as_bytes())
    }))
}

/// A record. Only one that cannot be decoded needs its text.
pub(super) fn item(offset: Offset, decoded: Result<Decoded>, row: &Row<'_>) -> Item {
    let payload = if decoded.is_ok() { Bytes::new() } else { row.to_json() };
    Item { offset, decoded, payload }
}
