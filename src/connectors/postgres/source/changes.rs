//! From the messages of `pgoutput` to records. Its only I/O is the spilling of [`Deletes`].

use std::io;

use bytes::{Buf, Bytes};
use pg_walstream::protocol::{LogicalReplicationMessage as Message, LogicalReplicationParser, TupleData};

use super::{
    deletes::{Cause, Deletes, Removal, RowId},
    position::{self, Step},
    reading::Reading,
    relations::{Relation, Relations, Role, Scope},
    replication::Event,
    rows::Row,
    snapshot,
    versions::{Transition, Versions},
};
use crate::{
    decode::{Change, Metadata, Old, Part, Writes, too_long},
    postgres::error::unexpected,
    source::{Context, Decoded, Item, context::Operation},
};
use embergrid_base::types::{Error, Key, Offset, Result, Timestamp};
use embergrid_core::partition::{RecordOp, ReplacementKind};

/// PostgreSQL counts microseconds from the year 2000.
const EPOCH_MS: i64 = 946_684_800_000;
/// The most deletes that are released at once.
const RELEASED_DELETES: usize = 1024;

/// The decoder of one replication stream.
pub(super) struct Changes<'a> {
    reading: &'a Reading<'a>,
    parser: LogicalReplicationParser,
    pub(super) relations: Relations<'a>,
    transaction: Option<Transaction>,
    deletes: Deletes,
    versions: Versions,
    /// Whether an update supersedes the earlier versions of its row. With `@id`, each change stands for itself.
    holds_updates: bool,
    /// Whether inserts wait for such updates too, because windows count their values.
    holds_inserts: bool,
    /// The tables that the transaction has truncated, if refilling them is an [`Obstacle::Reload`].
    truncated: Vec<u32>,
    /// The records that were decoded and not yet taken.
    pub(super) items: Vec<Item>,
    /// The ids of the transactions that have begun and were not yet taken.
    pub(super) begun: Vec<u32>,
    /// The records up to here were read before.
    start: Offset,
    /// The stream has no further records up to here.
    reached: Offset,
    /// The commit time of the latest transaction.
    pub(super) time: Option<Timestamp>,
    /// Whether a change was passed that only a resync can apply. That must be recorded before any watermark passes it.
    pub(super) is_stale: bool,
    /// Whether one such change may have given its row a new key.
    pub(super) has_missed_rows: bool,
    /// While it is set, no event may follow.
    pub(super) obstacle: Option<Obstacle>,
}

/// A reason why decoding cannot go on by itself.
pub(super) enum Obstacle {
    /// This table has no [role](Relations::set_role) yet.
    UnknownTable(u32),
    /// A transaction inserts after a `TRUNCATE`, and its rows may be events that were counted and have expired.
    Reload,
    /// The column of this field was renamed or dropped.
    LostField(String),
    /// An update or a delete lacks the old key.
    NoIdentity,
}

/// The transaction that is being received.
#[derive(Clone, Copy, Default)]
struct Transaction {
    id: u32,
    commit_lsn: u64,
    /// The number of its present change.
    change: u64,
    /// Set from its commit until its deletes are released.
    end_lsn: Option<u64>,
}

impl Transaction {
    fn offset(self, step: Step) -> Offset {
        position::offset(self.commit_lsn, self.change, step)
    }
}

/// The tuples of a change.
#[derive(Clone, Copy)]
enum Tuples<'a> {
    Insert(&'a TupleData),
    /// `old` is absent if the replica identity is an index, and its columns are unchanged.
    Update {
        old: Option<&'a TupleData>,
        new: &'a TupleData,
    },
    Delete(&'a TupleData),
}

impl<'a> Changes<'a> {
    /// Decodes the records after `start`.
    pub(super) fn new(reading: &'a Reading<'a>, start: Offset, scope: Scope) -> Self {
        let holds_updates = reading.owns_rows() && reading.mapping.reader_of(Part::Id).is_none();
        Changes {
            reading,
            parser: LogicalReplicationParser::with_protocol_version(1),
            relations: Relations::new(reading, scope),
            transaction: None,
            deletes: Deletes::default(),
            versions: Versions::default(),
            holds_updates,
            holds_inserts: holds_updates && reading.source.map.map.rolling.is_some(),
            truncated: Vec::new(),
            items: Vec::new(),
            begun: Vec::new(),
            start,
            reached: start,
            time: None,
            is_stale: false,
            has_missed_rows: false,
            obstacle: None,
        }
    }

    /// Whether all transactions before an LSN are decoded, and none is under way.
    pub(super) fn has_passed(&self, lsn: u64) -> bool {
        self.transaction.is_none() && self.reached.major >= lsn
    }

    /// Whether [`release_deletes`](Self::release_deletes) has to be called before the next event.
    pub(super) fn is_committing(&self) -> bool {
        self.transaction.is_some_and(|transaction| transaction.end_lsn.is_some())
    }

    /// Takes the records that are final, and the offset up to which there are no others.
    pub(super) fn take(&mut self) -> (Vec<Item>, Offset) {
        if !matches!(self.obstacle, None | Some(Obstacle::UnknownTable(_))) {
            self.release_versions();
        }
        let Some(first) = self.versions.first() else {
            return (std::mem::take(&mut self.items), self.reached);
        };
        let ready = self.items.partition_point(|item| item.offset < first);
        (self.items.drain(..ready).collect(), self.start.max(Offset { minor: first.minor - 1, ..first }))
    }

    pub(super) fn handle(&mut self, event: Event) -> Result<()> {
        match event {
            Event::Keepalive(lsn) if self.transaction.is_none() => self.reach(Offset::new(lsn)),
            Event::Keepalive(_) => {}
            Event::Oversized(payload) => {
                self.release_versions();
                let (at, table) = (self.next_change()?, payload.get(1..5).map_or(0, |mut id| id.get_u32()));
                if self.role(table, at).is_applied() {
                    self.push(Item {
                        offset: at.offset(Step::Write),
                        decoded: Err(too_long()),
                        payload,
                        context: Context::None,
                    });
                }
            }
            Event::Data(data) => {
                // Only changes count, since descriptions of tables differ from one connection to the next.
                if matches!(data.first(), Some(b'I' | b'U' | b'D')) && self.versions.count(data.len()) {
                    self.release_versions();
                }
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
                self.transaction =
                    Some(Transaction { id: xid, commit_lsn: final_lsn, ..Transaction::default() });
                self.time = Some(Timestamp(timestamp.div_euclid(1_000) + EPOCH_MS));
                self.begun.push(xid);
                self.truncated.clear();
            }
            Message::Commit { end_lsn, .. } => {
                self.release_versions();
                self.transaction = Some(Transaction { end_lsn: Some(end_lsn), ..self.next_change()? });
                self.release_deletes()?;
            }
            Message::Relation { relation_id, replica_identity, columns, .. } => {
                let commit_lsn = self.transaction.unwrap_or_default().commit_lsn;
                self.obstacle =
                    self.relations.describe(relation_id, replica_identity == b'f', &columns, commit_lsn);
            }
            Message::Insert { relation_id, tuple } => self.change(relation_id, Tuples::Insert(&tuple))?,
            Message::Update { relation_id, old_tuple, new_tuple, .. } => {
                self.change(relation_id, Tuples::Update { old: old_tuple.as_ref(), new: &new_tuple })?;
            }
            Message::Delete { relation_id, old_tuple, .. } => {
                self.change(relation_id, Tuples::Delete(&old_tuple))?
            }
            Message::Truncate { relation_ids, .. } => self.truncate(&relation_ids)?,
            _ => {}
        }
        Ok(())
    }

    /// Turns the next deletes of a committed transaction into records. After the last, the transaction is over.
    pub(super) fn release_deletes(&mut self) -> Result<()> {
        let Some(Transaction { commit_lsn, end_lsn: Some(end_lsn), .. }) = self.transaction else {
            return Ok(());
        };
        for _ in 0..RELEASED_DELETES {
            if self.deletes.is_drained() {
                (self.transaction, self.deletes) = (None, Deletes::default());
                self.reach(Offset::new(end_lsn));
                break;
            }
            if let Some((Cause { change, removal }, key)) = self.deletes.pop().map_err(spill_failed)? {
                let op = match removal {
                    Removal::Delete => RecordOp::Remove,
                    Removal::Filter => RecordOp::Withdraw(Box::new(key.clone())),
                    Removal::HiddenDelete => RecordOp::Track(None),
                    Removal::HiddenUpdate => continue,
                };
                let removal = Decoded { is_filtered: removal != Removal::Delete, ..Decoded::new(key, op) };
                let offset = position::held_offset(commit_lsn, change);
                self.push(Item {
                    offset,
                    decoded: Ok(Some(removal)),
                    payload: Bytes::new(),
                    context: Context::None,
                });
            }
        }
        Ok(())
    }

    /// Makes the held versions final. A label that is true in its row's last version was never taken back.
    fn release_versions(&mut self) {
        let Some(first) = self.versions.first() else { return };
        self.versions.release(&mut self.items);
        let mapping = &self.reading.mapping;
        for item in self.items.iter_mut().rev().take_while(|item| item.offset >= first) {
            if let Ok(Some(Decoded { op: RecordOp::Replace(new), .. })) = &mut item.decoded {
                let new = &mut **new;
                let row = &new.row;
                new.revoked.retain(|at| !mapping.is_true(row, usize::from(*at)));
            }
        }
    }

    /// Whether a row that enters `where` may be another than the retained one of its key. In a table with partitions or children,
    /// the lack of a unique index does not suggest that.
    fn reuses_keys(&self) -> bool {
        self.relations.shares_keys && !self.reading.table.is_partitioned && !self.reading.has_children()
    }

    fn truncate(&mut self, tables: &[u32]) -> Result<()> {
        let at = self.next_change()?;
        for &table in tables {
            if self.reading.owns_rows() && self.role(table, at).is_applied() {
                self.is_stale |= at.offset(Step::Write) > self.reached;
                self.truncated.extend((!snapshot::may_repeat(self.reading.source)).then_some(table));
            }
        }
        Ok(())
    }

    fn change(&mut self, table: u32, tuples: Tuples<'_>) -> Result<()> {
        let at = self.next_change()?;
        let role = self.role(table, at);
        if role == Role::Foreign || (role.is_applied() && !self.admit(table, at, tuples)?) {
            return Ok(());
        }
        self.is_stale |=
            matches!(role, Role::Unread | Role::Dropped) && at.offset(Step::Write) > self.reached;
        match tuples {
            Tuples::Insert(new) => self.insert(table, role, at, new),
            Tuples::Update { old, new } => self.update(table, role, at, old, new),
            Tuples::Delete(old) if role.is_applied() => self.delete(table, at, old),
            Tuples::Delete(_) => Ok(()),
        }
    }

    fn insert(&mut self, table: u32, role: Role, at: Transaction, new: &TupleData) -> Result<()> {
        let (relation, id, shares_keys) =
            (self.relations.get(table)?, self.id(at), self.relations.shares_keys);
        let row = relation.layout.tuple(new, None);
        let decoded = match &relation.renamed {
            Some(field) => Err(predates(field)),
            None => self.reading.mapping.write(&self.metadata(&id), &row),
        };
        // A row that leaves `where` for another partition comes as a delete and an insert.
        if matches!(decoded, Ok(None))
            && !self.deletes.is_drained()
            && let Ok(Decoded { key, .. }) = self.reading.mapping.remove(&self.metadata(&id), &row)
            && self.deletes.hide(&key).map_err(spill_failed)?
        {
            return Ok(());
        }
        let mut item = row.item(Operation::Insert, self.time, id.offset, decoded);
        if (self.holds_inserts || shares_keys || !self.deletes.is_drained())
            && let Some(key) = self.key_of(&item, &row)
        {
            if let Ok(Some(put)) = &mut item.decoded
                && !self.reuses_keys()
            {
                let held = self.deletes.held(&key).map_err(spill_failed)?;
                put.enters_filter = matches!(held, Some(Removal::HiddenDelete | Removal::HiddenUpdate));
            }
            // An insert that a snapshot applies cancels a delete too, which would remove the snapshot's row.
            let (row, change) = (relation.row_id(table, new, None), shares_keys.then_some(at.change));
            if self.deletes.cancel(&key, row, change).map_err(spill_failed)? {
                return self.update(table, role, at, None, new);
            } else if self.holds_inserts {
                self.versions.hold(key, id.offset, Transition::Enter);
            }
        }
        if role.is_applied() {
            self.push(item);
        }
        Ok(())
    }

    fn update(
        &mut self,
        table: u32,
        role: Role,
        at: Transaction,
        old: Option<&TupleData>,
        new: &TupleData,
    ) -> Result<()> {
        let relation = self.relations.get(table)?;
        let [removal, mut write] = self.decode_update(relation, at, old, new);
        if self.returns_incomplete(written(removal.as_ref()), written(write.as_ref()))? {
            let row = relation.layout.tuple(new, old);
            write = Some(row.item(
                Operation::Update,
                self.time,
                at.offset(Step::Write),
                Err(incomplete_return()),
            ));
        }
        let key = write.as_ref().and_then(|item| self.key_of(item, &relation.layout.tuple(new, old)));
        let (old_row, new_row) =
            (relation.row_id(table, old.unwrap_or(new), None), relation.row_id(table, new, old));
        let transition = match written(write.as_ref()) {
            Some(Decoded { op: RecordOp::Put(_), .. }) => Transition::Enter,
            _ if removal.is_some() => Transition::Arrive,
            _ => Transition::Update,
        };
        let removal = self.vacate(at, old_row, removal.filter(|_| role.is_applied()))?;
        if let Some(key) = key {
            let change =
                (self.relations.shares_keys && transition == Transition::Arrive).then_some(at.change);
            let was_taken = self.deletes.cancel(&key, new_row, change).map_err(spill_failed)?;
            if let Some(Item { decoded: Ok(Some(decoded)), .. }) = &mut write {
                decoded.enters_filter &= !self.reuses_keys();
                // Only a move displaces another row that the map still has at the key.
                if transition == Transition::Arrive
                    && (was_taken || self.relations.shares_keys)
                    && decoded.op.replacement_kind().is_some()
                {
                    decoded.op.mark_as(ReplacementKind::Move);
                }
            }
            if self.holds_updates {
                self.versions.hold(key, at.offset(Step::Write), transition);
            }
        }
        if role.is_applied() {
            removal.into_iter().chain(write).for_each(|item| self.push(item));
        }
        Ok(())
    }

    /// Whether an update leaves out a value that may have changed while this transaction had the row outside `where`.
    fn returns_incomplete(&self, removal: Option<&Decoded>, write: Option<&Decoded>) -> Result<bool> {
        let Some(Decoded { key, op: RecordOp::Replace(new), .. }) = write else { return Ok(false) };
        let old_key = removal.map_or(key, |removal| &removal.key);
        Ok(!new.unchanged.is_empty()
            && self.deletes.held(old_key).map_err(spill_failed)? == Some(Removal::Filter))
    }

    fn delete(&mut self, table: u32, at: Transaction, old: &TupleData) -> Result<()> {
        let relation = self.relations.get(table)?;
        let (row, id) = (relation.layout.tuple(old, None), self.id(at));
        let writes = self.reading.mapping.change(&self.metadata(&id), Change::Delete(relation.old(&row)));
        let ([removal, dropped], row) =
            (self.records(at, writes, &row, &row), relation.row_id(table, old, None));
        let removal = self.vacate(at, row, removal)?;
        removal.into_iter().chain(dropped).for_each(|item| self.push(item));
        Ok(())
    }

    /// Takes a row from its key. Returns the removal, unless that waits for the commit, or another row has the key by now.
    fn vacate(&mut self, at: Transaction, row: RowId, mut removal: Option<Item>) -> Result<Option<Item>> {
        let Some(Item { decoded: Ok(Some(Decoded { key, op, is_filtered, .. })), .. }) = &mut removal else {
            return Ok(removal);
        };
        if let RecordOp::Track(to) = op {
            if to.is_none() && self.deletes.hold_hidden(key, at.change).map_err(spill_failed)? {
                return Ok(None);
            }
            if self.deletes.held(key).map_err(spill_failed)? != Some(Removal::Filter) {
                return Ok(removal);
            }
            // The row has left `where` in this transaction, so the map still has it.
            *op = to.take().map_or(RecordOp::Remove, RecordOp::Withdraw);
        }
        let (key, is_filtered) = (&*key, *is_filtered);
        let cause = match op.next_key() {
            Some(to) if to != key => None,
            Some(_) => Some(Cause { change: at.change, removal: Removal::Filter }),
            None => Some(Cause { change: at.change, removal: Removal::Delete }),
        };
        let had_key = self.deletes.vacate(key, row, cause).map_err(spill_failed)?;
        let transition = if is_filtered && had_key { Transition::Filter } else { Transition::Leave };
        self.versions.hold(key.clone(), at.offset(Step::Remove), transition);
        Ok(removal.filter(|_| had_key && cause.is_none()))
    }

    /// The key that a record writes; for a dead letter, if that much of its row is valid.
    fn key_of(&self, item: &Item, row: &Row<'_>) -> Option<Key> {
        match &item.decoded {
            Ok(decoded) => decoded.as_ref().map(|decoded| decoded.key.clone()),
            Err(_) => {
                let id = Id { table: self.reading.location(), offset: item.offset };
                self.reading.mapping.remove(&self.metadata(&id), row).ok().map(|removal| removal.key)
            }
        }
    }

    fn id(&self, at: Transaction) -> Id<'a> {
        Id { table: self.reading.location(), offset: at.offset(Step::Write) }
    }

    fn metadata<'m>(&self, id: &'m Id<'m>) -> Metadata<'m> {
        Metadata { time: self.time, id: Some(id), ..Metadata::of(id.table) }
    }

    /// Whether a change can be applied. If not, it is an obstacle, or is left to a resync.
    fn admit(&mut self, table: u32, at: Transaction, tuples: Tuples<'_>) -> Result<bool> {
        match tuples {
            Tuples::Insert(_) if self.truncated.contains(&table) => {
                self.truncated.clear();
                self.obstacle = (at.offset(Step::Reload) > self.reached).then_some(Obstacle::Reload);
                self.reach(at.offset(Step::BeforeReload));
                Ok(self.obstacle.is_none())
            }
            Tuples::Update { .. } | Tuples::Delete(_) if !self.relations.get(table)?.has_old_key => {
                if at.offset(Step::Write) > self.reached {
                    self.is_stale = true;
                    self.has_missed_rows |= matches!(tuples, Tuples::Update { .. });
                    self.obstacle = (!self.relations.identifies_rows).then_some(Obstacle::NoIdentity);
                }
                Ok(false)
            }
            _ => Ok(true),
        }
    }

    fn decode_update(
        &self,
        relation: &Relation,
        at: Transaction,
        old: Option<&TupleData>,
        new: &TupleData,
    ) -> [Option<Item>; 2] {
        let (layout, id) = (&relation.layout, self.id(at));
        let (before, after) = (old.map(|old| layout.tuple(old, None)), layout.tuple(new, old));
        let old = before.as_ref().map_or(Old::Unknown, |old| relation.old(old));
        let mut writes =
            self.reading.mapping.change(&self.metadata(&id), Change::Update { old, new: &after });
        if let (Some(field), Some(write)) = (&relation.renamed, &mut writes.write) {
            *write = Err(predates(field));
        }
        self.records(at, writes, before.as_ref().unwrap_or(&after), &after)
    }

    /// The removal and the write of an update or a delete.
    fn records(&self, at: Transaction, writes: Writes, old: &Row<'_>, new: &Row<'_>) -> [Option<Item>; 2] {
        [
            writes.removal.map(|removal| {
                old.item(Operation::Delete, self.time, at.offset(Step::Remove), removal.map(Some))
            }),
            writes.write.map(|write| new.item(Operation::Update, self.time, at.offset(Step::Write), write)),
        ]
    }

    fn role(&self, table: u32, at: Transaction) -> Role {
        self.relations.role(table, at.id, at.commit_lsn)
    }

    fn next_change(&mut self) -> Result<Transaction> {
        let transaction =
            self.transaction.as_mut().ok_or_else(|| unexpected("a change outside a transaction"))?;
        let at = *transaction;
        transaction.change += 1;
        Ok(at)
    }

    fn push(&mut self, item: Item) {
        if item.offset > self.reached {
            self.reached = item.offset;
            self.items.push(item);
        }
    }

    fn reach(&mut self, offset: Offset) {
        self.reached = self.reached.max(offset);
    }
}

/// The effect of a record, unless it is dropped or a dead letter.
fn written(item: Option<&Item>) -> Option<&Decoded> {
    item?.decoded.as_ref().ok()?.as_ref()
}

fn incomplete_return() -> Error {
    Error::invalid("the update leaves out a large value that may have changed outside `where`")
        .hint("`embergrid connector retry` reads the row again; `REPLICA IDENTITY FULL` prevents this")
}

fn spill_failed(error: io::Error) -> Error {
    Error::unavailable(format!("failed to keep the keys of a large transaction in a temporary file: {error}"))
        .hint("set the node's `TMPDIR` to a writable directory with free space")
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
