//! Decodes the messages of `pgoutput`, PostgreSQL's logical replication protocol, into records for a map.
//!
//! The server sends each committed transaction as `Begin`, its changes, and `Commit`. [`Changes`] numbers the
//! changes, so that each has an offset, made of the commit's LSN and that number, which is the same whenever
//! the stream is read again. It passes those of the source's tables to the [`Reconciler`], which holds
//! records back so that the map does not show the intermediate states of a transaction. It holds both the
//! versions of changed rows and the deletes, and *releases* them as records, at the commit at the latest.
//!
//! Some messages cannot be handled here. A change that cannot be applied row by row, such as `TRUNCATE`, sets
//! `is_stale`, which asks for a *resync*: a new snapshot of the table. One that needs the caller to act
//! first, such as a change of an unknown table, sets an [`Obstacle`].

use bytes::Buf;
use embergrid_catalog::DeleteEffect;
use embergrid_core::reconciler::{Reconciler, Step, position};
use embergrid_types::{Offset, Result, Timestamp};
use pg_walstream::protocol::{LogicalReplicationMessage as Message, LogicalReplicationParser, TupleData};

use super::{
    overlap::Overlap,
    reading::Reading,
    relations::{Relations, Role, Scope},
    replication::Event,
    row_change::RowChange,
    spill::SpillBuffer,
};
use crate::{
    decode::too_long,
    files::Scratch,
    postgres::error::unexpected,
    source::{Context, Item},
};

/// The start of the year 2000 in Unix milliseconds. PostgreSQL counts microseconds from then.
const EPOCH_MS: i64 = 946_684_800_000;

/// The decoder of one replication stream.
pub(super) struct Changes<'a> {
    reading: &'a Reading<'a>,
    parser: LogicalReplicationParser,
    pub(super) relations: Relations<'a>,
    transaction: Option<Transaction>,
    /// See [`Scope::limit`].
    limit: Option<Overlap>,
    pub(super) reconciler: Reconciler<Item, SpillBuffer>,
    /// The ids of the transactions that have begun and were not yet taken.
    pub(super) begun: Vec<u32>,
    /// The commit time of the latest transaction.
    pub(super) time: Option<Timestamp>,
    /// Whether a change was passed that only a resync can apply. The caller must record that before the
    /// source's stored position moves past the change, or a restart would forget it.
    pub(super) is_stale: bool,
    /// Whether one such change may have given its row a new key.
    pub(super) has_missed_rows: bool,
    /// While this is set, the caller must not pass further events.
    pub(super) obstacle: Option<Obstacle>,
}

/// A reason why decoding cannot go on by itself.
pub(super) enum Obstacle {
    /// This table has no [role](Relations::set_role) yet.
    UnknownTable(u32),
    /// The column of this field was renamed or dropped.
    LostField(String),
    /// An update or a delete lacks the old key.
    NoIdentity,
    /// The next transaction is not within the [limit](Scope::limit).
    Limit,
}

/// The transaction that is being received.
#[derive(Clone, Copy, Default)]
struct Transaction {
    id: u32,
    commit_lsn: u64,
    /// The number of its present change, from 0.
    change: u64,
    /// The LSN after its commit. It is set from the commit until the transaction's deletes are released.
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
        let buffer = SpillBuffer::new(Scratch::new(&reading.source.options));
        Changes {
            reading,
            parser: LogicalReplicationParser::with_protocol_version(1),
            reconciler: Reconciler::new(&reading.mapping, start, scope.shares_keys, buffer),
            limit: scope.limit.clone(),
            relations: Relations::new(reading, scope),
            transaction: None,
            begun: Vec::new(),
            time: None,
            is_stale: false,
            has_missed_rows: false,
            obstacle: None,
        }
    }

    /// Whether all transactions before an LSN are decoded, and none is under way.
    pub(super) fn has_passed(&self, lsn: u64) -> bool {
        self.transaction.is_none() && self.reconciler.queue.reached.major >= lsn
    }

    /// Whether [`release_deletes`](Self::release_deletes) has to be called before the next event.
    pub(super) fn is_committing(&self) -> bool {
        self.transaction.is_some_and(|transaction| transaction.end_lsn.is_some())
    }

    /// Takes the records that are final, and the offset up to which there are no others.
    pub(super) fn take(&mut self) -> (Vec<Item>, Offset) {
        // Any other obstacle ends the stream, so no commit will come to release the held versions of rows.
        if !matches!(self.obstacle, None | Some(Obstacle::UnknownTable(_))) {
            self.release_versions();
        }
        self.reconciler.queue.take()
    }

    /// Decodes the next event of the replication connection.
    pub(super) fn handle(&mut self, event: Event) -> Result<()> {
        match event {
            Event::Keepalive(lsn) if self.transaction.is_none() => {
                self.reconciler.queue.reach(Offset::new(lsn))
            }
            Event::Keepalive(_) => {}
            Event::Oversized(payload) => {
                // A message that was cut off becomes a dead letter. Its table's OID follows the tag byte.
                self.release_versions();
                let transaction = self.next_change()?;
                let table = payload.get(1..5).map_or(0, |mut id| id.get_u32());
                if self.role(table, transaction).is_applied() {
                    self.reconciler.queue.push(Item {
                        offset: transaction.offset(Step::Write),
                        decoded: Err(too_long()),
                        payload,
                        context: Context::None,
                    });
                }
            }
            Event::Data(data) => {
                // Only inserts, updates and deletes count towards the limit on held versions. The server's
                // `Relation` messages differ from one connection to the next, and a second read of the stream
                // must release versions at the same places as the first.
                let is_row_change = matches!(data.first(), Some(b'I' | b'U' | b'D'));
                if is_row_change && self.reconciler.queue.count_change(data.len()) {
                    self.release_versions();
                }

                // The parser's own error is dropped, since it might quote a row.
                let parsed = self.parser.parse_wal_message_bytes(data);
                self.handle_message(parsed.map_err(|_| unexpected("a malformed change"))?.message)?;
            }
        }
        Ok(())
    }

    fn handle_message(&mut self, message: Message) -> Result<()> {
        match message {
            Message::Begin { final_lsn, xid, .. }
                if self.limit.as_ref().is_some_and(|limit| !limit.contains(xid, final_lsn)) =>
            {
                self.obstacle = Some(Obstacle::Limit);
            }
            Message::Begin { final_lsn, timestamp, xid, .. } => {
                self.transaction =
                    Some(Transaction { id: xid, commit_lsn: final_lsn, ..Transaction::default() });
                self.time = Some(Timestamp(timestamp.div_euclid(1_000) + EPOCH_MS));
                self.begun.push(xid);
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

    /// Turns the next deletes of a committed transaction into records. After the last, the transaction is
    /// over.
    pub(super) fn release_deletes(&mut self) -> Result<()> {
        let Some(Transaction { commit_lsn, end_lsn: Some(end_lsn), .. }) = self.transaction else {
            return Ok(());
        };
        if self.reconciler.release_deletes(commit_lsn).map_err(Scratch::failed)? {
            self.transaction = None;
            self.reconciler.queue.reach(Offset::new(end_lsn));
        }
        Ok(())
    }

    fn release_versions(&mut self) {
        self.reconciler.queue.release_versions();
    }

    /// Handles `TRUNCATE`, which does not list its rows. A map that mirrors the table needs a resync to
    /// remove them.
    fn truncate(&mut self, tables: &[u32]) -> Result<()> {
        let transaction = self.next_change()?;
        if !self.is_new(transaction)
            || !tables.iter().any(|table| self.role(*table, transaction).is_applied())
        {
            return Ok(());
        }

        if self.reading.removes_rows() {
            self.is_stale = true;
        } else {
            self.reading.mapping.count_ignored();
        }
        Ok(())
    }

    /// Handles an insert, an update or a delete.
    fn change(&mut self, table: u32, tuples: Tuples<'_>) -> Result<()> {
        let transaction = self.next_change()?;
        let role = self.role(table, transaction);
        if role == Role::Foreign {
            return Ok(());
        }
        if role.is_applied() && !self.admit(table, transaction, tuples)? {
            return Ok(());
        }

        // A resync has to insert the rows of a table that the stream leaves out, and to remove those of a
        // table that has been dropped.
        let is_new = self.is_new(transaction);
        let needs_resync = role == Role::Unread || (role == Role::Dropped && self.reading.removes_rows());
        if is_new && needs_resync {
            self.is_stale = true;
        }

        // An ignored delete is only counted in the status, and must not count twice when the WAL is read
        // again.
        let ignores_deletes = self.reading.mapping.deletes == DeleteEffect::Ignored;
        if matches!(tuples, Tuples::Delete(_)) && ignores_deletes && !is_new {
            return Ok(());
        }

        let change = RowChange {
            reading: self.reading,
            relation: self.relations.get(table)?,
            table,
            role,
            commit_lsn: transaction.commit_lsn,
            number: transaction.change,
            time: self.time,
        };
        match tuples {
            Tuples::Insert(new) => self.reconciler.insert(&change, new),
            Tuples::Update { old, new } => self.reconciler.update(&change, old, new),
            Tuples::Delete(old) if role.is_applied() => self.reconciler.delete(&change, old),
            Tuples::Delete(_) => Ok(()),
        }
        .map_err(Scratch::failed)
    }

    /// Whether a change can be applied. An update or a delete that lacks the old key cannot, and is left to a
    /// resync. It is also an obstacle if the table's replica identity still lacks the key.
    fn admit(&mut self, table: u32, transaction: Transaction, tuples: Tuples<'_>) -> Result<bool> {
        if matches!(tuples, Tuples::Insert(_)) || self.relations.get(table)?.has_old_key {
            return Ok(true);
        }

        if self.is_new(transaction) {
            self.is_stale = true;
            self.has_missed_rows |= matches!(tuples, Tuples::Update { .. });
            self.obstacle = if self.relations.identifies_rows { None } else { Some(Obstacle::NoIdentity) };
        }
        Ok(false)
    }

    fn role(&self, table: u32, transaction: Transaction) -> Role {
        self.relations.role(table, transaction.id, transaction.commit_lsn)
    }

    /// Counts a change. Returns the transaction with the number of that change.
    fn next_change(&mut self) -> Result<Transaction> {
        let transaction =
            self.transaction.as_mut().ok_or_else(|| unexpected("a change outside a transaction"))?;
        let current = *transaction;
        transaction.change += 1;
        Ok(current)
    }

    /// Whether the transaction's present change is read for the first time.
    fn is_new(&self, transaction: Transaction) -> bool {
        transaction.offset(Step::Write) > self.reconciler.queue.reached
    }
}
