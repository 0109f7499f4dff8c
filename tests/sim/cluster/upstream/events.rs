//! The events that the contract promises for the changes of the table (protocol rules 97 and 98).

use std::collections::BTreeMap;

use embergrid_types::Key;

use super::table::{Order, RowChange};
use crate::orders::{Protocol, Setup};

/// What the contract promises for one key of the map.
#[derive(Debug)]
pub(crate) struct Event {
    /// The row that has made the event. It has the fixed columns.
    pub(crate) first: Order,
    /// The last version of the row that the source has seen. It has the labels.
    pub(crate) last: Order,
    /// Whether the map shows that the row was deleted since.
    pub(crate) is_deleted: bool,
    /// The number of changes that create the row if they find none. All but the first find one, unless it has
    /// expired.
    pub(crate) inserts: usize,
    /// Whether a snapshot has made the event. In a map with a `ttl` it may then be skipped, as too old.
    pub(crate) is_of_snapshot: bool,
}

/// The events so far.
pub(crate) struct Events {
    setup: Setup,
    pub(crate) by_key: BTreeMap<Key, Event>,
}

impl Events {
    pub(super) fn new(setup: Setup) -> Self {
        Events { setup, by_key: BTreeMap::new() }
    }

    /// The source gets a transaction. Debezium shows every version of a row, and PostgreSQL's source only the
    /// committed one.
    pub(super) fn note_transaction(&mut self, changes: &[RowChange]) {
        let sees_only_commits = self.setup.protocol == Protocol::Postgres;
        let is_superseded = |earlier: &RowChange, later: &RowChange| match (earlier, later) {
            (RowChange::Insert(row) | RowChange::Update { new: row, .. }, RowChange::Update { new, .. }) => {
                sees_only_commits && row.id == new.id
            }
            _ => false,
        };
        for versions in changes.chunk_by(is_superseded) {
            self.note_versions(versions);
        }
    }

    /// Takes the changes of one row, of which only the last values count.
    fn note_versions(&mut self, versions: &[RowChange]) {
        let mut has_entered = false;
        let mut last = None;
        for change in versions {
            let (new, may_enter) = match *change {
                RowChange::Insert(new) => (new, true),
                RowChange::Update { old, new } => (new, self.setup.discloses_old_rows && !old.passes()),
                RowChange::Delete(old) => return self.note_delete(&old),
            };
            has_entered = new.passes() && (has_entered || may_enter);
            last = Some(new);
        }

        let row = last.unwrap();
        if has_entered {
            self.by_key.entry(row.key()).or_insert(Event::of(row)).inserts += 1;
        }
        self.note_labels(row);
    }

    /// A snapshot reads a row. One that `inserts` makes events of the rows that have none.
    pub(super) fn note_snapshot_row(&mut self, row: &Order, inserts: bool) {
        if inserts && row.passes() {
            self.by_key.entry(row.key()).or_insert(Event {
                inserts: 1,
                is_of_snapshot: true,
                ..Event::of(*row)
            });
        }
        self.note_labels(*row);
    }

    fn note_labels(&mut self, row: Order) {
        if let Some(event) = self.by_key.get_mut(&row.key()) {
            event.last = row;
            event.is_deleted = false;
        }
    }

    fn note_delete(&mut self, row: &Order) {
        if let Some(event) = self.by_key.get_mut(&row.key()) {
            event.is_deleted = self.setup.has_delete_label;
        }
    }
}

impl Event {
    fn of(row: Order) -> Self {
        Event { first: row, last: row, is_deleted: false, inserts: 0, is_of_snapshot: false }
    }
}
