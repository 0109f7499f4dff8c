//! The tables of a replication stream, and what their changes mean to the source.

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
    /// A member that was created and dropped since the baseline. Its events count, and a resync removes its
    /// rows.
    Dropped,
    /// A member whose rows the next snapshot inserts.
    Unread,
    /// A member, in a transaction whose rows the last snapshot has inserted.
    Copied,
    /// Another table of the publication.
    Foreign,
}

impl Role {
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
    /// The last snapshot. In an event map its overlap is left out.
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
    /// Whether the table's replica identity has the columns of the map's key and affinity.
    pub(super) has_old_key: bool,
    has_old_row: bool,
    /// The columns of old tuples that tell apart rows with one key; none if keys are unique.
    identity: Option<Vec<usize>>,
}

impl Relation {
    /// The id of a tuple of this table. `old` has the values that it leaves out.
    pub(super) fn row_id(&self, table: u32, tuple: &TupleData, old: Option<&TupleData>) -> RowId {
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
        let resyncs = baseline.policy(reading) != Policy::Never;
        let present = reading.members.iter().map(|member| {
            (member.id, if resyncs && baseline.is_unread(member) { Role::Unread } else { Role::Member })
        });
        let roles = baseline.members().map(|id| (id, Role::Member)).chain(present).collect();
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
            role => role.copied().unwrap_or(Role::Foreign),
        }
    }

    /// Whether the last snapshot has inserted the rows that a transaction wrote to a table.
    fn is_copied(&self, table: u32, transaction: u32, commit_lsn: u64) -> bool {
        self.snapshot.as_ref().is_some_and(|Snapshot { overlap, inserts, .. }| {
            overlap.as_ref().is_some_and(|overlap| overlap.contains(transaction, commit_lsn))
                && inserts.contains(table)
        })
    }

    pub(super) fn set_role(&mut self, table: u32, role: Role) {
        self.roles.insert(table, role);
    }

    pub(super) fn get(&self, table: u32) -> Result<&Relation> {
        self.described.get(&table).ok_or_else(|| unexpected("a change of a table that it has not described"))
    }

    /// Takes the description of a table from the transaction that commits at `commit_lsn`.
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
        let lacked = reading.lacked_field(&reading.table_layout(), &layout);
        let lost =
            lacked.clone().or_else(|| reading.lacked_field(&self.described.get(&table)?.layout, &layout));
        // Under the name of the root come the old tuples of the partitions, whatever their identities are.
        let is_mixed =
            reading.publication.is_via_root && reading.members.iter().any(|member| !member.has_full_identity);
        // A column that is not read can be added or rewritten without a resync, and would change the ids of
        // all rows.
        let identifies = |at: &usize| {
            if has_full_identity { !is_mixed && layout.reads(*at) } else { columns[*at].is_key() }
        };
        let relation = Relation {
            identity: self.shares_keys.then(|| (0..columns.len()).filter(identifies).collect()),
            has_old_key: reading
                .key_columns(&layout)
                .into_iter()
                .all(|at| has_full_identity || columns[at].is_key())
                && (self.identifies_rows || !is_mixed),
            has_old_row: has_full_identity && !is_mixed && lacked.is_none(),
            renamed: lacked.filter(|_| types.iter().any(|(name, _)| reading.table.column(name).is_none())),
            layout,
        };
        self.described.insert(table, relation);
        match self.roles.get(&table) {
            Some(_) => lost.filter(|_| commit_lsn >= self.described_lsn).map(Obstacle::LostField),
            None => Some(Obstacle::UnknownTable(table)),
        }
    }
}
