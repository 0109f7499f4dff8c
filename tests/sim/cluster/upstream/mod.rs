//! The origin of a source: a table of orders in which rows are inserted, updated and deleted at random. Its
//! changes are also delivered again, and missed until a resync.
//!
//! - [`table`]: the rows and their transactions;
//! - [`capture`]: the records that the real mapping and reconciler make of those;
//! - [`events`]: the events that the contract promises for them, worked out without asking either.
//!
//! The [oracle](super::oracle::upstream) compares the map with those events.

mod capture;
mod events;
mod table;

use embergrid_core::mapping::{Decoded, Mapping};
use embergrid_types::Timestamp;

pub(crate) use self::events::{Event, Events};
use self::{
    capture::Capture,
    table::{RowChange, Table},
};
use crate::{
    dice::Dice,
    orders::{Protocol, Setup},
};

/// A committed transaction.
struct Transaction {
    /// Its position in the log of the database.
    lsn: u64,
    changes: Vec<RowChange>,
}

/// The table, and the events that its changes so far stand for. Each method returns the records that its
/// action gives the source.
pub(crate) struct Upstream {
    setup: Setup,
    table: Table,
    capture: Capture,
    /// The transactions since the last resync.
    transactions: Vec<Transaction>,
    /// The position of the next transaction.
    lsn: u64,
    pub(crate) events: Events,
}

impl Upstream {
    pub(crate) fn new(setup: Setup, mapping: Mapping) -> Self {
        Upstream {
            setup,
            table: Table::default(),
            capture: Capture::new(setup, mapping),
            transactions: Vec::new(),
            lsn: 1,
            events: Events::new(setup),
        }
    }

    /// Commits a transaction that changes one row each of this share of the merchants.
    pub(crate) fn commit(&mut self, dice: &mut Dice, merchant_percent: u64, now: Timestamp) -> Vec<Decoded> {
        let changes = self.table.commit(dice, merchant_percent, now);
        let transaction = Transaction { lsn: self.lsn, changes };
        self.lsn += transaction.changes.len() as u64 + 1;

        self.events.note_transaction(&transaction.changes);
        let records = self.capture.transaction(&transaction);
        self.transactions.push(transaction);
        records
    }

    /// Delivers the last `count` transactions again, as Debezium does after a restart. They have new offsets,
    /// but their old positions.
    pub(crate) fn repeat(&mut self, count: usize) -> Vec<Decoded> {
        let first = self.transactions.len().saturating_sub(count);
        let mut records = Vec::new();
        for transaction in &self.transactions[first..] {
            self.events.note_transaction(&transaction.changes);
            records.extend(self.capture.transaction(transaction));
        }
        records
    }

    /// Reads the whole table, perhaps after a transaction that the source has missed.
    pub(crate) fn resync(&mut self, dice: &mut Dice, now: Timestamp) -> Vec<Decoded> {
        // No transaction is repeated across a snapshot.
        self.transactions.clear();
        if dice.percent(50) {
            self.table.commit(dice, 50, now);
        }

        // The automatic resync of PostgreSQL's source only refreshes rows, and a reset also inserts them.
        let inserts = self.setup.protocol == Protocol::Debezium || dice.percent(50);
        let mut records = Vec::new();
        for row in self.table.rows() {
            self.events.note_snapshot_row(row, inserts);
            records.extend(self.capture.snapshot_row(row, inserts));
        }
        records
    }
}
