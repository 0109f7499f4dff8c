//! Tracks the tables that appear in a replication stream, and what their changes mean to the source.
//!
//! Before the first change of a table, and again after DDL, the server sends a `Relation` message with the
//! table's columns and its replica identity (the columns whose old values come with an update or a delete).
//! That describes the table as it was at that point of the WAL, which may differ from what the catalog says
//! now.
//!
//! Each table also has a [`Role`]. A *member* is the source's table, or one of its partitions or children.
//! The *baseline* is the stored description of the members from when the map last agreed with them, and a
//! *resync* is a new snapshot of the table.

use std::collections::BTreeMap;

use embergrid_core::reconciler::RowId;
use embergrid_types::Result;
use pg_walstream::protocol::{ColumnInfo, TupleData};

use super::{
    baseline::{Baseline, Policy},
    changes::Obstacle,
    check,
    overlap::Overlap,
    reading::Reading,
    rows::{Layout, Row},
    snapshot::Snapshot,
};
use crate::{decode::Old, postgres::error::unexpected};

/// The meaning of a table's changes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    /// A member now, or in the baseline.
    Member,
    /// A member that was created and dropped since the baseline. Its changes are applied, and if the map
    /// mirrors the table, a resync then removes its rows.
    Dropped,
    /// A member whose rows the next snapshot inserts.
    Unread,
    /// A member, in a transaction whose rows the last snapshot has inserted.
    Copied,
    /// Another table of the publication.
    Foreign,
}

impl Role {
    /// Whether the stream applies the changes of such a table to the map.
    pub(super) fn is_applied(self) -> bool {
        matches!(self, Role::Member | Role::Dropped)
    }
}

/// The state of the source when a stream begins.
#[derive(Default)]
pub(super) struct Scope {
    pub(super) baseline: Baseline,
    pub(super) snapshot: Option<Snapshot>,
    /// The end of the WAL after the table was described. Earlier changes may have other columns.
    pub(super) described_lsn: u64,
    /// Whether two rows of the table can have one key of the map.
    pub(super) shares_keys: bool,
    /// The transactions of a snapshot that waits for the stream. The stream ends at the first other one.
    pub(super) limit: Option<Overlap>,
}

/// The tables of one stream.
pub(super) struct Relations<'a> {
    reading: &'a Reading<'a>,
    roles: BTreeMap<u32, Role>,
    described: BTreeMap<u32, Relation>,
    /// The last snapshot. If each new row of the map is an event, the stream leaves out the transactions that
    /// this snapshot already contained.
    snapshot: Option<Snapshot>,
    described_lsn: u64,
    /// Whether the replica identities of all members had the map's key when the table was described.
    pub(super) identifies_rows: bool,
    /// See [`Scope::shares_keys`].
    shares_keys: bool,
}

/// A table as the stream has last described it.
pub(super) struct Relation {
    pub(super) layout: Layout,
    /// A field that its rows lack, and probably have under an earlier name.
    pub(super) renamed: Option<String>,
    /// Whether an update or a delete tells which row of the map it concerns. For that, the replica identity
    /// needs the columns of the map's key and of its affinity, which chooses the row's partition.
    pub(super) has_old_key: bool,
    /// Whether an update or a delete carries the old values of all fields that the source reads.
    has_old_row: bool,
    /// The columns of old tuples that tell apart rows with one key; none if keys are unique.
    identity: Option<Vec<usize>>,
}

impl Relation {
    /// A hash that tells a tuple from other rows with the same key of the map. `old` supplies the unchanged
    /// values that the tuple leaves out.
    pub(super) fn row_id(&self, table: u32, tuple: &TupleData, old: Option<&TupleData>) -> RowId {
        // A `RowId` is nonzero. `RowId::MIN` is 1, so or-ing it in keeps the hash from being zero.
        let Some(identity) = &self.identity else { return RowId::MIN };
        RowId::MIN | self.layout.tuple(tuple, old).hash(identity, table.into())
    }

    /// The old tuple of a change, for the mapping.
    pub(super) fn old<'r>(&self, row: &'r Row<'r>) -> Old<'r> {
        if self.has_old_row { Old::Row(row) } else { Old::Key(row) }
    }
}

impl<'a> Relations<'a> {
    pub(super) fn new(
        reading: &'a Reading<'a>,
        Scope { baseline, snapshot, described_lsn, shares_keys, .. }: Scope,
    ) -> Self {
        // A member whose rows are left to a snapshot is only skipped if the source will ever take one.
        let resyncs = baseline.policy(reading) != Policy::Never;
        let mut roles: BTreeMap<_, _> = baseline.members().map(|id| (id, Role::Member)).collect();
        for member in &reading.members {
            let role = if resyncs && baseline.is_unread(member) { Role::Unread } else { Role::Member };
            roles.insert(member.id, role);
        }

        Relations {
            reading,
            roles,
            described: BTreeMap::new(),
            snapshot,
            described_lsn,
            shares_keys,
            identifies_rows: check::identity(reading).is_ok(),
        }
    }

    /// The role of a table in a transaction.
    pub(super) fn role(&self, table: u32, transaction: u32, commit_lsn: u64) -> Role {
        let is_copied = self.reading.mapping.puts_events && self.is_copied(table, transaction, commit_lsn);
        match self.roles.get(&table) {
            Some(Role::Member) if is_copied => Role::Copied,
            Some(role) => *role,
            None => Role::Foreign,
        }
    }

    /// Whether the last snapshot has inserted the rows that a transaction wrote to a table.
    fn is_copied(&self, table: u32, transaction: u32, commit_lsn: u64) -> bool {
        let Some(Snapshot { overlap: Some(overlap), inserts, .. }) = &self.snapshot else { return false };
        overlap.contains(transaction, commit_lsn) && inserts.contains(table)
    }

    pub(super) fn set_role(&mut self, table: u32, role: Role) {
        self.roles.insert(table, role);
    }

    pub(super) fn get(&self, table: u32) -> Result<&Relation> {
        self.described.get(&table).ok_or_else(|| unexpected("a change of a table that it has not described"))
    }

    /// Records the description of a table from the transaction that commits at `commit_lsn`. Returns an
    /// obstacle if the table is unknown, or has lost a field.
    pub(super) fn describe(
        &mut self,
        table: u32,
        has_full_identity: bool,
        columns: &[ColumnInfo],
        commit_lsn: u64,
    ) -> Option<Obstacle> {
        let reading = self.reading;
        let types: Vec<_> = columns.iter().map(|column| (&*column.name, column.type_id)).collect();
        let layout = reading.layout(&types);

        // `lacked` is a field that the catalog's description has, and this one does not. A field also counts
        // as lost if the stream's previous description had it.
        let lacked = reading.lacked_field(&reading.table_layout(), &layout);
        let lost = match (&lacked, self.described.get(&table)) {
            (Some(field), _) => Some(field.clone()),
            (None, Some(previous)) => reading.lacked_field(&previous.layout, &layout),
            (None, None) => None,
        };

        // With `publish_via_partition_root`, the old tuples of all partitions come under the name of the
        // root. They follow each partition's replica identity, whatever this description says.
        let is_mixed =
            reading.publication.is_via_root && reading.members.iter().any(|member| !member.has_full_identity);
        let has_old_row = has_full_identity && !is_mixed && lacked.is_none();
        let has_key_columns = reading
            .key_columns(&layout)
            .into_iter()
            .all(|column| has_full_identity || columns[column].is_key());
        let has_old_key = has_key_columns && (self.identifies_rows || !is_mixed);

        // Of a full identity, only the columns that are read count. Any other can be added or rewritten
        // without a resync, and would change the ids of all rows.
        let identifies = |column: &usize| {
            if has_full_identity { !is_mixed && layout.reads(*column) } else { columns[*column].is_key() }
        };
        let identity =
            if self.shares_keys { Some((0..columns.len()).filter(identifies).collect()) } else { None };

        // A missing field beside a column that the table no longer has looks like a rename.
        let is_renamed =
            lacked.is_some() && types.iter().any(|(name, _)| reading.table.column(name).is_none());
        let renamed = if is_renamed { lacked } else { None };
        self.described.insert(table, Relation { layout, renamed, has_old_key, has_old_row, identity });

        if !self.roles.contains_key(&table) {
            return Some(Obstacle::UnknownTable(table));
        }
        // A transaction from before the catalog was read may simply be older than the column.
        if commit_lsn < self.described_lsn {
            return None;
        }
        lost.map(Obstacle::LostField)
    }
}
